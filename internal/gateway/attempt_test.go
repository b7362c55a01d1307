package gateway_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/middleware/rules"
)

// An attempt is a request under a limit that counts by response status, such as failed logins. It
// reserves a token until its status decides: count charges it, clear resets the count, and others
// refund it.

// A loginService treats the segments of a path as steps: a status to write, a duration to take, "flush" or "panic".
type loginService struct{ calls atomic.Int64 }

func (s *loginService) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.calls.Add(1)
	for step := range strings.SplitSeq(r.URL.Path[1:], "/") {
		if status, err := strconv.Atoi(step); err == nil {
			w.WriteHeader(status)
		} else if d, err := time.ParseDuration(step); err == nil {
			select {
			case <-time.After(d):
			case <-r.Context().Done():
				if !strings.Contains(r.URL.Path, "flush") {
					w.WriteHeader(http.StatusInternalServerError)
				}
				return
			}
		} else if step == "flush" {
			w.(http.Flusher).Flush()
		} else if step == "panic" {
			panic(http.ErrAbortHandler)
		}
	}
}

// A loginFixture is a loginService behind three round-robin nodes.
type loginFixture struct {
	loginService
	t       *testing.T
	cluster *clustertest.Cluster
	clients []*http.Client
	sent    atomic.Int64
}

// withLoginFixtures runs test with gateways, and with policy middleware.
func withLoginFixtures(t *testing.T, text string, test func(*testing.T, *loginFixture)) {
	for _, adapter := range []string{"gateway", "middleware"} {
		t.Run(adapter, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &loginFixture{t: t, cluster: startCluster(t, "a", "b", "c")}
				for _, name := range r.cluster.Names() {
					n := r.cluster.Node(name)
					if adapter == "gateway" {
						r.clients = append(r.clients, newFixtureAt(t, n, text, hosts{"up": r}).client)
						continue
					}
					limits, err := rules.OpenBytes(t.Context(), n, "noria.yaml", []byte(text))
					if err != nil {
						t.Fatal(err)
					}
					limit, _ := middleware.HTTP(middleware.Config{Checker: n}, limits.StrictLimits)
					r.clients = append(r.clients,
						&http.Client{Transport: &http.Transport{DialContext: serve(t, &http.Server{Handler: limit(r)})}})
				}
				test(t, r)
				time.Sleep(3 * time.Second)
				for _, name := range r.cluster.Names() {
					if n := r.cluster.Node(name).Status().Reservations; n != 0 {
						t.Errorf("%s has %d reservations left", name, n)
					}
				}
			})
		})
	}
}

// post returns the status, with the marks of bans and shadow limits, and Retry-After. A failure is "failed".
func (r *loginFixture) post(path string) string {
	timeout := time.Hour
	if strings.HasPrefix(path, "leave/") {
		timeout = time.Second
		defer time.Sleep(100 * time.Millisecond)
	}
	ctx, cancel := context.WithTimeout(r.t.Context(), timeout)
	defer cancel()
	req, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://gateway/"+path, nil)
	res, err := r.clients[int(r.sent.Add(1))%len(r.clients)].Do(req)
	if err != nil {
		return "failed"
	}
	defer res.Body.Close()
	if res.StatusCode == http.StatusBadGateway {
		return "failed"
	}
	got := fmt.Sprint(res.StatusCode, " ", res.Header.Get("X-Ratelimit-Shadow"), res.Header.Get("Retry-After"))
	if res.StatusCode == http.StatusTooManyRequests {
		if body, _ := io.ReadAll(res.Body); strings.Contains(string(body), `"banned":true`) &&
			strings.Contains(string(body), "Temporarily banned") {
			got += " banned"
		}
	}
	return strings.TrimSpace(got)
}

// wantParallel sends as many concurrent requests as want counts.
func (r *loginFixture) wantParallel(path string, want map[string]int) {
	r.t.Helper()
	var (
		mu  sync.Mutex
		all sync.WaitGroup
	)
	got := map[string]int{}
	for _, n := range want {
		for range n {
			all.Go(func() {
				response := r.post(path)
				mu.Lock()
				defer mu.Unlock()
				got[response]++
			})
		}
	}
	all.Wait()
	if !cmp.Equal(got, want) {
		r.t.Errorf("%s: got %v, want %v", path, got, want)
	}
}

func loginPolicy(limit string) string {
	return "limits: {login: {durability: sync, " + limit + "}}\nroutes: {web: {upstreams: [http://up], limits: [login]}}"
}

const fiveFailures = "limit: sliding 5 per 15m ban 15m to 1d, count: [401, 403], clear: [2xx]"

// Parallel correct passwords all pass and wrong ones reach the service five times, even with queuing.
func TestAttemptsInParallel(t *testing.T) {
	testtier.Slow(t)
	const beside = "limits: {login: {" + fiveFailures + "}, all: {limit: %s}}\nroutes: {web: {upstreams: [http://up], %s}}\n"
	for name, text := range map[string]string{
		"quota":     fmt.Sprintf(beside, "quota 200", "limits: [all, login]"),
		"queue":     fmt.Sprintf(beside, "200/s burst 1 queue 200", "limits: [all, login]"),
		"scheduler": fmt.Sprintf(beside, "200/s burst 1", "limits: [login], scheduler: s") + "schedulers: {s: {limits: [all]}}",
	} {
		t.Run(name, func(t *testing.T) {
			withLoginFixtures(t, text, func(t *testing.T, r *loginFixture) {
				began := time.Now()
				r.wantParallel("100ms/200", map[string]int{"200": 60})
				if took := time.Since(began); took > 3*time.Second {
					t.Errorf("12 rounds of 100ms took %v", took)
				}
				r.wantParallel("100ms/401", map[string]int{"401": 5, "429 900 banned": 55})
				if n := r.calls.Load(); n != 65 {
					t.Errorf("the service got %d requests, want 65", n)
				}
			})
		})
	}
}

