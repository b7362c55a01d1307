package gateway_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// llm.reserve selects what a call reserves: its worst-case cost (strict), its likely cost
// (estimate), or increments as it streams (slices). Serialized calls run one at a time per caller.

const (
	frontierPrices = `
big: {input: 5, cached: 0.5, output: 30, max_output: 128000}
pro: {input: 30, output: 180, max_output: 128000}
`
	twentyDollars = "quota 20 per day"
)

// newTwentyDollarBudget returns three gateways in front of p, with $20 per user and the given route fields.
func newTwentyDollarBudget(t *testing.T, p http.Handler, fields string) budgetCluster {
	t.Helper()
	return budgetCluster{newReservingCluster(t, p, frontierPrices, "unit: usd, limit: "+twentyDollars, fields), twentyDollars}
}

// lastDollars returns an amount in the last line of the access log.
func (s *scriptedCluster) lastDollars(field string) float64 {
	s.t.Helper()
	time.Sleep(time.Second) // wait for the log
	lines := s.logged()
	amount, err := money.Parse(fmt.Sprint(lines[len(lines)-1][field]))
	if err != nil {
		s.t.Fatalf("%s in %v: %v", field, lines[len(lines)-1], err)
	}
	return float64(amount) / money.One
}

// Concurrent calls at three gateways overshoot by at most 15 times the remainder, and not at all in the last 10%.
func TestEstimateBoundsConcurrentCalls(t *testing.T) {
	testtier.Slow(t)
	for name, c := range map[string]struct {
		spent, calls, output, admitted int
		body, total                    string
	}{
		"fresh budget":            {0, 50, 50, 50, chatWith("big", ""), "0.07625"},
		"worst case":              {0, 100, 128000, 83, chatWith("big", ""), "318.722075"},
		"three dollars left":      {17, 30, 128000, 12, chatWith("big", ""), "63.0803"},
		"last dollar":             {19, 100, 128000, 0, chatWith("big", ""), "19.00"},
		"last dollar, max_tokens": {19, 100, 10000, 3, chatWith("big", `,"max_tokens":10000`), "19.900075"},
		"maximum above budget":    {0, 20, 50, 13, chatWith("pro", ""), "0.11895"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newTwentyDollarBudget(t, &fakeProvider{latency: time.Second, respond: func(body string) (int, string) {
					if strings.Contains(body, "earlier") {
						return http.StatusOK, chatUsage(c.spent*200_000, 0)
					}
					return http.StatusOK, chatUsage(5, c.output)
				}}, "llm: {reserve: estimate}, queue: {wait: 100ms}")
				if c.spent > 0 {
					b.sendConcurrently(1, postChat, chatWith("big", `,"user":"earlier"`))
				}
				if got := b.sendConcurrently(c.calls, postChat, c.body); got[200] != c.admitted || got[429] != c.calls-c.admitted {
					t.Errorf("statuses %v, expected %d admitted", got, c.admitted)
				}
				time.Sleep(time.Second) // wait for the counters
				var total int64
				for _, r := range b.gateways {
					for _, row := range r.gateway.Tokens() {
						total += int64(row.Money)
					}
				}
				if money.Format(total) != c.total {
					t.Errorf("spent $%s, expected $%s", money.Format(total), c.total)
				}
			})
		})
	}
}

func TestEstimateFollowsCallsAtOtherGateways(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newTwentyDollarBudget(t, fixedProvider(0, chatUsage(5, 50_000)), "llm: {reserve: estimate}")
		for i, c := range []struct {
			more     string
			expected float64
		}{{"", 0.24}, {"", 1.5}, {`,"max_tokens":1000`, 0.03}, {`,"n":2`, 3}} {
			b.gateways[i%3].do("POST", "/v1/chat/completions", chatWith("big", c.more), "X-User", "ann")
			if got := b.lastDollars("reserved_usd"); got < 0.99*c.expected || got > 1.01*c.expected {
				t.Errorf("call %d reserved $%v, expected $%v", i, got, c.expected)
			}
		}
	})
}

