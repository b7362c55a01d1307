package gateway_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// An MCP server may respond to a tool call by asking for input, and the client then repeats the
// call with that input and the server's state. Each such request is a round.

func twoGateways(t *testing.T, limit string, server func(name string) http.HandlerFunc) (a, b *fixture) {
	t.Helper()
	text := `
identities: {header: {id: X-User}}
trusted_proxies: [192.0.2.0/24]
limits: {tool: {key: [identity.id, mcp.tool], ` + limit + `}}
routes: {mcp: {path: /mcp, kind: mcp, upstreams: ["http://one", "http://two"], limits: [tool]}}`
	c, up := startCluster(t, "a", "b"), hosts{"one": server("one"), "two": server("two")}
	return newFixtureAt(t, c.Node("a"), text, up), newFixtureAt(t, c.Node("b"), text, up)
}

// postStateless uses protocol version 2026-07-28.
func (r *fixture) postStateless(user, method, params string) string {
	r.t.Helper()
	_, body := r.do("POST", "/mcp", `{"id":1,"method":"`+method+`","params":{`+params+`}}`, "X-User", user,
		"Mcp-Protocol-Version", "2026-07-28")
	return body
}

// A cancellation at any gateway ends the calls with that ID and frees their slots. Calls with equal
// IDs share no slot, and other callers, sessions and IDs cancel nothing.
func TestCancelledCall(t *testing.T) {
	for _, begins := range []bool{true, false} {
		for at := range 2 {
			synctest.Test(t, func(t *testing.T) {
				a, b := twoGateways(t, "unit: concurrency, limit: 2", func(string) http.HandlerFunc {
					return func(w http.ResponseWriter, r *http.Request) {
						if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), `"id":1,`) {
							w.Header().Set("Content-Type", "text/event-stream")
							if begins {
								_ = http.NewResponseController(w).Flush()
							}
							<-r.Context().Done()
						}
						_, _ = io.WriteString(w, "done")
					}
				})
				send := func(r *fixture, user, session, body string) string {
					_, got := r.do("POST", "/mcp", body, "X-User", user, "Mcp-Session-Id", session)
					return got
				}
				var calls sync.WaitGroup
				for range 2 {
					calls.Go(func() {
						if got := send(a, "ann", "s", toolCall("1", `"x"`)); got != "" {
							t.Errorf("the cancelled call got %q", got)
						}
					})
				}
				time.Sleep(20 * time.Second)
				for i, c := range [][3]string{{"bob", "s", "1"}, {"ann", "t", "1"}, {"ann", "s", `"1"`}, {"ann", "s", "1"}} {
					send([]*fixture{a, b}[at], c[0], c[1], `{"method":"notifications/cancelled","params":{"requestId":`+c[2]+`}}`)
					if got := send(b, "ann", "s", toolCall("2", `"x"`)); (got == "done") != (i == 3) {
						t.Errorf("after the cancellation %q at gateway %d: %s", c, at, got)
					}
				}
				calls.Wait()
			})
		}
	}
}

// elicitingServer requires input until it gets "yes". It knows only its own state and task.
func elicitingServer(name string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var m struct {
			Params struct{ Name, RequestState, TaskID, InputResponses string }
		}
		_ = json.NewDecoder(r.Body).Decode(&m)
		result := `"requestState":"\u003c` + name + `","inputRequests":{"a":{"resultType":"}"}},"resultType":"input_required"`
		switch p := m.Params; {
		case p.Name == "long":
			result = `"resultType":"task","taskId":"` + name + `"`
		case p.RequestState != "" && p.RequestState != "<"+name, p.TaskID != "" && p.TaskID != name:
			result = `"content":"lost"`
		case p.InputResponses == "yes":
			result = `"content":"booked"`
		}
		w.Header().Set("Content-Type", "text/event-stream")
		fmt.Fprintf(w, ": {\"\r\n\r\ndata: {\"params\":{\"result\":{}}}\n\ndata: {\"id\":1,\ndata: \"result\":{%s}}\n\n", result)
	}
}

// inputResponse returns the parameters of the next round.
func inputResponse(question, response string) string {
	state := "<one"
	if strings.Contains(question, "two") {
		state = "<two"
	}
	return `"name":"book","requestState":"` + state + `","inputResponses":"` + response + `"`
}