// Each request sees the result of the previous one, at any node.
func TestAttemptsInSequence(t *testing.T) {
	testtier.Slow(t)
	const login, paid = "limit: sliding 2 per 1m ban 1h, count: [401], clear: [200]", "limit: quota 1, count: [2xx]"
	for name, c := range map[string]struct{ limit, script string }{
		"success clears": {
			login, "401=401, 200=200, 401=401, empty=200, 401=401, flush/1m=200, 401=401, 404=404, 401=401, 200=429 3600 banned",
		},
		"final status counts": {login, "103/401=401, 401/flush/1m=401, 200=429 3600 banned"},
		"disconnects count":   {login, "leave/2s/401=failed, leave/2s/401=failed, 200=429 3600 banned"},
		"slow success clears": {
			login, "401=401, leave/2s/200=failed, leave/2s/200=failed, leave/2s/503=failed, 3s/404=404, 401=401, 200=200",
		},
		"no status counts":    {login, "leave/1h/200=failed, leave/1h/200=failed, wait=, 200=429 3599 banned"},
		"failures are free":   {paid, "panic=failed, 500=500, 200=200, 200=429 86400"},
		"shadows only report": {login + ", shadow: true", "200=200, 401=401, 401=401, 200=200 login"},
	} {
		t.Run(name, func(t *testing.T) {
			withLoginFixtures(t, loginPolicy(c.limit), func(t *testing.T, r *loginFixture) {
				for i, step := range strings.Split(c.script, ", ") {
					path, want, _ := strings.Cut(step, "=")
					if path == "wait" { // until the requests of disconnected clients are canceled
						time.Sleep(31 * time.Second)
						continue
					}
					if got := r.post(path); got != want {
						t.Errorf("step %d, %s: got %s", i, step, got)
					}
				}
			})
		})
	}
}

// A slow request keeps its reservation beyond its lifetime, so waiters that give up begin no ban and may retry soon.
func TestAttemptsAreRenewed(t *testing.T) {
	testtier.Slow(t)
	withLoginFixtures(t, loginPolicy(fiveFailures), func(t *testing.T, r *loginFixture) {
		r.wantParallel("35s/200", map[string]int{"200": 5, "429 1": 2})
		r.wantParallel("200", map[string]int{"200": 1})
	})
}

// A node without a quorum admits no attempt unless on_lost allows it, and the count is intact afterward.
func TestAttemptsWithoutQuorum(t *testing.T) {
	testtier.Slow(t)
	for onLost, want := range map[string]string{"share": "503", "allow": "200"} {
		withLoginFixtures(t, loginPolicy(fiveFailures+", on_lost: "+onLost), func(t *testing.T, r *loginFixture) {
			r.clients = r.clients[:1]
			r.cluster.Cut("a")
			time.Sleep(8 * time.Second)
			for range 6 {
				if got := r.post("200"); !strings.HasPrefix(got, want) {
					t.Errorf("on_lost: %s: got %s, want %s", onLost, got, want)
				}
			}
			r.cluster.Heal()
			time.Sleep(8 * time.Second)
			r.wantParallel("401", map[string]int{"401": 5, "429 900 banned": 1})
		})
	}
}

// Failures in flight are settled at the successor of a killed holder.
func TestAttemptsSurviveFailover(t *testing.T) {
	text := loginPolicy(fiveFailures)
	withLoginFixtures(t, text, func(t *testing.T, r *loginFixture) {
		holder := r.cluster.Holder(parse(t, text).Limits[0].KeyPrefix())
		at := slices.Index(r.cluster.Names(), holder)
		r.clients = slices.Delete(r.clients, at, at+1)
		var crash sync.WaitGroup
		crash.Go(func() {
			time.Sleep(time.Second)
			if r.cluster.Node(holder).Status().Reservations != 5 {
				t.Errorf("%s does not have the reservations", holder)
			}
			r.cluster.Kill(holder)
		})
		r.wantParallel("1100ms/401", map[string]int{"401": 5, "429 900 banned": 5})
		crash.Wait()
	})
}

// A request that reaches no upstream is refunded, even if the gateway's 502 would count.
func TestAttemptsWithoutUpstream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, loginPolicy("limit: quota 1, count: [5xx]"), nil)
		for range 2 {
			if res, body := r.do(http.MethodPost, "/", "password"); res.StatusCode != http.StatusBadGateway {
				t.Errorf("got %s, want 502", body)
			}
		}
		r.wantSettled()
	})
}

// A sliding token limit is charged the usage, not the estimate, and its rejection is no hard quota.
func TestSlidingTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, "limits: {tokens: {unit: llm_tokens, limit: sliding 1000 per 1h}}\nroutes: {llm: {kind: openai, upstreams: [http://up], limits: [tokens]}}",
			hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Type", "application/json")
				io.WriteString(w, `{"usage":{"prompt_tokens":10,"completion_tokens":190}}`)
			})})
		for _, want := range []int{200, 200, 200, 429} {
			res, body := r.do(http.MethodPost,
				"/v1/chat/completions", `{"model":"m","max_tokens":500,"messages":[{"role":"user","content":"Hi"}]}`)
			if res.StatusCode != want || strings.Contains(body, "insufficient_quota") ||
				res.Header.Get("Ratelimit-Policy") != `"tokens";q=1000;qu="tokens";w=3600` {
				t.Errorf("got %d %v %s, want %d", res.StatusCode, res.Header, body, want)
			}
		}
		r.wantSettled()
	})
}
