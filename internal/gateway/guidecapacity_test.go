package gateway_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A quota is one of a provider's documented limits.
type quota struct {
	size       float64
	period     time.Duration // 0 for concurrency
	isWindow   bool          // resets each period, instead of refilling continuously
	start, end float64       // what a call is charged on arrival, and the correction at its end

	level float64
	at    time.Time
}

func (q *quota) advance(now time.Time) {
	switch {
	case q.period == 0:
	case !q.isWindow:
		q.level = max(0, q.level-q.size*float64(now.Sub(q.at))/float64(q.period))
	case now.Truncate(q.period).After(q.at):
		q.level = 0
	}
	q.at = now
}

// A countingProvider is a mock that returns 429 when a call exceeds a quota. It sends no rate limit
// headers, so the policy must be right without learning.
type countingProvider struct {
	quotas []quota
	usage  string // the response

	mu               sync.Mutex
	served, rejected int
}

func (p *countingProvider) admit() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range p.quotas {
		q := &p.quotas[i]
		q.advance(time.Now())
		if q.level+q.start > q.size {
			p.rejected++
			return false
		}
	}
	for i := range p.quotas {
		p.quotas[i].level += p.quotas[i].start
	}
	return true
}

func (p *countingProvider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	if !p.admit() {
		w.WriteHeader(http.StatusTooManyRequests)
		return
	}
	time.Sleep(time.Second)
	p.mu.Lock()
	for i := range p.quotas {
		p.quotas[i].advance(time.Now())
		p.quotas[i].level += p.quotas[i].end
	}
	p.served++
	p.mu.Unlock()
	w.Header().Set("Content-Type", "application/json")
	fmt.Fprint(w, p.usage)
}

// Under overload, each guide's policy causes no 429 at its provider, and uses at least 75% of the
// capacity. That is measured after the first minute, which includes the burst.
func TestGuidePoliciesFitProviderLimits(t *testing.T) {
	testtier.Slow(t)
	const (
		guide, minute                     = "provider-limit.md", time.Minute
		prompt, cached, output, maxOutput = 4000, 2000, 500, 2000
	)
	text := strings.Repeat("the ", prompt) // a token per word, and per four characters
	chat := func(model string) string {
		return fmt.Sprintf(`{"model":%q,"max_tokens":%d,"messages":[{"role":"user","content":%q}]}`, model, maxOutput, text)
	}
	chatUsage := fmt.Sprintf(`{"usage":{"prompt_tokens":%d,"completion_tokens":%d,"prompt_tokens_details":{"cached_tokens":%d}}}`,
		prompt, output, cached)
	type account struct {
		host      string // its prefix
		perMinute int    // the calls that its quotas allow
		quotas    []quota
	}
	for _, tt := range []struct {
		page, heading, path, body, usage string
		accounts                         []account
	}{
		{guide, "OpenAI", "/v1/chat/completions", chat("gpt-4o"), chatUsage, []account{{"api", 200000 / prompt, []quota{
			{size: 120, period: minute, start: 1},
			{size: 200000, period: minute, start: max(prompt, maxOutput)},
		}}}},
		{guide, "Azure OpenAI with spillover", "/openai/v1/chat/completions", chat("gpt-4o"), chatUsage, []account{
			{"my-reserved", 150000 / (prompt - cached + 4*output), []quota{
				{size: 150000, period: minute, start: prompt - cached + 4*maxOutput, end: 4 * (output - maxOutput)},
			}},
			{"my-paygo", 150000 / (prompt + maxOutput), []quota{
				{size: 15, period: time.Second, isWindow: true, start: 1},
				{size: 150000, period: minute, isWindow: true, start: prompt + maxOutput},
			}},
		}},
		{
			guide, "Anthropic", "/v1/messages", chat("claude-sonnet-4-5"),
			fmt.Sprintf(`{"type":"message","usage":{"input_tokens":%d,"cache_read_input_tokens":%d,"output_tokens":%d}}`,
				prompt-cached, cached, output),
			[]account{{"api", 90000 / output, []quota{
				{size: 1000, period: minute, start: 1},
				{size: 450000, period: minute, start: prompt - cached},
				{size: 90000, period: minute, end: output},
			}}},
		},
		{
			guide, "Gemini", "/v1beta/models/gemini-2.5-flash:generateContent",
			fmt.Sprintf(`{"contents":[{"parts":[{"text":%q}]}],"generationConfig":{"maxOutputTokens":%d}}`, text, maxOutput),
			fmt.Sprintf(`{"usageMetadata":{"promptTokenCount":%d,"candidatesTokenCount":%d}}`, prompt, output),
			[]account{{"generativelanguage", 1000000 / prompt, []quota{
				{size: 1000, period: minute, isWindow: true, start: 1},
				{size: 1000000, period: minute, isWindow: true, start: prompt},
			}}},
		},
		{"self-hosted-model.md", "Write the policy", "/v1/chat/completions", chat("demo"), chatUsage, []account{
			{"model", 120, []quota{{size: 2, start: 1, end: -1}}},
		}},
	} {
		t.Run(tt.heading, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				providers := make([]countingProvider, len(tt.accounts))
				for i, a := range tt.accounts {
					providers[i].quotas, providers[i].usage = a.quotas, tt.usage
				}
				f := startPagePolicy(t, tt.page, tt.heading, func(w http.ResponseWriter, r *http.Request) {
					for i, a := range tt.accounts {
						if strings.HasPrefix(r.Host, a.host) {
							providers[i].ServeHTTP(w, r)
						}
					}
				})
				var clients sync.WaitGroup
				end := time.Now().Add(3 * minute)
				for range 8 {
					clients.Go(func() {
						for time.Now().Before(end) {
							if res, body := f.do("POST", tt.path, tt.body, "X-User", "ann", "X-Team", "sales"); res.StatusCode != http.StatusOK {
								t.Errorf("got %d: %s", res.StatusCode, body)
								return
							}
						}
					})
				}
				time.Sleep(minute)
				for i := range providers {
					providers[i].takeCounts()
				}
				time.Sleep(2 * minute)
				for i, a := range tt.accounts {
					served, rejected := providers[i].takeCounts()
					t.Logf("%s served %d of %d possible calls, and rejected %d", a.host, served, 2*a.perMinute, rejected)
					if rejected > 0 || served < 2*a.perMinute*3/4 {
						t.Error("expected at least 75% and no rejection")
					}
				}
				clients.Wait()
			})
		})
	}
}

// takeCounts returns the calls served since its last call, and all rejections.
func (p *countingProvider) takeCounts() (served, rejected int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	served, p.served = p.served, 0
	return served, p.rejected
}
