package gateway_test

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// This file tests that an unread request is not free: neither a body under an unusual method, nor
// a tunnel.

// An eagerUpstream runs the model or tool that a body or a tunnel's first line names, under any
// method and at any path, and accepts every upgrade.
type eagerUpstream struct{ ran atomic.Pointer[string] }

func (u *eagerUpstream) run(text []byte) bool {
	var call struct {
		Model  string
		Params struct{ Name string }
	}
	_ = json.Unmarshal(text, &call)
	name := cmp.Or(call.Model, call.Params.Name)
	if name != "" {
		u.ran.Store(&name)
	}
	return name != ""
}

func (u *eagerUpstream) hosts(t *testing.T) hosts {
	tunnel := upgradeUpstream(t, func(c io.ReadWriter) {
		line, _ := bufio.NewReader(c).ReadBytes('\n')
		u.run(line)
		_, _ = io.WriteString(c, "\n")
	})
	return hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if r.Header.Get("Upgrade") != "" {
			u.run(body)
			tunnel.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		if u.run(body) {
			_, _ = io.WriteString(w, `{"choices":[{"text":"hi"}],"usage":{"prompt_tokens":100,"completion_tokens":900}}`)
		}
	})}
}

// A smuggling is one way to bring a call to the upstream.
type smuggling struct{ method, path, framing, upgrade, connection string }

// send returns the status. It puts call into the body, or into the tunnel if there is one.
func (s smuggling) send(r *fixture, h2 *http.Client, user, call string) int {
	req, client := r.request(s.method, s.path, "", "X-User", user, "Content-Type", "application/json"), r.client
	switch s.framing {
	case "length":
		req.Body, req.ContentLength = io.NopCloser(strings.NewReader(call)), int64(len(call))
	case "chunked", "h2":
		req.Body, req.ContentLength = io.NopCloser(strings.NewReader(call)), -1
	case "empty chunked", "empty h2":
		req.Body, req.ContentLength = io.NopCloser(strings.NewReader("")), -1
	}
	if strings.HasSuffix(s.framing, "chunked") {
		req.TransferEncoding = []string{"chunked"}
	}
	if strings.HasSuffix(s.framing, "h2") {
		client = h2
	} else if s.upgrade != "" {
		req.Header["Upgrade"], req.Header["Connection"] = strings.Split(s.upgrade, "\n"), []string{s.connection}
	}
	res, err := client.Do(req)
	if err != nil {
		r.t.Fatalf("%+v: %v", s, err)
	}
	defer res.Body.Close()
	if conn, ok := res.Body.(io.Writer); ok {
		_, _ = io.WriteString(conn, call+"\n")
		_, _ = res.Body.Read(make([]byte, 1))
	} else {
		_, _ = io.Copy(io.Discard, res.Body)
	}
	return res.StatusCode
}

func modelCallOf(model string) string {
	return `{"model":"` + model + `","max_tokens":10,"prompt":"a","messages":[]}`
}

func guardedPolicy(kind, limit, more string) string {
	return fmt.Sprintf(`
identities: {header: {id: X-User}, anonymous: allow}
trusted_proxies: [192.0.2.0/24]
limits: {guard: {%s}}
routes: {r: {kind: %s, path: /v1, upstreams: ["http://up"], limits: [guard], %s}}`, limit, kind, more)
}