// Without max_output, a budget assumes a long response instead of cutting it or serializing the calls.
func TestEstimateAddsNoMaximum(t *testing.T) {
	for _, c := range []struct {
		fields         string
		first, learned float64 // dollars reserved before and after a response of 50,000 tokens
	}{{"", 0.1024, 1.6384}, {", default_max_tokens: 20000", 2, 2}} {
		synctest.Test(t, func(t *testing.T) {
			p := fixedProvider(time.Second, chatUsage(5, 50_000))
			b := budgetCluster{newReservingCluster(t, p, "m: {input: 0, output: 100}", "unit: usd, limit: quota 100", "llm: {reserve: estimate"+c.fields+"}"), "quota 100"}
			for _, expected := range []float64{c.first, c.learned} {
				got := b.sendConcurrently(3, postChat, chatWith("m", ""))
				if bodies, concurrent := p.take(); got[200] != 3 || concurrent != 3 || bodies[0] != chatWith("m", "") {
					t.Errorf("%q: statuses %v, %d concurrent, bodies %q", c.fields, got, concurrent, bodies)
				}
				if reserved := b.lastDollars("reserved_usd"); reserved != expected {
					t.Errorf("%q: reserved $%v, expected $%v", c.fields, reserved, expected)
				}
			}
		})
	}
}

// A budget does not make the token limits on its route reserve the model's maximum.
func TestEstimateKeepsTokenReservations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, pricesSection(t, frontierPrices)+`
limits:
  budget: {unit: usd, limit: quota 20}
  tokens: {unit: llm_tokens, limit: quota 3000}
routes:
  all: {kind: openai, upstreams: ["http://up"], limits: [budget, tokens], llm: {reserve: estimate, reserve_at_most: 2000}}
`, hosts{"up": fixedProvider(0, chatUsage(5, 5))})
		for _, c := range [][2]string{{"", "1971"}, {`,"max_tokens":128000`, "985"}} {
			res, _ := r.do("POST", "/v1/chat/completions", chatWith("big", c[0]))
			if h := res.Header; h.Get("X-Ratelimit-Remaining-Tokens") != c[1] ||
				!strings.HasPrefix(h.Get("X-Ratelimit-Remaining-Usd"), "19.759") {
				t.Errorf("%q: headers %v, expected %s tokens and $19.759 remaining", c[0], h, c[1])
			}
		}
	})
}

func TestDocumentsAreSerializedOnlyIfBoundDoesNotFit(t *testing.T) {
	testtier.Slow(t)
	for _, c := range []struct {
		reserve, part string
		concurrent    int // $20 has room for three bounds of $5.24, and one more call is serialized
	}{
		{"strict", `{"type":"file","file":{"file_id":"f#"}}`, 4},
		{"strict", `{"type":"file","file":{"file_data":"data:application/pdf;base64,JVBERi0#"}}`, 4},
		{"slices", `{"inlineData":{"mimeType":"application/pdf","data":"JVBERi0#"}}`, 4},
		{"strict", `{"document":{"format":"docx","source":{"bytes":"UEsDBBQ#"}}}`, 4},
		{"strict", `{"type":"image","source":{"data":"iVBORw0#"}}`, 8},
		{"estimate", `{"type":"file","file":{"file_id":"f#"}}`, 8},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := fixedProvider(time.Second, chatUsage(2000, 10))
			b := newTwentyDollarBudget(t, p, "llm: {reserve: "+c.reserve+"}")
			got := b.sendConcurrently(8, postChat, `{"model":"big","max_tokens":10,"messages":[{"content":[`+c.part+`]}]}`)
			if _, concurrent := p.take(); got[200] != 8 || concurrent != c.concurrent {
				t.Errorf("%+v: statuses %v, %d concurrent", c, got, concurrent)
			}
			b.wantDollars("the calls", "0.0824")
		})
	}
}

func TestUnknownPathFitsInBurst(t *testing.T) {
	for _, reserve := range []string{"estimate", "strict"} {
		synctest.Test(t, func(t *testing.T) {
			s := newReservingCluster(t, fixedProvider(0, chatUsage(3000, 0)), testPrices,
				"unit: llm_tokens, limit: quota 10000 per day", "llm: {reserve: "+reserve+"}")
			for i, expected := range []int{200, 200, 429} {
				if got := s.sendConcurrently(1, "POST /v1/index", `{"text":"`+strings.Repeat("the fox ", 10_000)+`"}`); got[expected] != 1 {
					t.Errorf("%s, call %d: statuses %v, expected %d", reserve, i, got, expected)
				}
			}
		})
	}
}

