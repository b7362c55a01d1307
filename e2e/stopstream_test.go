package e2e

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// An LLM stream outlasts the drain timeout and is charged once, whichever nodes stop. An endless
// stream does not delay the exit.
func TestStopLetsModelFinish(t *testing.T) {
	testtier.Long(t)
	for name, c := range map[string]struct{ holders, gateways, staying int }{
		"single node": {1, 0, 0}, "rollout": {3, 0, 2}, "all nodes": {5, 0, 0}, "all with a gateway": {3, 1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			config := filepath.Join(t.TempDir(), "noria.yaml")
			up := httptest.NewServer(http.HandlerFunc(serveSlowModel))
			t.Cleanup(up.Close)
			if err := os.WriteFile(config, fmt.Appendf(nil, `
node: {drain_timeout: 6s, stream_drain_timeout: 10m}
limits: {t: {unit: llm_tokens, limit: quota 1000, durability: sync}}
routes: {r: {kind: openai, limits: [t], upstreams: %q}}
`, up.URL), 0o600); err != nil {
				t.Fatal(err)
			}
			fleet := harness.Start(t, c.holders,
				harness.Options{Gateways: c.gateways, State: t.TempDir(), Args: []string{"--config", config}})
			stopping := fleet.Alive()[c.staying:]
			busy := stopping[len(stopping)-1]
			endless, err := http.Get("http://" + busy.Addr.HTTP + "/v1/models")
			if err != nil {
				t.Fatal(err)
			}
			defer endless.Body.Close()
			res := openModelStream(t, busy, 500)
			for _, n := range stopping {
				n.Signal(syscall.SIGTERM)
			}
			if body, err := io.ReadAll(res.Body); err != nil || string(body) != "data: [DONE]\n\n" {
				t.Errorf("the stream is %q, %v", body, err)
			}
			var names []string
			for _, n := range stopping {
				names = append(names, n.Name)
				if n.Wait() != 0 {
					t.Errorf("%s did not exit with status 0", n.Name)
				}
			}
			if c.staying == 0 {
				fleet.StartTogether(names...)
			}
			if left := openModelStream(t, fleet.Alive()[0], 990).Header.Get("X-Ratelimit-Remaining-Tokens"); left != "960" {
				t.Errorf("%q tokens remain, expected 960", left)
			}
		})
	}
}

// serveSlowModel responds to a POST with a stream of 10 s and 40 tokens, and to other requests with an endless one.
func serveSlowModel(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	w.Header().Set("Content-Type", "text/event-stream")
	_ = http.NewResponseController(w).Flush()
	var over <-chan time.Time
	if r.Method == http.MethodPost {
		over = time.After(10 * time.Second)
	}
	select {
	case <-over:
		_, _ = io.WriteString(w, `data: {"choices":[],"usage":{"prompt_tokens":5,"completion_tokens":35}}`+"\n\ndata: [DONE]\n\n")
	case <-r.Context().Done():
	}
}

func openModelStream(t *testing.T, n *harness.Node, maxTokens int) *http.Response {
	t.Helper()
	call := fmt.Sprintf(`{"model":"m","stream":true,"max_tokens":%d,"messages":[{"role":"user","content":"Hi"}]}`, maxTokens)
	res, err := http.Post("http://"+n.Addr.HTTP+"/v1/chat/completions", "application/json", strings.NewReader(call))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = res.Body.Close() })
	return res
}