// Each limit allows a caller one call of "a", or none. However the call is sent, the upstream runs it
// only if it was charged, so that an ordinary call is then rejected, and never beyond the limit.
func TestNoCallRunsUncharged(t *testing.T) {
	for i, c := range []struct {
		kind, limit string
		allowed     int
	}{
		{"openai", `key: identity.id, unit: llm_tokens, limit: quota 1000`, 1},
		{"anthropic", `key: identity.id, unit: llm_tokens, limit: quota 1000, when: 'model == "a"'`, 1},
		{"openai", `key: [identity.id, model], limit: 1/h`, 1},
		{"anthropic", `when: 'model == "a"', limit: deny`, 0},
		{"mcp", `key: identity.id, limit: 1/h`, 1},
		{"mcp", `key: [identity.id, mcp.tool], limit: 1/h`, 1},
		{"mcp", `key: identity.id, when: 'mcp.method == "tools/call"', limit: 1/h`, 1},
		{"mcp", `when: 'mcp.tool == "a"', limit: deny`, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(81, uint64(i)))
			pick := func(from ...string) string { return from[random.IntN(len(from))] }
			call, ordinary := modelCallOf("a"), smuggling{method: "POST", path: "/v1/completions", framing: "length"}
			paths := []string{"/v1/chat/completions", "/v1/generate", "/v1/responses", "/v1/messages", "/v1/dreams", "/v1/models", "/v1/realtime"}
			if c.kind == "mcp" {
				call, paths = toolCall("1", `"a"`), []string{"/v1", "/v1/", "/v1/mcp", "/v1/other", "/v1/.well-known/openid-configuration"}
			}
			var up eagerUpstream
			r := newFixture(t, guardedPolicy(c.kind, c.limit, ""), up.hosts(t))
			h2, served := r.http2(), 0
			for n := range 40 {
				s := smuggling{
					method: pick("GET", "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "QUERY", "brew"), path: pick(paths...),
					framing:    pick("none", "length", "chunked", "h2", "empty chunked", "empty h2"),
					upgrade:    pick("", "", "", "websocket", "WebSocket", "raw", "TLS/1.2", "h2c", "raw, websocket", "raw\nwebsocket"),
					connection: pick("Upgrade", "keep-alive, upgrade", "keep-alive"),
				}
				runs := 0
				for _, s := range []smuggling{s, s, ordinary} {
					s.send(r, h2, fmt.Sprint("user", n), call)
					if up.ran.Swap(nil) != nil {
						runs++
					}
					r.wantSettled()
				}
				served += runs
				if runs > c.allowed {
					t.Errorf("%s under {%s}: %+v twice and one POST ran %d calls", c.kind, c.limit, s, runs)
				}
			}
			if c.allowed > 0 && served < 20 {
				t.Errorf("%s under {%s}: only %d of 40 callers were served", c.kind, c.limit, served)
			}
		})
	}
}

// Only a tunnel that would evade a limit is prevented. A WebSocket is rejected, and other offers are ignored.
func TestTunnelsThatEvadeNothingOpen(t *testing.T) {
	const tokens, denial = `unit: llm_tokens, limit: quota 1000`, `when: 'model == "a"', limit: deny`
	for _, c := range []struct {
		kind, limit, more, path, upgrade string
		want                             [2]int
	}{
		{"openai", `limit: 1/h`, "", "/v1/responses", "websocket", [2]int{101, 429}},
		{"openai", `limit: 1/h`, "", "/v1/responses", "raw", [2]int{101, 429}},
		{"openai", tokens + `, shadow: true`, "", "/v1/responses", "websocket", [2]int{101, 101}},
		{"openai", tokens, "llm: {unmetered: allow}", "/v1/responses", "websocket", [2]int{101, 101}},
		{"openai", tokens, "", "/v1/models", "TLS/1.2", [2]int{200, 200}},
		{"openai", tokens + `, when: 'method == "POST"'`, "", "/v1/responses", "websocket", [2]int{426, 426}},
		{"openai", denial, "", "/v1/responses?model=b", "websocket", [2]int{426, 426}},
		{"openai", denial, "", "/v1/realtime?model=b", "websocket", [2]int{101, 101}},
		{"openai", denial, "", "/v1/realtime?model=a", "websocket", [2]int{403, 403}},
		{"openai", denial, "", "/v1/realtime?model=b&model=a", "websocket", [2]int{426, 426}},
		{"openai", `when: 'model == "a" && identity.id == "bob"', limit: deny`, "", "/v1/responses", "websocket", [2]int{101, 101}},
		{"mcp", `limit: 1/h`, "", "/v1", "websocket", [2]int{426, 426}},
		{"mcp", `unit: concurrency, limit: 5`, "", "/v1", "websocket", [2]int{426, 426}},
		{"mcp", `limit: 1/h`, "", "/v1", "TLS/1.2", [2]int{200, 200}},
		{"mcp", `limit: 1/h`, "mcp: {unmetered: allow}", "/v1", "websocket", [2]int{101, 429}},
		{"mcp", `limit: deny`, "", "/v1", "websocket", [2]int{403, 403}},
		{"mcp", `key: mcp.tool, limit: 1/h, shadow: true`, "", "/v1", "websocket", [2]int{101, 101}},
		{"mcp", `when: 'mcp.tool == "a" && identity.id == "bob"', limit: deny`, "", "/v1", "websocket", [2]int{101, 101}},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, guardedPolicy(c.kind, c.limit, c.more), new(eagerUpstream).hosts(t))
			s := smuggling{method: "GET", path: c.path, upgrade: c.upgrade, connection: "Upgrade"}
			if got := [2]int{s.send(r, nil, "ann", ""), s.send(r, nil, "ann", "")}; got != c.want {
				t.Errorf("%+v: got %v", c, got)
			}
		})
	}
}

