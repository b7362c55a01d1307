package interop

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The names keep the choice of a server independent of its port.
const llamaAffinityRules = `
identities:
  keys: {file: %[1]q}
limits:
  slots: {unit: concurrency, limit: 4}
schedulers:
  gpu: {limits: [slots], tenant: identity.id}
routes:
  chat: {kind: openai, upstreams: %[2]s, scheduler: gpu}
`

// With idle servers, conversations reuse their cached prompts as if they had addressed one server.
func TestLlamaAffinity(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const conversations = 18
	a, b := startLlama(t), startLlama(t)
	upstreams := fmt.Sprintf(`[{name: a, url: "http://%s"}, {name: b, url: "http://%s"}]`, a, b)
	gateway := startNode(t, llamaAffinityRules, upstreams, llamaUser).Addr.HTTP
	proxied := evaluatedTokens(t, gateway, 100, conversations)
	atA := promptTokensOf(t, a)
	direct := evaluatedTokens(t, a, 200, conversations)
	share := atA / float64(proxied)
	t.Logf("%d prompt tokens through the gateway, %d directly; the first server evaluated %.0f%%", proxied, direct, 100*share)
	if float64(proxied) > 1.2*float64(direct) || share < 0.3 || share > 0.7 {
		t.Error("want at most 1.2 times the tokens, and at least 30% at each server")
	}
}

// evaluatedTokens runs n conversations of four turns, three interleaved at a time. It returns the number of
// prompt tokens that were not cached.
func evaluatedTokens(t *testing.T, addr string, firstTopic, n int) (sum int) {
	t.Helper()
	for topic := firstTopic; topic < firstTopic+n; topic += 3 {
		var open [3][]object
		for turn := range 4 * len(open) {
			i := turn % len(open)
			text := fmt.Sprintf("%d: describe part %d of a water wheel, and say what a miller has to check before the season begins.", topic+i, turn)
			open[i] = append(open[i], object{"role": "user", "content": text})
			var response struct {
				Timings struct {
					Evaluated int `json:"prompt_n"`
				}
			}
			body := readResponse(t, postJSON(t, addr, llamaUser, chatPath, object{"model": "smollm2", "messages": open[i], "max_tokens": 1}), http.StatusOK)
			if err := json.Unmarshal(body, &response); err != nil || response.Timings.Evaluated == 0 {
				t.Fatalf("no timings in %s: %v", body, err)
			}
			sum += response.Timings.Evaluated
			open[i] = append(open[i], object{"role": "assistant", "content": "It turns."})
		}
	}
	return sum
}

func promptTokensOf(t *testing.T, server string) (tokens float64) {
	t.Helper()
	_, metrics, err := harness.Get(t.Context(), server, "/metrics")
	_, value, _ := strings.Cut(metrics, "\nllamacpp:prompt_tokens_total ")
	if _, scanErr := fmt.Sscan(value, &tokens); scanErr != nil {
		t.Fatalf("no prompt tokens in the metrics: %v, %v", err, scanErr)
	}
	return tokens
}
