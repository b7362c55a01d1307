package gateway_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

const mcpPolicy = `
identities:
  header: {id: X-User}
trusted_proxies: [192.0.2.0/24]
limits:
  tool: {key: [identity.id, mcp.tool], limit: 2/h}
  calls: {key: [identity.id], limit: 4/h}
  danger: {when: mcp.tool == "drop", limit: deny}
routes:
  mcp: {path: /mcp, kind: mcp, max_body: 1KiB, upstreams: ["http://up"], limits: [tool, calls, danger]}
`

func echoAsEvent(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	w.Header().Set("Content-Type", "text/event-stream")
	fmt.Fprintf(w, "data: %s %s\n\n", r.Method, body)
}

// toolCall takes id and name as JSON.
func toolCall(id, name string) string {
	return `{"jsonrpc":"2.0", "id":` + id + `,"method":"tools/call","params":{"name":` + name + `,"arguments":{"name":"x"}}}`
}

// post acts as a streamable HTTP client.
func (r *fixture) post(user, body string) (*http.Response, string) {
	r.t.Helper()
	return r.do("POST", "/mcp", body, "X-User", user, "Content-Type", "application/json", "Accept", "application/json, text/event-stream")
}

// The JSON-RPC error carries the call's ID, the reason and the wait.
func TestRejectedToolCall(t *testing.T) {
	for _, id := range []string{`7`, `"seven"`, `-1`, `"<\u00e9>"`} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, mcpPolicy, hosts{"up": http.HandlerFunc(echoAsEvent)})
			for range 2 {
				body := toolCall(id, `"search"`)
				if res, got := r.post("ann", body); res.StatusCode != http.StatusOK || got != "data: POST "+body+"\n\n" {
					t.Fatalf("%d %s, want the original body", res.StatusCode, got)
				}
			}
			res, body := r.post("ann", toolCall(id, `"search"`))
			var got struct {
				Version string `json:"jsonrpc"`
				ID      json.RawMessage
				Error   struct {
					Code    int
					Message string
					Data    struct {
						DeniedBy     string `json:"denied_by"`
						RetryAfterMS int64  `json:"retry_after_ms"`
					}
				}
			}
			if err := json.Unmarshal([]byte(body), &got); err != nil {
				t.Fatalf("%v in %s", err, body)
			}
			var sent, back any
			if json.Unmarshal([]byte(id), &sent) != nil || json.Unmarshal(got.ID, &back) != nil || sent != back {
				t.Errorf("the id is %s, want %s", got.ID, id)
			}
			if e := got.Error; got.Version != "2.0" || e.Code != -32010 || e.Data.DeniedBy != "tool" ||
				e.Data.RetryAfterMS != 1_800_000 || !strings.Contains(e.Message, "Retry in 30m") {
				t.Errorf("rejected with %s", body)
			}
			if h := res.Header; res.StatusCode != http.StatusOK || h.Get("Content-Type") != "application/json" ||
				h.Get("Retry-After") != "1800" || h.Get("RateLimit") == "" {
				t.Errorf("rejected with %d %v", res.StatusCode, h)
			}
			if res, body := r.post("ann", toolCall(id, `"read"`)); res.StatusCode != http.StatusOK || !strings.HasPrefix(body, "data: ") {
				t.Errorf("another tool: %d %s", res.StatusCode, body)
			}
			if res, body := r.post("bob", toolCall(id, `"search"`)); res.StatusCode != http.StatusOK || !strings.HasPrefix(body, "data: ") {
				t.Errorf("another caller: %d %s", res.StatusCode, body)
			}
			if _, body := r.post("bob", toolCall(id, `"drop"`)); !strings.Contains(body, `"denied_by":"danger"`) ||
				!strings.Contains(body, `"status":403`) {
				t.Errorf("a tool that is denied: %s", body)
			}
		})
	}
}

func TestSessionSurvivesExhaustedLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, mcpPolicy, hosts{"up": http.HandlerFunc(echoAsEvent)})
		for i := range 4 {
			if _, body := r.post("ann", toolCall("1", fmt.Sprintf(`"tool%d"`, i))); !strings.HasPrefix(body, "data: ") {
				t.Fatalf("call %d: %s", i, body)
			}
		}
		for _, method := range []string{"tools/call\",\"params\":{\"name\":\"more\"},\"a\":\"", "resources/read", "x/y"} {
			if _, body := r.post("ann", `{"jsonrpc":"2.0","id":1,"method":"`+method+`"}`); !strings.Contains(body, `"denied_by":"calls"`) {
				t.Errorf("%s after all calls: %s", method, body)
			}
		}
		for _, body := range []string{
			`{"jsonrpc":"2.0","id":1,"method":"ping"}`, `{"jsonrpc":"2.0","id":1,"method":"initialize"}`,
			`{"jsonrpc":"2.0","id":1,"method":"tools/list"}`,
			`{"jsonrpc":"2.0","method":"notifications/cancelled"}`, `{"jsonrpc":"2.0","id":1,"result":{}}`,
			`{"jsonrpc":"2.0","id":1,"error":{"code":1,"message":""}}`,
		} {
			for range 5 {
				if res, got := r.post("ann", body); res.StatusCode != http.StatusOK || !strings.HasPrefix(got, "data: ") {
					t.Errorf("%s: %d %s", body, res.StatusCode, got)
				}
			}
		}
		for _, method := range []string{"GET", "DELETE"} {
			if res, got := r.do(method, "/mcp", "", "X-User", "ann"); res.StatusCode != http.StatusOK || got != "data: "+method+" \n\n" {
				t.Errorf("%s: %d %s", method, res.StatusCode, got)
			}
		}
		// Calls without an ID, which some servers execute, and clients without event streams get a 429.
		if res, body := r.post("ann",
			`{"jsonrpc":"2.0","method":"tools/call","params":{"name":"more"}}`); res.StatusCode != http.StatusTooManyRequests {
			t.Errorf("without an id: %d %s", res.StatusCode, body)
		}
		if res, body := r.do("POST", "/mcp", toolCall("1", `"more"`), "X-User", "ann"); res.StatusCode != http.StatusTooManyRequests ||
			!strings.Contains(body, `"id":1`) {
			t.Errorf("without event streams: %d %s", res.StatusCode, body)
		}
	})
}

func TestBatchIsChargedAtomically(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, mcpPolicy, hosts{"up": http.HandlerFunc(echoAsEvent)})
		batch := func(messages ...string) string { return "[" + strings.Join(messages, ", ") + "]" }
		const ping = `{"jsonrpc":"2.0","id":"p","method":"ping"}`
		if _, body := r.post("ann",
			batch(toolCall("1", `"a"`), toolCall("2", `"a"`), toolCall("3", `"a"`))); !strings.Contains(body, "requested 3") {
			t.Errorf("three of two: %s", body)
		}
		if _, body := r.post("ann", batch(toolCall("1", `"a"`), ping, toolCall("2", `"b"`))); !strings.HasPrefix(body, "data: POST [{") {
			t.Errorf("two calls: %s", body)
		}
		_, body := r.post("ann", batch(toolCall("1", `"a"`), ping, toolCall("2", `"a"`)))
		var got []struct{ ID any }
		if err := json.Unmarshal([]byte(body), &got); err != nil || len(got) != 3 || got[0].ID != 1.0 ||
			got[1].ID != "p" || got[2].ID != 2.0 {
			t.Errorf("one too many: %v %s", err, body)
		}
		if _, body := r.post("ann", batch(toolCall("1", `"a"`), toolCall("2", `"b"`))); !strings.HasPrefix(body, "data: ") {
			t.Errorf("the rejected batch was charged: %s", body)
		}
	})
}

func TestInvalidMessagesAreRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, mcpPolicy, hosts{"up": http.HandlerFunc(echoAsEvent)})
		for body, want := range map[string]string{
			`{"id":`: "-32700", "": "-32700", `[]`: "-32600", `{}`: "-32600", toolCall("1", `["search"]`): "-32602",
			toolCall("1", `"`+strings.Repeat("x", 2000)+`"`): "exceeds 1024 bytes",
		} {
			res, got := r.post("ann", body)
			if res.StatusCode < 400 || res.StatusCode >= 500 || !strings.Contains(got, want) ||
				!strings.HasPrefix(got, `{"jsonrpc":"2.0","id":`) {
				t.Errorf("%.50s: %d %s, want %s", body, res.StatusCode, got, want)
			}
		}
	})
}

