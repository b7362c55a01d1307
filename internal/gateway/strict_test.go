package gateway_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A fakeProvider is an upstream that records request bodies.
type fakeProvider struct {
	latency time.Duration
	respond func(body string) (status int, text string)

	mu                  sync.Mutex
	bodies              []string // guarded by mu
	running, maxRunning int      // guarded by mu
}

func (p *fakeProvider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	p.mu.Lock()
	p.bodies, p.running = append(p.bodies, string(body)), p.running+1
	p.maxRunning = max(p.maxRunning, p.running)
	p.mu.Unlock()
	time.Sleep(p.latency)
	p.mu.Lock()
	p.running--
	p.mu.Unlock()
	status, text := p.respond(string(body))
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = io.WriteString(w, text)
}

// take returns and resets the bodies and peak concurrency.
func (p *fakeProvider) take() (bodies []string, concurrent int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	bodies, concurrent, p.bodies, p.maxRunning = p.bodies, p.maxRunning, nil, 0
	return bodies, concurrent
}

func fixedProvider(takes time.Duration, text string) *fakeProvider {
	return &fakeProvider{latency: takes, respond: func(string) (int, string) { return http.StatusOK, text }}
}

// newStrictCluster returns three gateways in front of p that reserve worst-case costs (reserve:
// strict) from the limit "budget".
func newStrictCluster(t *testing.T, p http.Handler, limit, more string) *scriptedCluster {
	t.Helper()
	return newReservingCluster(t, p, testPrices, limit, "llm: {reserve: strict}, "+more)
}

// newReservingCluster is like newStrictCluster, with any prices and route fields.
func newReservingCluster(t *testing.T, p http.Handler, prices, limit, more string) *scriptedCluster {
	t.Helper()
	s, c := &scriptedCluster{t: t}, startCluster(t, "a", "b", "c")
	text := fmt.Sprintf(`%s
identities: {header: {id: X-User}}
trusted_proxies: [192.0.2.0/24]
limits:
  budget: {key: identity.id, %s}
routes:
  all: {kind: openai, upstreams: ["http://up"], limits: [budget], %s}
`, pricesSection(t, prices), limit, more)
	for _, name := range []string{"a", "b", "c"} {
		s.gateways = append(s.gateways,
			newFixtureAt(t, c.Node(name), text, hosts{"up": p}, func(c *gateway.Config) { c.AccessLog = &s.lines }))
	}
	return s
}

// sendConcurrently spreads n calls by ann over all gateways and counts the statuses. # in body
// becomes the call number.
func (s *scriptedCluster) sendConcurrently(n int, request, body string) map[int]int {
	var (
		calls    sync.WaitGroup
		mu       sync.Mutex
		statuses = map[int]int{}
	)
	for i := range n {
		calls.Go(func() {
			_, path, _ := strings.Cut(request, " ")
			res, _ := s.gateways[i%len(s.gateways)].do("POST", path, strings.ReplaceAll(body, "#", fmt.Sprint(i)), "X-User", "ann")
			mu.Lock()
			defer mu.Unlock()
			statuses[res.StatusCode]++
		})
	}
	calls.Wait()
	return statuses
}

const millionTokens = "unit: llm_tokens, limit: quota 1000000 per day"