// A reasoningUpstream thinks for a second, then streams for two. A call costs $0.0145 for its
// prompt ($0.05 uncached) and $0.06 for reasoning.
type reasoningUpstream struct{ completed atomic.Int64 }

func (p *reasoningUpstream) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	w.Header().Set("Content-Type", "text/event-stream")
	time.Sleep(time.Second)
	for range 10 {
		_, _ = io.WriteString(w, sse(`{"choices":[{"index":0,"delta":{"content":"word"}}]}`))
		_ = http.NewResponseController(w).Flush()
		time.Sleep(200 * time.Millisecond)
		if r.Context().Err() != nil {
			return
		}
	}
	p.completed.Add(1)
	_, _ = io.WriteString(w, sse(`{"choices":[],"usage":{"prompt_tokens":10000,"completion_tokens":2010,`+
		`"prompt_tokens_details":{"cached_tokens":7900},"completion_tokens_details":{"reasoning_tokens":2000}}}`, "[DONE]"))
}

// streamFor reads a stream for at most d, then waits for the upstream to finish.
func (r *fixture) streamFor(user string, d time.Duration) {
	ctx, cancel := context.WithTimeout(r.t.Context(), d)
	defer cancel()
	body := `{"model":"big","stream":true,"messages":[{"content":"` + strings.Repeat("the fox ", 5000) + `"}]}`
	if res, err := r.client.Do(r.request("POST", "/v1/chat/completions", body, "X-User", user).WithContext(ctx)); err == nil {
		_, _ = io.Copy(io.Discard, res.Body)
		_ = res.Body.Close()
	}
	time.Sleep(3 * time.Second)
}

func TestAbandonedStreams(t *testing.T) {
	testtier.Slow(t)
	const thinking, writing = 500 * time.Millisecond, 1500 * time.Millisecond
	for name, c := range map[string]struct {
		fields, earlier string // earlier has completed a call at another gateway
		leaves          time.Duration
		drained         int64
		cost            float64
	}{
		"strict":                  {"llm: {reserve: strict}", "", writing, 1, 0.07475},
		"strict, before headers":  {"llm: {reserve: strict}", "", thinking, 1, 0.07475},
		"strict, timeout":         {"llm: {reserve: strict}, timeout: 1100ms", "", thinking, 0, 0.05},
		"strict, abort":           {"llm: {reserve: strict, on_disconnect: abort}", "ann", writing, 0, 0.0745},
		"slices":                  {"llm: {reserve: slices}", "ann", writing, 0, 0.0745},
		"slices, while reasoning": {"llm: {reserve: slices}", "ann", thinking, 0, 0.0445},
		"slices, other caller":    {"llm: {reserve: slices}", "bob", writing, 0, 0.11},
		"slices, drain":           {"llm: {reserve: slices, on_disconnect: drain}", "", writing, 1, 0.07475},
		"estimate":                {"llm: {reserve: estimate}", "ann", writing, 0, 0.0745},
		"estimate, first call":    {"llm: {reserve: estimate}", "bob", writing, 1, 0.07475},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := &reasoningUpstream{}
				b := newTwentyDollarBudget(t, p, c.fields)
				if c.earlier != "" {
					b.gateways[0].streamFor(c.earlier, time.Minute)
					p.completed.Store(0)
				}
				b.gateways[1].streamFor("ann", c.leaves)
				got := b.lastDollars("cost_usd")
				if p.completed.Load() != c.drained || got < 0.99*c.cost || got > 1.01*c.cost || c.drained > 0 && got != c.cost {
					t.Errorf("%d streams drained, cost $%v; expected %d and $%v", p.completed.Load(), got, c.drained, c.cost)
				}
				if c.earlier == "ann" {
					got += 0.07475
				}
				if c.earlier != "bob" {
					b.wantDollars("the stream", money.Format(int64(got*money.One+0.5)))
				}
				b.gateways[1].wantSettled()
			})
		})
	}
}
