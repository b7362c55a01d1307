package gateway_test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/admit/identity"
)

// A route rejects what its settings exclude and its budgets cannot meter, and nothing else.
func TestAllowedCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, prices := startCluster(t, "a").Node("a"), pricesSection(t, testPrices)
		const session, tuning = "POST /v1/realtime/client_secrets", "POST /v1/fine_tuning/jobs"
		for _, c := range []struct {
			limit, llm string
			want       map[string]int
		}{
			{"usd", "", map[string]int{session: 403, tuning: 403, tuning + "/j/cancel": 200, "GET /v1/files": 200, "WS /other": 426}},
			{"usd", "unknown_paths: allow", map[string]int{session: 403, tuning: 403}},
			{"usd", "unmetered: allow", map[string]int{session: 200, tuning: 200, "WS /v1/responses": 200}},
			{"usd, shadow: true", "", map[string]int{session: 200, "WS /v1/responses": 200}},
			{"llm_tokens", "", map[string]int{session: 200, tuning: 200}},
			{`usd, when: 'method == "POST"'`, "", map[string]int{"WS /v1/responses": 426}},
			{`usd, when: 'model == "large" && identity.id == "bob"'`, "", map[string]int{session: 200, "WS /v1/responses": 200}},
			{`usd, when: 'model == "large"'`, "", map[string]int{
				session: 403, "WS /v1/responses?model=small": 426, "WS /v1/realtime": 426, "WS /v1/realtime?model=small": 200,
			}},
			{"usd", "calls: inference", map[string]int{
				"GET /v1/models": 200, "POST /v1/chat/completions": 200, "POST /v1/messages/count_tokens": 200, "WS /v1/responses": 426,
				"GET /v1/batches": 403, "DELETE /v1/files/f": 403, "GET /v1/batches;/models": 403, "GET /v1/batches/..%2Fmodels": 400,
			}},
			{"usd", "calls: inference, allow_paths: [GET /models/v1/files, /models/v1/fine_tuning]", map[string]int{
				"GET /v1/files/f": 200, "DELETE /v1/files/f": 403, "GET /v1/files/f;x": 403, "WS /v1/files": 426,
				tuning: 403, tuning + "/j/cancel": 200,
			}},
			{
				"usd", "calls: inference, unmetered: allow",
				map[string]int{session: 200, tuning: 403, "WS /v1/responses": 200, "WS /v1/chat/completions": 403},
			},
		} {
			r := newFixtureAt(t, node, fmt.Sprintf(`%s
identities: {keys: {}, anonymous: allow}
limits: {budget: {limit: quota 9000 per day, unit: %s}}
routes: {r: {kind: openai, path: /models, upstream_path: /, upstreams: ["http://up"], limits: [budget], llm: {reserve: strict, %s}}}`,
				prices, c.limit, c.llm), hosts{"up": fixedProvider(0, "{}")})
			for request, want := range c.want {
				method, path, _ := strings.Cut(request, " ")
				var headers []string
				body := map[string]string{"POST": `{"model":"small"}`}[method]
				if method == "WS" {
					method, headers = "GET", []string{"Connection", "Upgrade", "Upgrade", "websocket"}
				}
				if res, got := r.do(method, "/models"+path, body, headers...); res.StatusCode != want ||
					want > 400 && !strings.Contains(got, "with llm.") {
					t.Errorf("%s under %q and %q: %d %s, want %d", request, c.limit, c.llm, res.StatusCode, got, want)
				}
			}
		}
	})
}

// A WebSocket survives a reload, but not the expiry or removal of its key, wherever the handshake had that key.
func TestWebSocketEndsWithItsKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const text = "identities: {keys: {file: %q}, anonymous: allow}\nroutes: {r: {upstreams: [\"http://up\"]}}"
		path := keyFile(t)
		keys := fmt.Sprintf("keys: [{sha256: %s, id: ann}, {sha256: %s, id: ann}, {sha256: %s, id: ann, expires: %q}]",
			identity.HashKey("sk-ann"),
			identity.HashKey("sk-removed"), identity.HashKey("sk-expiring"), time.Now().Add(2*time.Second).Format(time.RFC3339))
		if err := os.WriteFile(path, []byte(keys), 0o600); err != nil {
			t.Fatal(err)
		}
		r := newFixture(t, fmt.Sprintf(text, path),
			hosts{"up": upgradeUpstream(t, func(c io.ReadWriter) { _, _ = io.Copy(io.Discard, c) })})
		closed := make(chan string, 4)
		for _, key := range []string{"", "sk-ann", "sk-removed", "sk-expiring"} {
			res, err := r.client.Do(r.request("GET", "/?key="+key, "", "Connection", "Upgrade", "Upgrade", "websocket"))
			if err != nil || res.StatusCode != http.StatusSwitchingProtocols {
				t.Fatalf("upgrade with %q: %v, %v", key, res, err)
			}
			defer res.Body.Close()
			go func() { _, _ = io.Copy(io.Discard, res.Body); closed <- key }()
		}
		for _, want := range []string{"sk-expiring", "sk-removed"} {
			time.Sleep(5 * time.Second)
			if n := len(closed); n != 1 || <-closed != want {
				t.Fatalf("%d connections were closed, want that of %s", n, want)
			}
			if err := r.gateway.Use(parse(t, fmt.Sprintf(text, keyFile(t)))); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// A route for OAuth metadata serves that document without credentials, and nothing else.
func TestMetadataRouteIsPublic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const path = "/.well-known/oauth-protected-resource"
		r := newFixture(t, fmt.Sprintf(`
identities: {keys: {file: %q}, anonymous: deny}
limits: {ip: {key: client.ip, limit: 1/h}}
routes:
  metadata: {path: %[2]s, upstreams: ["http://up"]}
  limited: {path: %[2]s/limited, upstreams: ["http://up"], limits: [ip]}
  moved: {path: %[2]s/moved, upstream_path: /, upstreams: ["http://up"]}
  rest: {upstreams: ["http://up"]}`, keyFile(t), path), hosts{"up": http.HandlerFunc(hello)})
		for _, c := range []string{
			"GET / 200", "HEAD /mcp 200", "GET /moved 200", "GET /limited 200", "GET /limited 429",
			"POST /mcp 401", "GET /moved/private 401", "GET /../../private 400", "GET /..;/private 400", "GET -other 401",
		} {
			f := strings.Fields(c)
			if res, body := r.do(f[0], path+f[1], ""); !strings.HasPrefix(res.Status, f[2]) {
				t.Errorf("%s: got %s %s", c, res.Status, body)
			}
		}
		if res, _ := r.do("GET", path, "", "Connection", "Upgrade", "Upgrade", "websocket"); res.StatusCode != http.StatusUnauthorized {
			t.Errorf("an upgrade got %s, want 401", res.Status)
		}
	})
}