func TestStrictWritesTheMaximumThatItReserves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fixedProvider(0, chatUsage(1, 1))
		r := newStrictCluster(t, p, millionTokens, "").gateways[0]
		for _, c := range []struct{ path, sent, want string }{
			{"/v1/chat/completions", `{}`, `{"max_tokens":1024}`},
			{"/v1/chat/completions", `{"max_completion_tokens":99999}`, ""},
			{"/v1/chat/completions", `{"model":"large"}`, ""}, // the price file has its maximum
			{"/v1/chat/completions", `{"n":2, "max_tokens": null}`, `{"n":2, "max_tokens": 1024}`},
			{"/v1/chat/completions", `{"n_predict":-1,"max_tokens":null}`, `{"n_predict":1024,"max_tokens":null}`},
			{
				"/v1/chat/completions", "\ufeff" + `{"stream":true}`,
				`{"max_tokens":1024,"stream_options":{"include_usage":true},"stream":true}`,
			},
			{
				"/v1/chat/completions", `{"stream":true,"stream_options":null,"max_tokens":null}`,
				`{"stream":true,"stream_options":{"include_usage":true},"max_tokens":1024}`,
			},
			{"/v1/responses", `{"input":"a"}`, `{"max_output_tokens":1024,"input":"a"}`},
			{"/v1/messages", `{"thinking":{"budget_tokens":2000}}`, `{"max_tokens":3024,"thinking":{"budget_tokens":2000}}`},
			{"/v1/models/g:generateContent", `{"contents":[]}`, `{"generationConfig":{"maxOutputTokens":1024},"contents":[]}`},
			{"/v1/models/g:generateContent", `{"generation_config":{}}`, `{"generation_config":{"maxOutputTokens":1024}}`},
			{"/model/m/converse", `{"inferenceConfig":null}`, `{"inferenceConfig":{"maxTokens":1024}}`},
			{"/model/meta.llama3/invoke", `{"prompt":"a"}`, `{"max_gen_len":1024,"prompt":"a"}`},
			{"/api/chat", `{"options":{"num_predict":-1,"seed":1}}`, `{"options":{"num_predict":1024,"seed":1}}`},
			{"/v1/embeddings", `{"input":"a"}`, ""},
			{"/oracle/ponder", `{"riddle":"why"}`, ""},
		} {
			r.do("POST", c.path, c.sent, "X-User", "ann")
			if c.want == "" {
				c.want = c.sent
			}
			if got, _ := p.take(); len(got) != 1 || got[0] != c.want || !json.Valid([]byte(got[0])) {
				t.Errorf("%s %s: the upstream got %q, want %s", c.path, c.sent, got, c.want)
			}
		}
		r.do("POST", "/model/m/converse", `{}`, "X-User", "ann", "Authorization", "AWS4-HMAC-SHA256 Credential=a")
		if got, _ := p.take(); len(got) != 1 || got[0] != `{}` {
			t.Errorf("a signed body arrived as %q", got)
		}
	})
}

func TestStrictLearnsTheNameOfTheMaximum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakeProvider{respond: func(body string) (int, string) {
			switch {
			case strings.Contains(body, "wrong"):
				return http.StatusBadRequest, `{"error":{"message":"no such role"}}`
			case strings.Contains(body, "max_tokens"):
				return http.StatusBadRequest, `{"error":{"message":"expected max_completion_tokens"}}`
			}
			return http.StatusOK, chatUsage(1, 1)
		}}
		r := newStrictCluster(t, p, millionTokens, "").gateways[0]
		if _, got := r.do("POST", "/v1/chat/completions", `{"a":"wrong","stream":true}`, "X-User",
			"ann"); !strings.Contains(got, "no such role") {
			t.Errorf("another error arrived as %s", got)
		}
		for range 2 {
			r.do("POST", "/v1/chat/completions", `{}`, "X-User", "ann")
		}
		got, _ := p.take()
		want := []string{
			`{"max_tokens":1024,"stream_options":{"include_usage":true},"a":"wrong","stream":true}`,
			`{"stream_options":{"include_usage":true},"a":"wrong","stream":true}`, `{"a":"wrong","stream":true}`,
			`{"max_tokens":1024}`, `{"max_completion_tokens":1024}`, `{"max_completion_tokens":1024}`,
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("bodies (-want +got):\n%s", diff)
		}
	})
}

