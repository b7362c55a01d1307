package e2e

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The binary names the setting behind each rejected path, and ends a revoked key's WebSocket.
func TestAllowedCallsMessages(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	up := httptest.NewServer(http.HandlerFunc(servePickyModel))
	t.Cleanup(up.Close)
	config := policyFile(t, fmt.Sprintf(`
identities: {keys: {file: KEYS}, anonymous: deny}
prices: {file: prices.yaml}
limits: {budget: {unit: usd, key: identity.id, limit: quota 5 per month}}
routes:
  shared: {kind: openai, upstreams: %[1]q, headers: {X-Api-Key: k}, limits: [budget], llm: {reserve: strict, calls: all}}
  narrow: {kind: openai, path: /narrow, upstreams: %[1]q, headers: {X-Api-Key: k}, limits: []}
`, up.URL))
	writeFile(t, filepath.Join(filepath.Dir(config), "prices.yaml"), "m: {input: 1, output: 1}\n")
	n := harness.Start(t, 1, harness.Options{Args: []string{"--config", config}}).Alive()[0]
	send := func(path string) *http.Response {
		r, _ := http.NewRequestWithContext(testContext(t), http.MethodPost, "http://"+n.Addr.HTTP+path,
			strings.NewReader(`{"model":"m","stream":true}`))
		if strings.HasSuffix(path, "/responses") {
			r.Method, r.Body, r.ContentLength, r.Header = http.MethodGet, nil, 0, http.Header{
				"Connection": {"Upgrade"}, "Upgrade": {"websocket"},
			}
		}
		r.Header.Set("X-Api-Key", secret)
		res, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = res.Body.Close() })
		return res
	}
	const fix = " cannot be metered. The gateway operator can allow them with llm.unmetered: allow"
	for path, want := range map[string]string{
		"/v1/realtime/calls": "realtime sessions" + fix, "/v1/fine_tuning/jobs": "fine-tuning jobs" + fix,
		"/v1/responses":    "WebSockets" + fix,
		"/narrow/v1/files": "llm.calls: all", "/v1/chat/completions": "[DONE]",
	} {
		if got, _ := io.ReadAll(send(path).Body); !strings.Contains(string(got), want) {
			t.Errorf("%s: %s, expected %q", path, got, want)
		}
	}
	n.FindLine(1, "upstream rejects a field", "stream_options")

	socket := send("/narrow/v1/responses")
	runAt(t, n, "api-keys", "revoke", "--id", "ann")
	n.FindLine(1, "upgraded connection closed", "revoked")
	_, _ = io.Copy(io.Discard, socket.Body) // returns only if the gateway closes the connection
}

// servePickyModel rejects stream_options, and keeps WebSockets open.
func servePickyModel(w http.ResponseWriter, r *http.Request) {
	if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), "stream_options") {
		http.Error(w, "unknown field stream_options", http.StatusBadRequest)
	} else if r.Method == http.MethodPost {
		_, _ = io.WriteString(w, "data: [DONE]\n\n")
	} else if c, _, err := http.NewResponseController(w).Hijack(); err == nil {
		defer c.Close()
		_, _ = io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		_, _ = io.Copy(io.Discard, c)
	}
}
