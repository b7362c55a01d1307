package gateway_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// issue makes an account respond with encrypted reasoning, and reject that of others.
func (a *account) issue(name string) {
	a.fail = func(w http.ResponseWriter, body string) bool {
		if strings.Count(body, `"encrypted_content":"`) != strings.Count(body, `"encrypted_content":"`+name) {
			http.Error(w, `{"error":{"code":"invalid_encrypted_content"}}`, http.StatusBadRequest)
			return true
		}
		w.Header().Set("X-Reasoning", fmt.Sprint(name, a.served)) // the mock's body is fixed
		return false
	}
}

// converse runs six turns, each at any gateway. It returns the first status other than 200, or 0.
func converse(user string, next func() *fixture, pause time.Duration) int {
	items := []string{`{"role":"user","content":"Hi"}`}
	for range 6 {
		res, _ := next().do("POST", "/v1/responses",
			`{"model":"m","max_output_tokens":16,"store":false,"input":[`+strings.Join(items, ",")+`]}`, "X-User", user)
		if res.StatusCode != http.StatusOK {
			return res.StatusCode
		}
		items = append(items, `{"type":"reasoning","encrypted_content":"`+res.Header.Get("X-Reasoning")+`"}`)
		time.Sleep(pause)
	}
	return 0
}

// The gateways are replaced one by one, so each forgets what it has learned.
func TestConversationsSurviveSpilloverAndRollout(t *testing.T) {
	testtier.Slow(t)
	withAccounts(t, "150% of the first account", spilloverPolicy, func(t *testing.T, c *accountCluster) {
		c.first.issue("first")
		c.second.issue("second")
		c.first.spacing = time.Second / 10
		var serving atomic.Pointer[[]*fixture]
		serving.Store(new(slices.Clone(c.gateways)))
		var conversations sync.WaitGroup
		for i := range 50 {
			conversations.Go(func() {
				if status := converse(fmt.Sprint("user", i%5), func() *fixture { return (*serving.Load())[c.calls.Add(1)%3] }, 2*time.Second); status != 0 {
					t.Errorf("conversation %d ends with %d", i, status)
				}
			})
			if i%15 == 14 {
				c.addGateway(c.cluster.Names()[i/15], c.policy)
				serving.Store(new(slices.Clone(c.gateways[len(c.gateways)-3:])))
			}
			time.Sleep(time.Second / 4)
		}
		conversations.Wait()
		first, wastedFirst := c.first.counts()
		second, wastedSecond := c.second.counts()
		t.Logf("the accounts served %d and %d calls, and rejected %d and %d", first, second, wastedFirst, wastedSecond)
		if first < 60 || second < 30 || first+second != 300 {
			t.Error("want 300 calls, and both accounts in use")
		}
		c.expectBudgetEqualsBills()
	})
}

func TestIssuerIsRemembered(t *testing.T) {
	for name, policy := range map[string]string{"scheduled": spilloverPolicy, "unscheduled": unscheduledAccounts} {
		withAccounts(t, name, policy, func(t *testing.T, c *accountCluster) {
			c.first.issue("first")
			c.second.issue("second")
			call := func(state string) int {
				res, _ := c.gateways[0].do("POST", "/v1/responses",
					`{"model":"m","max_output_tokens":16,"store":false,"input":[{"encrypted_content":"`+state+`"}]}`, "X-User", "ann")
				time.Sleep(promptly)
				return res.StatusCode
			}
			got := []int{call("second"), call("second"), call("second")}
			if _, wasted := c.first.counts(); wasted != 1 || !slices.Equal(got, []int{200, 200, 200}) {
				t.Errorf("got %v, with %d calls at the wrong account", got, wasted)
			}
			if status := call("unknown"); status != http.StatusBadRequest {
				t.Errorf("state that no account can read gets %d", status)
			}
			for name, issuer := range map[string]*account{"first": c.first, "second": c.second} {
				issuer.respondWith(http.StatusUnauthorized, "", "")
				if status := call(name + " revoked"); status != http.StatusServiceUnavailable {
					t.Errorf("state of the %s account gets %d while its key is revoked", name, status)
				}
				issuer.issue(name)
				time.Sleep(5 * time.Second)
			}
			c.second.failWith(http.StatusServiceUnavailable, "", "600")
			if status := call("second again"); status < 500 {
				t.Errorf("state whose issuer is down gets %d, which clients do not retry", status)
			}
		})
	}
}