// Requests that run no model work without tokens, and reach the upstream unchanged.
func TestManagementBodiesAreFree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, guardedPolicy("openai", `unit: llm_tokens, limit: quota 1000`, "llm: {unknown_paths: deny}"), hosts{"up": echoWithUsage()})
		send := func(s smuggling, body string, want int) {
			t.Helper()
			if got := s.send(r, r.http2(), "ann", body); got != want {
				t.Errorf("%+v with %s: status %d, want %d", s, body, got, want)
			}
			r.wantSettled()
		}
		for range 2 { // with tokens, and without
			for request, body := range map[string]string{
				"DELETE /v1/api/delete": `{"model":"m"}`, "PATCH /v1/cachedContents/c1": `{"ttl":"60s"}`,
				"PUT /v1/upload/v1beta/files": "{\"a\":1}\n{\"a\":2}", "PUT /v1/api/blobs/sha256:00": "GGUF", "DELETE /v1/batches/b1": "{}",
			} {
				method, path, _ := strings.Cut(request, " ")
				if res, got := r.do(method, path, body, "X-User", "ann"); res.StatusCode != http.StatusOK || !strings.Contains(got, fmt.Sprintf("%q", body)) {
					t.Errorf("%s: %d %s", request, res.StatusCode, got)
				}
				r.wantSettled()
			}
			for _, framing := range []string{"empty chunked", "empty h2"} {
				send(smuggling{method: "GET", path: "/v1/chat/completions", framing: framing}, "", 200)
			}
			send(smuggling{method: "PUT", path: "/v1/dreams", framing: "length"}, modelCallOf("a"), 403)
			if res, _ := r.do("PATCH", "/v1/keys/k1", `{"enabled":false}`, "X-User", "ann"); res.StatusCode == http.StatusOK {
				send(smuggling{method: "PUT", path: "/v1/generate", framing: "chunked"}, modelCallOf("a"), 200)
			}
		}
		for _, path := range []string{"/v1/generate", "/v1/generate/files/x", "/v1/files/generate", "/v1/models/m:generateContent"} {
			send(smuggling{method: "PUT", path: path, framing: "length"}, `{"model":"a"}`, 429)
		}
	})
}

// Without a body, only the transport's stream, the end of a session and OAuth metadata are free.
func TestOnlyMCPTransportIsFree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, guardedPolicy("mcp", `key: identity.id, limit: 1/h`, ""), new(eagerUpstream).hosts(t))
		for request, want := range map[string]int{
			"GET /v1": 200, "GET /v1/": 200, "DELETE /v1": 200, "GET /v1/github/mcp": 200, "DELETE /v1/github/mcp": 200, "GET /v1/sse": 200,
			"GET /v1/.well-known/oauth-authorization-server": 200, "DELETE /v1/.well-known/oauth-authorization-server": 429,
			"GET /v1/export": 429, "DELETE /v1/orders/1": 429, "GET /v1/export;/mcp": 429, "GET /v1/.well-known/other": 429, "PUT /v1": 429,
		} {
			method, path, _ := strings.Cut(request, " ")
			headers := []string{"X-User", request, "Accept", "text/event-stream", "Mcp-Session-Id", "s1"}
			r.do(method, path, "", headers...)
			if res, got := r.do(method, path, "", headers...); res.StatusCode != want {
				t.Errorf("the second %s: %d %s, want %d", request, res.StatusCode, got, want)
			}
		}
		for _, framing := range []string{"empty chunked", "empty h2", "empty chunked"} {
			if got := (smuggling{method: "DELETE", path: "/v1", framing: framing}).send(r, r.http2(), "ann", ""); got != http.StatusOK {
				t.Errorf("DELETE with an %s body: status %d", framing, got)
			}
		}
	})
}

func TestSessionStreamBelowRouteHoldsNoSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, guardedPolicy("mcp", `unit: concurrency, limit: 1`, ""), hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			echoAsEvent(w, r)
			if r.Method == http.MethodGet {
				_ = http.NewResponseController(w).Flush()
				<-r.Context().Done()
			}
		})})
		stream, err := r.client.Do(r.request("GET", "/v1/github", "", "X-User", "ann", "Mcp-Session-Id", "s1"))
		if err != nil {
			t.Fatal(err)
		}
		defer stream.Body.Close()
		if res, got := r.do("POST", "/v1/github", toolCall("1", `"a"`), "X-User", "ann"); res.StatusCode != http.StatusOK {
			t.Errorf("a call during the stream: %d %s", res.StatusCode, got)
		}
	})
}