// A multi-round call counts once and sticks to its upstream, even if other calls have equal state.
// Replayed, forged or foreign state is charged.
func TestRoundsCountOnce(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		a, b := twoGateways(t, "limit: quota 3", elicitingServer)
		var questions []string
		for range 3 {
			questions = append(questions, a.postStateless("ann", "tools/call", `"name":"book"`))
			a.postStateless("bob", "tools/call", `"name":"book","inputResponses":"yes"`)
			a.postStateless("bob", "ping", "") // the next question comes from the other upstream
		}
		wantRejected := func(user, params string) {
			t.Helper()
			if got := b.postStateless(user, "tools/call", params); !strings.Contains(got, "-32010") {
				t.Errorf("%s sends %s: %s, want a rejection", user, params, got)
			}
		}
		wantRejected("bob", inputResponse(questions[0], "yes"))
		wantRejected("ann", `"name":"book","requestState":"invented"`)
		time.Sleep(5 * time.Minute)
		for _, q := range questions {
			q = b.postStateless("ann", "tools/call", inputResponse(q, "no"))
			if got := a.postStateless("ann", "tools/call", inputResponse(q, "yes")); !strings.Contains(got, "booked") {
				t.Errorf("the response to %q: %s", q, got)
			}
		}
		wantRejected("ann", inputResponse(questions[0], "yes"))
	})
}

// A call has 15 free rounds, and of several requests with one state only one is free.
func TestFreeRoundsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := twoGateways(t, "limit: quota 1", elicitingServer)
		rounds := 0
		for q := a.postStateless("ann", "tools/call", `"name":"book"`); strings.Contains(q, "input_required") && rounds < 20; rounds++ {
			q = b.postStateless("ann", "tools/call", inputResponse(q, "no"))
		}
		q := a.postStateless("bob", "tools/call", `"name":"book"`)
		var booked atomic.Int64
		var replays sync.WaitGroup
		for _, r := range []*fixture{a, b, a, b} {
			replays.Go(func() {
				if strings.Contains(r.postStateless("bob", "tools/call", inputResponse(q, "yes")), "booked") {
					booked.Add(1)
				}
			})
		}
		replays.Wait()
		if rounds != 16 || booked.Load() != 1 {
			t.Errorf("round %d was rejected and %d replays passed, want 16 and 1", rounds, booked.Load())
		}
	})
}

func TestTaskRequestsAreFreeAndSticky(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		a, b := twoGateways(t, "limit: quota 1", elicitingServer)
		id := "one"
		if strings.Contains(a.postStateless("ann", "tools/call", `"name":"long"`), "two") {
			id = "two"
		}
		for range 4 {
			time.Sleep(time.Minute)
			if got := b.postStateless("ann", "tasks/update", `"taskId":"`+id+`","inputResponses":"yes"`); !strings.Contains(got, "booked") {
				t.Errorf("tasks/update: %s", got)
			}
		}
	})
}

func TestSubscriptionOutlastsIdleTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, mcpPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_ = http.NewResponseController(w).Flush()
			time.Sleep(10 * time.Minute)
			_, _ = io.WriteString(w, "news")
		})})
		if got := r.postStateless("ann", "subscriptions/listen", ""); got != "news" {
			t.Errorf("after ten minutes: %q", got)
		}
	})
}

// A 401 refers to metadata that anybody can read. An upstream's own metadata counts if it is readable.
func TestOAuthDiscovery(t *testing.T) {
	keys := filepath.Join(t.TempDir(), "keys.json")
	if err := os.WriteFile(keys, []byte(`{"keys":[{"kty":"oct","alg":"HS256","k":"`+strings.Repeat("A", 44)+`"}]}`), 0o600); err != nil {
		t.Fatal(err)
	}
	const path = "/.well-known/oauth-protected-resource/mcp"
	const own = `{"resource":"https://gateway/mcp","authorization_servers":["https://login.example"],"bearer_methods_supported":["header"]}` + "\n"
	const about = `about: {path: /.well-known, upstreams: ["http://up"]}`
	for _, c := range [][3]string{{"deny", "", own}, {"deny", about, own}, {"allow", about, "data: GET \n\n"}} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, fmt.Sprintf(`
identities: {anonymous: %s, jwt: {jwks_file: %q, algorithms: HS256, audience: [], issuer: "https://login.example"}}
trusted_proxies: [192.0.2.0/24]
limits: {known: {tiers: {anonymous: deny, default: 9/m}}}
routes: {mcp: {path: /mcp, kind: mcp, upstreams: ["http://up"], limits: [known]}, %s}`, c[0], keys, c[1]),
				hosts{"up": http.HandlerFunc(echoAsEvent)})
			res, _ := r.do("POST", "/mcp", `{"id":1,"method":"initialize"}`, "X-Forwarded-Proto", "https")
			if got := res.Header.Get("WWW-Authenticate"); !strings.HasSuffix(got, `, resource_metadata="https://gateway`+path+`"`) {
				t.Errorf("%q: the challenge is %q", c[:2], got)
			}
			if res, got := r.do("GET", path, "", "X-Forwarded-Proto", "https"); res.StatusCode != http.StatusOK || got != c[2] {
				t.Errorf("%q: the metadata are %d %s", c[:2], res.StatusCode, got)
			}
		})
	}
}
