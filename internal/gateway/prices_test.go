package gateway_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// steppedPrices has a prompt-length price step, service tiers and an automatic tier.
const steppedPrices = `
m:
  input: 2
  cached: 1
  output: 10
  above_1k: {input: 4, cached: 2, output: 20}
  service_tiers:
    flex: {input: 1, cached: 0.5, output: 5}
    priority: {input: 3, cached: 1.5, output: 30, above_1k: {input: 6, cached: 3, output: 60}}
lucky: {input: 2, output: 10, service_tiers: {priority: {input: 3, output: 30, auto: true}}}
`

// A call reserves at its highest possible prices and is charged the actual ones.
func TestPriceStepsAndServiceTiers(t *testing.T) {
	testtier.Long(t)
	testtier.SkipUnderRace(t)
	for _, c := range []struct {
		name, model       string
		requested, served string // the tiers in the request and in the response
		estimate          int    // tokens of the prompt by its text
		prompt, cached    int    // tokens by the response; prompt includes cached
		reserved, cost    string // for at most 1,000 tokens of output, of which 100 are used
	}{
		{"short", "m", "", "default", 500, 500, 0, "0.011", "0.002"},
		{"at the step", "m", "", "", 600, 1000, 0, "0.0224", "0.003"},
		{"above the step", "m", "", "", 600, 1001, 0, "0.0224", "0.006004"},
		{"above the step by the cache", "m", "", "", 1200, 1200, 1000, "0.0248", "0.0048"},
		{"far above its estimate", "m", "", "", 100, 5000, 0, "0.0102", "0.022"},
		{"priority", "m", "priority", "priority", 100, 100, 0, "0.0303", "0.0033"},
		{"priority above the step", "m", "priority", "priority", 2000, 2000, 0, "0.072", "0.018"},
		{"priority that is not granted", "m", "priority", "default", 100, 100, 0, "0.0303", "0.0012"},
		{"priority that only the request names", "m", "priority", "", 100, 100, 0, "0.0303", "0.0033"},
		{"unrequested priority", "lucky", "", "priority", 100, 100, 0, "0.0303", "0.0033"},
		{"flex", "m", "flex", "flex", 100, 100, 0, "0.0102", "0.0006"},
		{"flex that only the request names", "m", "flex", "", 100, 100, 0, "0.0102", "0.0012"},
		{"flex without prices above the step", "m", "flex", "flex", 2000, 2000, 0, "0.028", "0.01"},
	} {
		tier := func(name string) string {
			if name == "" {
				return ""
			}
			return `"service_tier":"` + name + `",`
		}
		call := fmt.Sprintf(`%s"model":%q,"max_tokens":1000,"messages":[{"role":"user","content":%q}]}`,
			tier(c.requested), c.model, strings.Repeat("abc ", c.estimate-4)) // a message adds 4 tokens
		response := fmt.Sprintf(`{%s"choices":[],"usage":{"prompt_tokens":%d,"completion_tokens":100,"prompt_tokens_details":{"cached_tokens":%d}}}`,
			tier(c.served), c.prompt, c.cached)
		t.Run(c.name, func(t *testing.T) {
			for _, isStream := range []bool{false, true} {
				synctest.Test(t, func(t *testing.T) {
					b := newBudgetCluster(t, steppedPrices, "100")
					if isStream {
						b.send(postChat, `{"stream":true,`+call, sse(`{"choices":[{"delta":{"content":"a"}}]}`, response, "[DONE]"))
					} else {
						b.send(postChat, "{"+call, response)
					}
					b.wantDollars(fmt.Sprint("a call with stream: ", isStream), c.cost)
					if got := b.logged()[0]["reserved_usd"]; got != c.reserved {
						t.Errorf("with stream: %t, reserved_usd is %v, want %s", isStream, got, c.reserved)
					}
				})
			}
		})
	}
}

func TestBatchCostsThePricesOfItsTier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBudgetCluster(t, "m: {input: 2, output: 4, service_tiers: {batch: {input: 1, output: 2}}}", "100")
		b.send("POST /v1/batches", `{"input_file_id":"foreign"}`, `{"id":"batch1","status":"validating"}`)
		b.send("GET /v1/batches/batch1", "", `{"id":"batch1","status":"completed","usage":`+usageJSON(1000, 50)+`}`)
		b.wantDollars("the batch", "0.0011")
	})
}

func TestIncompletePricesAreLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBudgetCluster(t, testPrices, "100")
		for range 2 * len(b.gateways) { // the gateways take turns
			b.send(postChat, chatWith("small", ""), `{"service_tier":"scale",`+chatUsage(1, 1)[1:])
		}
		b.wantDollars("six calls in a tier without prices", "0.000018")
		if log := b.gateways[0].log.String(); strings.Count(log, `"prices are incomplete" model=small service_tier=scale`) != 1 {
			t.Errorf("the log is %q, want one warning", log)
		}
	})
}
