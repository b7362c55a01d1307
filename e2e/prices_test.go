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

// The operator learns of missing and invalid multipliers, and of an import that would not load.
func TestPriceMessages(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"usage":{"input_tokens":1,"output_tokens":1,"speed":"fast","inference_geo":"us"}}`)
	}))
	defer provider.Close()
	prices := filepath.Join(t.TempDir(), "prices")
	policy := policyFile(t, fmt.Sprintf(`
prices: {file: %q}
limits: {budget: {unit: usd, key: client.ip, limit: quota 1.00 per month}}
routes: {chat: {kind: anthropic, upstreams: [%q], limits: [budget], llm: {reserve: strict}}}
`, prices, provider.URL))

	writeFile(t, prices, "m: {input: 1, output: 1, search_billing: once, multipliers: {US: 2, fast: 0.5}}")
	printed := harness.Run(t, nil, "config", "check", policy).Stderr
	var unbalanced []string // each entry is valid alone, but their brackets add up
	for i := range 200 {
		unbalanced = append(unbalanced, fmt.Sprintf(`"m[%d":{"litellm_provider":"p","mode":"embedding","input_cost_per_token":1e-6}`, i))
	}
	writeFile(t, prices, "{"+strings.Join(unbalanced, ",")+"}")
	printed += harness.Run(t, nil, "prices", "import", prices).Stderr
	for _, want := range []string{
		"expected per_query or per_prompt", "a region in lowercase", "a factor from 1 to 100", "the result would not load",
	} {
		if !strings.Contains(printed, want) {
			t.Errorf("expected %q in:\n%s", want, printed)
		}
	}

	writeFile(t, prices, "m: {input: 1, output: 1}")
	n := harness.Serve(t, "a", nil, nil, "--config", policy)
	n.WaitReady()
	for _, gap := range []string{"speed", "region"} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+n.Addr.HTTP+"/v1/messages",
			strings.NewReader(`{"model":"m"}`))
		if err != nil {
			t.Fatal(err)
		}
		res, err := provider.Client().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, res.Body)
		_ = res.Body.Close()
		n.FindLine(1, "prices are incomplete", gap, "has no multiplier")
	}
}