func TestStrictReservesWorstCaseCost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBudgetCluster(t, testPrices+"cacher: {input: 1, output: 0, cache_write: 2, cache_write_long: 4}", "100")
		for i, c := range []struct{ body, want string }{
			{chatWith("large", `,"n":2`), "8.0005"},
			{chatWith("small", `,"n":2`), "0.004101"},
			{chatWith("small", `,"fallbacks":["large"]`), "0.5125"},
			{chatWith("cacher", ""), "0.00001"},
			{chatWith("cacher", `,"cache_control":{"ttl":"1h"}`), "0.00002"},
		} {
			b.send(postChat, c.body, chatUsage(1, 1))
			time.Sleep(time.Second) // wait for the log
			if got := b.logged()[i]["reserved_usd"]; got != c.want {
				t.Errorf("%s reserved %v, want %s", c.body, got, c.want)
			}
		}
	})
}

func TestConcurrentStrictCallsStayWithinBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStrictCluster(t, fixedProvider(time.Second, chatUsage(5, 8000)), "unit: usd, limit: quota 20 per day", "")
		if got := s.sendConcurrently(30, postChat, chatWith("large", "")); got[200] != 4 || got[429] != 26 {
			t.Errorf("statuses %v, want 4 calls of $4.0005 admitted", got)
		}
		budgetCluster{s, "quota 20 per day"}.wantDollars("them", "16.002")
	})
}

func TestCallsWaitForReservationsOfOthers(t *testing.T) {
	testtier.Slow(t)
	const budget = "unit: usd, limit: quota 10 per day" // fits two concurrent calls
	for name, c := range map[string]struct {
		takes    time.Duration
		more     string
		admitted int
		longest  time.Duration
	}{
		"short calls":  {200 * time.Millisecond, "", 9, 5 * time.Second},
		"long calls":   {time.Minute, "", 2, 5100 * time.Millisecond},
		"a short wait": {time.Minute, "queue: {wait: 1s}", 2, 1100 * time.Millisecond},
		"a full queue": {2 * time.Second, "queue: {requests: 1}", 5, 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newStrictCluster(t, fixedProvider(c.takes, chatUsage(5, 10)), budget, c.more)
				if got := s.sendConcurrently(9, postChat, chatWith("large", "")); got[200] != c.admitted || got[429] != 9-c.admitted {
					t.Errorf("statuses %v, want %d of 9 admitted", got, c.admitted)
				}
				time.Sleep(time.Second) // wait for the log
				for _, line := range s.logged() {
					if waited, _ := line["queued_ms"].(float64); waited > float64(c.longest.Milliseconds()) {
						t.Errorf("a call waited %v ms", waited)
					}
				}
				for _, r := range s.gateways {
					r.wantSettled()
				}
			})
		})
	}
}

func TestStoredPromptsReservePreviousUsage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fixedProvider(100*time.Millisecond, `{"id":"resp_1","status":"completed","usage":{"input_tokens":9900,"output_tokens":100}}`)
		s := newStrictCluster(t, p, "unit: usd, limit: quota 100 per day", "")
		run := func(n int, more string, wantConcurrent int, wantLast string) {
			t.Helper()
			got := s.sendConcurrently(n, "POST /v1/responses", `{"model":"small","max_output_tokens":100`+more+`}`)
			time.Sleep(time.Second) // wait for the log
			lines := s.logged()
			if _, concurrent := p.take(); got[200] != n || concurrent != wantConcurrent ||
				wantLast != "" && lines[len(lines)-1]["reserved_usd"] != wantLast {
				t.Errorf("%s: statuses %v, %d concurrent, the last reserved %v; want %d concurrent, and %s",
					more, got, concurrent, lines[len(lines)-1]["reserved_usd"], wantConcurrent, wantLast)
			}
		}
		run(1, "", 1, "0.0002")
		run(6, `,"previous_response_id":"resp_1"`, 6, "0.0102")
		run(4, `,"previous_response_id":"unseen_#"`, 4, "1.048776")
		file := `,"input":[{"type":"input_file","file_id":"f"}]`
		run(1, file, 1, "1.048776")
		run(6, file, 6, "0.0101")
		run(6, `,"input":[{"type":"input_image","file_id":"i#"}]`, 6, "0.001204")
		run(1, `,"conversation":"c"`, 1, "1.048776")
		run(1, `,"conversation":"c"`, 1, "0.0102")
	})
}