func TestConversationsPreferTheirServer(t *testing.T) {
	testtier.Slow(t)
	unscheduled := "\n" + `routes: {r: {kind: openai, upstreams: ["http://first", "http://second"]}}`
	for name, policy := range map[string]string{"scheduled": serversPolicy, "unscheduled": unscheduled} {
		withAccounts(t, name, policy, func(t *testing.T, c *accountCluster) {
			send := func(fields string, headers ...string) {
				c.gateways[c.calls.Add(1)%3].do("POST", "/v1/chat/completions", `{`+smallCall+fields+`}`, append(headers, "X-User", "ann")...)
			}
			for i := range 30 {
				before, _ := c.first.counts()
				for turn := range 4 {
					varying := fmt.Sprintf(`{"role":"user","content":"%d"}`, turn)
					switch i % 3 {
					case 0:
						send(fmt.Sprintf(`,"messages":[{"content":"at %d","role":"system"},{"content":"Task %d","role":"user"},%s]`, turn, i, varying))
					case 1:
						send(fmt.Sprintf(`,"messages":[%s],"prompt_cache_key":"%d"`, varying, i))
					default:
						send(`,"messages":[`+varying+`]`, "Session_id", fmt.Sprint(i))
					}
					time.Sleep(10 * time.Millisecond)
				}
				if after, _ := c.first.counts(); (after-before)%4 != 0 {
					t.Errorf("the first server got %d of 4 turns of conversation %d", after-before, i)
				}
			}
			if served, _ := c.first.counts(); served < 36 || served > 84 {
				t.Errorf("the first server got %d of 120 calls", served)
			}
			if name == "scheduled" {
				c.first.takes, c.second.takes = time.Second, time.Second
				var both sync.WaitGroup
				for range 2 {
					both.Go(func() { send(`,"prompt_cache_key":"same"`) })
				}
				if both.Wait(); c.first.overlaps+c.second.overlaps > 0 {
					t.Error("a call went to the busy server")
				}
			}
		})
	}
}

func TestLookupsFindAllAccounts(t *testing.T) {
	provider := func(model string) http.Handler {
		mux := http.NewServeMux()
		mux.HandleFunc("/v1/models", func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"object":"list","data":[{"id":"%s"},{"id":"unserved"}]}`, model)
		})
		for _, path := range []string{"/v1/models/" + model, "/v1/responses/resp_" + model, "/v1/files/file_" + model} {
			mux.HandleFunc(path, func(http.ResponseWriter, *http.Request) {})
		}
		return mux
	}
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `
limits: {l: {limit: 100/s}}
schedulers: {s: {limits: l}}
routes:
  r: {kind: openai, scheduler: s, llm: {calls: all}, upstreams: [{url: "http://a", models: a}, {url: "http://b", models: "b*"},
    {url: "http://c"}, {url: "http://spare"}, {url: "http://down"}]}
`, hosts{"a": provider("a"), "b": provider("b1"), "c": provider("c"), "spare": provider("spare")})
		var list struct {
			Object string
			Data   []struct{ ID string }
		}
		_, body := r.do("GET", "/v1/models", "")
		if err := json.Unmarshal([]byte(body), &list); err != nil || fmt.Sprint(list) != "{list [{a} {b1} {c} {unserved} {spare}]}" {
			t.Errorf("the list is %s (%v)", body, err)
		}
		for path, want := range map[string]int{
			"/v1/models/b1": 200, "/v1/files/file_a": 200, "/v1/files/file_b1": 200, "/v1/files/file_c": 200,
			"/v1/files/file_spare":     404, // the gateway never creates a file there
			"/v1/responses/resp_spare": 200,
			"/v1/responses/resp_none":  502, // the account that is down may have it
		} {
			if res, body := r.do("GET", path, ""); res.StatusCode != want {
				t.Errorf("%s: got %d %s, want %d", path, res.StatusCode, body, want)
			}
		}
	})
}
