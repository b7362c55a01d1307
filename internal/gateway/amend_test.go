package gateway_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// The gateway adds stream_options and max_tokens to LLM calls, and retries without a field that the
// upstream rejects. A call without a maximum has no cost bound, so it is serialized: each caller
// runs one at a time.

// Only an error that names a field changes later calls, and only those to that model.
func TestRejectedFieldsAreLearnedPerModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var complaint string
		p := &fakeProvider{respond: func(body string) (int, string) {
			switch {
			case strings.Contains(body, "stream_options"):
				return http.StatusBadRequest, complaint
			case strings.Contains(body, "max_tokens"):
				return http.StatusBadRequest, "use max_completion_tokens"
			}
			return http.StatusOK, chatUsage(1, 1)
		}}
		r := newStrictCluster(t, p, millionTokens, "").gateways[0]
		for i, c := range []struct {
			complaint      string
			attempts, logs int // after a first call
		}{
			{"", 3, 0},
			{`{"message":"cannot fetch https://images.example/stream_options.png"}`, 3, 0},
			{`{"message":"invalid","input":{"stream_options":{"include_usage":true}}}`, 3, 0},
			{`{"loc":["body","stream_options"]}`, 1, 2},
			{"include_usage is unknown", 1, 4},
		} {
			complaint = c.complaint
			for _, want := range []int{3, c.attempts} {
				res, _ := r.do("POST", "/v1/chat/completions", fmt.Sprintf(`{"model":"m%d","stream":true}`, i), "X-User", "ann")
				if got, _ := p.take(); res.StatusCode != http.StatusOK || len(got) != want {
					t.Errorf("%q: %d after %q, want %d attempts", complaint, res.StatusCode, got, want)
				}
			}
			if got := strings.Count(r.log.String(), "upstream rejects a field"); got != c.logs {
				t.Errorf("%q: %d log lines, want %d", complaint, got, c.logs)
			}
		}
	})
}

// The retries stop when the budget is spent. Other limits count each call once.
func TestRetriesWithoutMaxTokensAreSerialized(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakeProvider{respond: func(body string) (int, string) {
			time.Sleep(100 * time.Millisecond)
			if strings.Contains(body, "max_") {
				return http.StatusBadRequest, "max_tokens or max_completion_tokens exceeds the context"
			}
			return http.StatusOK, chatUsage(0, 300_000) // $0.60
		}}
		r := newFixture(t, pricesSection(t, testPrices)+`
limits:
  calls: {limit: quota 7 per day}
  budget: {unit: usd, limit: quota 1.50 per day}
  busy: {unit: concurrency, limit: 6}
routes: {r: {kind: openai, upstreams: ["http://up"], limits: [calls, budget, busy], llm: {reserve: strict}}}`, hosts{"up": p})
		res, _ := r.do("POST", "/v1/chat/completions", chatWith("small", ""))
		if h := res.Header; res.StatusCode != http.StatusOK || h.Get("X-Noria-Added-Max-Tokens") != "" ||
			h.Get("X-Ratelimit-Remaining-Requests") != "6" {
			t.Errorf("the first call gets %d with %v", res.StatusCode, h)
		}
		if got := (&scriptedCluster{gateways: []*fixture{r}}).sendConcurrently(6, postChat, chatWith("small", "")); got[200] != 2 ||
			got[429] != 4 {
			t.Errorf("with $0.90 left the statuses are %v, want 2 successes and 4 rejections", got)
		}
		r.wantSettled()
		if strings.Contains(r.log.String(), "upstream rejects") {
			t.Errorf("the gateway learned from it: %s", r.log)
		}
	})
}
