package gateway_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

const unscheduledAccounts = `
routes:
  r: {kind: openai, limits: [budget], llm: {reserve: strict}, upstreams: [
    {url: "http://first", key: {file: DIR/first}}, {url: "http://second", key: {file: DIR/second}, priority: 2}]}`

// respondWith makes calls that contain text get the given response. The status 200 makes it an event.
func (a *account) respondWith(status int, text, response string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.fail = func(w http.ResponseWriter, body string) bool {
		if !strings.Contains(body, text) {
			return false
		}
		if status == http.StatusOK {
			w.Header().Set("Content-Type", "text/event-stream")
			fmt.Fprintf(w, "data: %s\n\n", response)
		} else {
			http.Error(w, response, status)
		}
		return true
	}
}

func (c *accountCluster) isLogged(text string) bool {
	return strings.Contains(fmt.Sprint(c.gateways[0].log, c.gateways[1].log, c.gateways[2].log), text)
}

func TestDeadAccountIsPaused(t *testing.T) {
	testtier.Slow(t)
	const spent = `{"error":{"code":"insufficient_quota"}}`
	for status, response := range map[int]string{200: spent, 400: "Your credit balance is too low", 401: "", 402: "", 403: "", 404: "", 429: spent} {
		for name, policy := range map[string]string{"scheduled": spilloverPolicy, "unscheduled": unscheduledAccounts} {
			if status == 200 && name == "unscheduled" {
				continue // only a scheduler holds back a stream
			}
			withAccounts(t, fmt.Sprint(name, status), policy, func(t *testing.T, c *accountCluster) {
				c.first.respondWith(status, "", response)
				c.load(10, 10, promptly)
				if _, rejected := c.first.counts(); rejected > 20 || name == "unscheduled" && !c.isLogged("upstream keeps failing") {
					t.Errorf("the dead account got %d of 100 calls, want at most 20 and a warning", rejected)
				}
				c.first.failWith(0, "", "")
				c.load(10, 20, promptly)
				if served, _ := c.first.counts(); served < 70 {
					t.Errorf("the account served %d of 200 calls after its recovery", served)
				}
				c.expectBudgetEqualsBills()
			})
		}
	}
}

func TestCallersBadRequestsPauseNoAccount(t *testing.T) {
	for status, wantRepeats := range map[int]int{400: 0, 422: 0, 404: 6} {
		withAccounts(t, fmt.Sprint(status), spilloverPolicy, func(t *testing.T, c *accountCluster) {
			c.load(3, 1, promptly)
			c.first.respondWith(status, "seed", "no")
			c.second.respondWith(status, "seed", "no")
			for i := range 6 {
				c.expect(fmt.Sprint("user", i), smallCall+`,"seed":1`, status, promptly)
				time.Sleep(promptly)
			}
			c.load(5, 1, promptly)
			if spilled, repeats := c.second.counts(); spilled != 0 || repeats != wantRepeats {
				t.Errorf("the second account served %d calls and rejected %d, want 0 and %d", spilled, repeats, wantRepeats)
			}
		})
	}
}

func TestOneCallerCannotPauseAccountForOthers(t *testing.T) {
	withAccounts(t, "403", spilloverPolicy, func(t *testing.T, c *accountCluster) {
		c.first.respondWith(http.StatusForbidden, "seed", "no")
		for range 12 {
			c.expect("eve", smallCall+`,"seed":1`, 200, promptly)
			time.Sleep(promptly)
		}
		c.load(5, 1, promptly)
		if served, _ := c.first.counts(); served != 5 {
			t.Errorf("the first account served %d of 5 calls of other users", served)
		}
	})
}

func TestSilentAccountGetsOnlyProbes(t *testing.T) {
	testtier.Slow(t)
	for name, s := range map[string]struct {
		fields          string
		takes, patience time.Duration
		atLeast, atMost int64
		wasQuick        bool // earlier calls were answered promptly
	}{
		"clients give up":    {"", time.Hour, 5 * time.Second, 1, 6, false},
		"streams never open": {`,"stream":true`, time.Hour, time.Minute, 1, 2, false},
		"overdue":            {"", time.Hour, time.Minute, 1, 2, true},
		"slow reasoning":     {"", 50 * time.Second, time.Minute, 30, 30, false},
	} {
		withAccounts(t, name, spilloverPolicy, func(t *testing.T, c *accountCluster) {
			if s.wasQuick {
				c.load(3, 1, promptly)
			}
			var received atomic.Int64
			c.first.fail = func(w http.ResponseWriter, _ string) bool {
				received.Add(1)
				c.first.mu.Unlock()
				defer c.first.mu.Lock()
				select {
				case <-time.After(s.takes):
				case <-t.Context().Done():
				}
				return false
			}
			var calls sync.WaitGroup
			for i := range 60 {
				if i == 30 {
					received.Store(0)
				}
				calls.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), s.patience)
					defer cancel()
					g := c.gateways[i%3]
					req := g.request("POST", "/v1/chat/completions", `{`+smallCall+s.fields+`}`, "X-User", fmt.Sprint("user", i%4))
					if res, err := g.client.Do(req.WithContext(ctx)); err == nil {
						_, _ = io.Copy(io.Discard, res.Body)
						res.Body.Close()
					}
				})
				time.Sleep(time.Second)
			}
			if got := received.Load(); got < s.atLeast || got > s.atMost {
				t.Errorf("the first account got %d of the last 30 calls, want %d to %d", got, s.atLeast, s.atMost)
			}
			calls.Wait()
		})
	}
}

func TestRejectedOrganizationIsDropped(t *testing.T) {
	withAccounts(t, "401", spilloverPolicy, func(t *testing.T, c *accountCluster) {
		var seen []string
		policy := "routes: {r: {kind: openai, headers: {Authorization: Bearer k, OpenAI-Project: ours}, upstreams: http://up}}"
		r := newFixtureAt(t, c.cluster.Node("a"), policy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			organization := r.Header.Get("OpenAI-Organization")
			if seen = append(seen, organization+"/"+r.Header.Get("OpenAI-Project")); organization == "wrong" {
				w.WriteHeader(http.StatusUnauthorized)
			}
		})})
		for _, organization := range []string{"right", "wrong"} {
			if res, body := r.do("POST", "/v1/chat/completions", `{`+smallCall+`}`, "OpenAI-Organization", organization); res.StatusCode != http.StatusOK {
				t.Errorf("%s: %d %s", organization, res.StatusCode, body)
			}
		}
		if got := strings.Join(seen, " "); got != "right/ours wrong/ours /ours" {
			t.Errorf("the upstream saw %s", got)
		}
	})
}