func TestServerStreamMayIdle(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, mcpPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "text/event-stream")
			_ = http.NewResponseController(w).Flush()
			time.Sleep(3 * time.Hour)
			_, _ = io.WriteString(w, "data: news\n\n")
		})})
		if _, body := r.do("GET", "/mcp", "", "Accept", "text/event-stream", "X-User", "ann"); body != "data: news\n\n" {
			t.Errorf("after three hours: %q", body)
		}
	})
}

func TestBatchTakesSlotPerCall(t *testing.T) {
	const policy = `
limits: {slots: {unit: concurrency, limit: 3}}
routes: {mcp: {path: /mcp, kind: mcp, upstreams: ["http://up"], limits: [slots]}}`
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, policy, hosts{"up": delayed(http.HandlerFunc(echoAsEvent))})
		two := "[" + toolCall("1", `"a"`) + "," + toolCall("2", `"b"`) + "]"
		ended := make(chan struct{})
		go func() { defer close(ended); r.post("ann", two) }()
		time.Sleep(500 * time.Millisecond)
		if _, body := r.post("ann", two); !strings.Contains(body, `"denied_by":"slots"`) || !strings.Contains(body, "Retry in 1s") {
			t.Errorf("four calls with three slots: %s", body)
		}
		if _, body := r.post("ann", toolCall("3", `"a"`)); !strings.HasPrefix(body, "data: ") {
			t.Errorf("the third call: %s", body)
		}
		<-ended
		r.wantSettled()
		if _, body := r.post("ann", two); !strings.HasPrefix(body, "data: ") {
			t.Errorf("once all have completed: %s", body)
		}
	})
}

// The log names the tool and rejecting limit despite status 200. Anonymous callers get a 401, which
// triggers login.
func TestLoggedTools(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &syncBuffer{}
		text := strings.Replace(mcpPolicy, "limits:\n", "limits:\n  known: {tiers: {anonymous: deny, default: 9/m}}\n", 1) +
			"  known: {path: /known, kind: mcp, anonymous: allow, upstreams: [\"http://up\"], limits: [known]}\n"
		r := newFixture(t, text, hosts{"up": http.HandlerFunc(echoAsEvent)}, withAccessLog(log))
		r.post("ann", toolCall("1", `"search"`))
		r.post("ann", toolCall("1", `"drop"`))
		res, body := r.do("POST", "/known", `{"jsonrpc":"2.0","id":1,"method":"initialize"}`, "Accept",
			"application/json, text/event-stream")
		if res.StatusCode != http.StatusUnauthorized || res.Header.Get("WWW-Authenticate") == "" ||
			!strings.HasPrefix(body, `{"jsonrpc":"2.0","id":1,"error":`) {
			t.Errorf("an anonymous caller: %d %v %s", res.StatusCode, res.Header, body)
		}
		got := accessLogLines(t, log)
		if len(got) != 3 || got[0]["tool"] != "search" || got[1]["tool"] != "drop" ||
			got[1]["denied_by"] != "danger" || got[1]["status"] != 200.0 || got[2]["status"] != 401.0 {
			t.Errorf("the log has %v", got)
		}
	})
}

func TestEndpointWithPathParameterIsRecognized(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `
limits: {calls: {limit: 1/h}}
routes: {tools: {kind: mcp, path: "/teams/{team}", upstreams: http://up, limits: calls}}
`, hosts{"up": http.HandlerFunc(echoAsEvent)})
		for i, step := range []struct {
			path   string
			status int
		}{{"/teams/a", 200}, {"/teams/a/", 200}, {"/teams/a/other", 200}, {"/teams/a/other", 429}, {"/teams/b", 200}} {
			if res, body := r.do("GET", step.path, ""); res.StatusCode != step.status {
				t.Errorf("step %d: got %d %s, want %d", i, res.StatusCode, body, step.status)
			}
		}
	})
}
