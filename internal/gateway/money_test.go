package gateway_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/money"
)

// testPrices are dollars per million tokens.
const testPrices = `
small: {input: 1, output: 2, cached: 0.1}
large: {input: 100, output: 500, max_output: 8000}
tiny: {input: 0.0001, output: 0.0001}
free: {input: 0, output: 0}
`

// pricesSection writes a price file and returns its policy section.
func pricesSection(t *testing.T, prices string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "prices.yaml")
	if err := os.WriteFile(path, []byte(prices), 0o600); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("prices: {file: %q}", path)
}

// A budgetCluster adds "budget", a daily per-user dollar limit that reserves worst-case costs.
type budgetCluster struct {
	*scriptedCluster
	amount string
}

func newBudgetCluster(t *testing.T, prices, dollars string) budgetCluster {
	t.Helper()
	amount := "quota " + dollars + " per day"
	return budgetCluster{newScriptedCluster(t, pricesSection(t, prices), "budget: {key: identity.id, unit: usd, limit: "+amount+"}",
		"limits: [tokens, budget], llm: {reserve: strict}"), amount}
}

// wantDollars checks ann's spend in both the budget and the access log.
func (b budgetCluster) wantDollars(after, want string) {
	b.t.Helper()
	time.Sleep(3 * time.Second) // wait for settlements
	l, err := money.ParseLimit(b.amount)
	if err != nil {
		b.t.Fatal(err)
	}
	d, err := b.gateways[0].node.Peek(b.t.Context(), "6$budget3:ann", l)
	if err != nil {
		b.t.Fatal(err)
	}
	var logged int64
	for _, line := range b.logged() {
		if text, ok := line["cost_usd"].(string); ok {
			n, err := money.Parse(strings.TrimPrefix(text, "-"))
			if err != nil {
				b.t.Fatal(err)
			}
			if text[0] == '-' {
				n = -n
			}
			logged += n
		}
	}
	if spent := money.Format(l.Burst - d.Remaining); spent != want || money.Format(logged) != want {
		b.t.Errorf("after %s the budget was charged %s and the log adds up to %s, want %s", after, spent, money.Format(logged), want)
	}
}

func (s *scriptedCluster) logged() (lines []map[string]any) {
	s.t.Helper()
	for text := range strings.Lines(s.lines.String()) {
		var line map[string]any
		if err := json.Unmarshal([]byte(text), &line); err != nil {
			s.t.Fatal(err)
		}
		lines = append(lines, line)
	}
	return lines
}

const postChat = "POST /v1/chat/completions"

// chatWith returns a call with a 5-token prompt. more holds comma-prefixed fields.
func chatWith(model, more string) string {
	return `{"model":"` + model + `","messages":[{"role":"user","content":"hi"}]` + more + `}`
}

func chatUsage(in, out int) string {
	return fmt.Sprintf(`{"choices":[],"usage":{"prompt_tokens":%d,"completion_tokens":%d}}`, in, out)
}

func TestMoneyAndTokensAreBothCharged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBudgetCluster(t, testPrices, "100")
		b.send(postChat, chatWith("small", `,"max_tokens":1000`),
			`{"usage":{"prompt_tokens":1000,"completion_tokens":500,"prompt_tokens_details":{"cached_tokens":400}}}`)
		b.wantDollars("a call with cached input", "0.00164")
		b.wantSpent("it", 1500)
		if got := b.logged()[0]["reserved_usd"]; got != "0.002005" {
			t.Errorf("reserved_usd is %v, want 0.002005", got)
		}
		b.send(postChat, chatWith("large", `,"stream":true,"max_tokens":8000`),
			sse(`{"choices":[{"delta":{"content":"a"}}]}`, chatUsage(10000, 7000), "[DONE]"))
		b.wantDollars("a stream of more than a dollar", "4.50164")
		b.send(postChat, chatWith("tiny", `,"max_tokens":1`), chatUsage(3, 3))
		b.wantDollars("a call that is rounded once", "4.501640001")
		b.send(postChat, chatWith("free", `,"max_tokens":10`), chatUsage(3, 3))
		b.send(postChat, chatWith("large", `,"max_tokens":10`), failure, `{"error":{"message":"no"}}`)
		b.wantDollars("a free model and an error", "4.501640001")
	})
}

func TestModelWithoutPriceIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBudgetCluster(t, testPrices, "100")
		for body, want := range map[string]string{
			chatWith("new", ""):                       `requires a price for model \"new\"`,
			chatWith("small", `,"fallbacks":["new"]`): `requires a price for model \"new\"`,
			`{"messages":[]}`:                         "requires a model",
		} {
			res, got := b.next([]string{chatUsage(1, 1)}).do("POST", "/v1/chat/completions", body, "X-User", "ann")
			if res.StatusCode != http.StatusBadRequest || !strings.Contains(got, want) || !strings.Contains(got, `"param":"model"`) {
				t.Errorf("%s: status %d, %s; want 400 and %s", body, res.StatusCode, got, want)
			}
		}
		for _, request := range []string{"GET /v1/models", "POST /v1/conversations", "POST /v1/responses/input_tokens"} {
			if got := b.send(request, "{}", "{}"); got != http.StatusOK {
				t.Errorf("%s, which runs no model: status %d", request, got)
			}
		}
		b.wantDollars("these", "0.00")

		b = newBudgetCluster(t, testPrices+"default: {input: 10, output: 10}", "100")
		b.send(postChat, chatWith("new", ""), chatUsage(500, 500))
		b.wantDollars("a call at the default price", "0.01")
	})
}

func TestModelsNamedOnlyInResponseAreCharged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBudgetCluster(t, testPrices, "100")
		advised := func(model string) string {
			return `{"usage":{"input_tokens":1000,"output_tokens":0,"iterations":[{"type":"message","input_tokens":1000,"output_tokens":0},` +
				`{"type":"advisor_message","model":"` + model + `","input_tokens":1000,"output_tokens":0}]}}`
		}
		b.send("POST /v1/messages", chatWith("small", `,"max_tokens":10`), advised("large"))
		b.wantDollars("an advisor with a price", "0.101")
		b.send("POST /v1/messages", chatWith("small", `,"max_tokens":10`), advised("new"))
		b.wantDollars("an advisor at the price of the main model", "0.103")
		b.send("POST /oracle/ponder", `{"riddle":"why"}`, `{"model":"new","usage":`+usageJSON(1000, 1000)+`}`)
		b.wantDollars("a call that names no model, at the highest price", "0.703")
	})
}

func TestBackgroundWorkIsChargedInMoney(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBudgetCluster(t, testPrices, "100")
		b.send("POST /v1/responses",
			`{"model":"large","input":"go","background":true,"max_output_tokens":4000}`, `{"id":"resp_1","status":"queued"}`)
		b.wantDollars("the start, by its estimate", "2.0001")
		for range 2 {
			b.send("GET /v1/responses/resp_1", "", `{"id":"resp_1","status":"completed","usage":{"input_tokens":100,"output_tokens":1000}}`)
		}
		b.wantDollars("two reads of the result", "0.51")
	})
}