func TestUnboundedOutputIsSerialized(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fixedProvider(100*time.Millisecond, chatUsage(1, 1))
		s := newStrictCluster(t, p, millionTokens, "")
		for model, want := range map[string]int{"unheard-of": 1, "amazon.titan-embed-text-v2": 3} {
			got := s.sendConcurrently(3, "POST /model/"+model+"/invoke", `{"inputText":"a"}`)
			if _, concurrent := p.take(); got[200] != 3 || concurrent != want {
				t.Errorf("%s: statuses %v, %d concurrent; want %d", model, got, concurrent, want)
			}
		}
	})
}

func TestConcurrentStoredPromptsStayWithinLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStrictCluster(t, fixedProvider(time.Second, `{"usage":{"input_tokens":29900,"output_tokens":100}}`),
			"unit: llm_tokens, limit: quota 100000", "")
		if got := s.sendConcurrently(30, "POST /v1/responses",
			`{"input":"go on","previous_response_id":"r","max_output_tokens":100}`); got[200] != 3 {
			t.Errorf("statuses %v, want 3 calls of 30,000 tokens admitted", got)
		}
	})
}

func TestBudgetRejectionsShowDollars(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStrictCluster(t, fixedProvider(20*time.Second, chatUsage(5, 5999)), "unit: usd, limit: quota 10 per day", "")
		wantRejected := func(more, want string, headers ...string) {
			t.Helper()
			res, got := s.gateways[1].do("POST", "/v1/chat/completions", chatWith("large", more), "X-User", "ann")
			if res.StatusCode != http.StatusTooManyRequests || !strings.Contains(got, want) {
				t.Errorf("status %d, %s; want 429 with %s", res.StatusCode, got, want)
			}
			for i := 0; i < len(headers); i += 2 {
				if got := res.Header.Get(headers[i]); !strings.HasPrefix(got, headers[i+1]) {
					t.Errorf("%s is %q, want %q", headers[i], got, headers[i+1])
				}
			}
		}
		wantRejected(`,"max_tokens":30000`,
			`Budget \"budget\" (quota 10.00 per day) can never admit this request: estimated cost $15.0005, maximum $10.00. `+
				"The request would fit with a max_tokens of 19999", "X-Should-Retry", "false")
		s.sendConcurrently(1, postChat, chatWith("large", ""))
		var running sync.WaitGroup
		running.Go(func() { s.sendConcurrently(1, postChat, chatWith("large", "")) })
		time.Sleep(time.Second)
		wantRejected("", `Budget \"budget\" (quota 10.00 per day) exceeded: estimated cost $4.0005, remaining $2.9995 ($3.00 spent, $4.0005 reserved `+
			"by in-flight requests). It resets on 2000-01-02 at 00:00 UTC. The request would fit with a max_tokens of 5998. Retry in 1s",
			"Retry-After-Ms", "1000", "X-Ratelimit-Limit-Usd", "10.00", "X-Ratelimit-Remaining-Usd", "2.9995",
			"Ratelimit-Policy", `"budget";q=10000000;qu="micro-usd";w=86400`, "Ratelimit", `"budget";r=2999500;t=1`)
		running.Wait()
		time.Sleep(time.Second) // let the other gateway log first
		wantRejected("", "insufficient_quota", "X-Should-Retry", "false")
		time.Sleep(time.Second) // wait for the log
		lines := s.logged()
		if last := lines[len(lines)-1]; last["needed_usd"] != "4.0005" || last["left_usd"] != "4.00" ||
			last["needed"] != nil || last["queued_ms"] != nil {
			t.Errorf("the log has %v", last)
		}
		if got := s.gateways[0].gateway.Tokens(); len(got) != 1 || got[0].Money != 6e9 {
			t.Errorf("the counters are %+v, want $6", got)
		}
	})
}
