package gateway_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A scheduler queues calls fairly until its shared limits have room; a call's turn is its
// admission. It can learn a lower limit from the upstream's rate limit headers. An account is the
// provider account behind the upstream credential.

// A scheduledCluster is three gateways that share two slots and a token rate. Each user has a
// budget of $0.01.
type scheduledCluster struct {
	*sliceCluster
	running     atomic.Int64
	rejects     atomic.Int64 // the number of further calls that get 429
	pause       string       // their Retry-After
	reason      string       // their body
	isExhausted bool         // their headers say so
	invalid     string       // calls that contain it get 400
}

const ownCredential = "headers: {Authorization: Bearer shared}"

func newScheduledCluster(t *testing.T, counts, route string, more ...func(*gateway.Config)) *scheduledCluster {
	t.Helper()
	f := &scheduledCluster{
		sliceCluster: &sliceCluster{t: t, cluster: startCluster(t, "a", "b", "c"), gateways: map[string]*fixture{}},
		pause:        "3", reason: "slow down",
	}
	if !strings.Contains(route, "llm:") {
		route += ", llm: {reserve: strict}"
	}
	text := fmt.Sprintf(`%s
trusted_proxies: [192.0.2.0/24]
identities: {header: {id: X-User}, anonymous: deny}
limits:
  budget: {key: identity.id, unit: usd, limit: quota 0.01}
  calls: {key: identity.id, limit: quota 100}
  slots: {unit: concurrency, limit: 2}
  tokens: {unit: llm_tokens, limit: 1/h burst 100000, counts: %s}
schedulers:
  gpu: {limits: [slots, tokens], tenant: identity.id}
routes:
  all: {kind: openai, upstreams: ["http://up"], limits: [budget, calls], scheduler: gpu, timeout: 1s, %s}
`, pricesSection(t, "m: {input: 1, output: 10}"), counts, route)
	for _, name := range f.cluster.Names() {
		f.gateways[name] = newFixtureAt(t, f.cluster.Node(name), text, hosts{"up": f},
			append(more, func(c *gateway.Config) { c.AccessLog = &f.log })...)
	}
	return f
}

func (f *scheduledCluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	r.Body = io.NopCloser(bytes.NewReader(body))
	if f.invalid != "" && bytes.Contains(body, []byte(f.invalid)) {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	if f.rejects.Add(-1) >= 0 {
		w.Header().Set("Retry-After", f.pause)
		if f.isExhausted {
			w.Header().Set("X-Ratelimit-Remaining-Requests", "0")
		}
		http.Error(w, f.reason, http.StatusTooManyRequests)
		return
	}
	if n := f.running.Add(1); n > 2 {
		f.t.Errorf("%d concurrent calls, expected at most 2", n)
	}
	defer f.running.Add(-1)
	f.sliceCluster.ServeHTTP(w, r)
}

// streamCall takes a second, and costs streamCost. A budget pays for eight if each reserves its maximum.
const (
	streamCall = `{"model":"m","stream":true,"max_tokens":200,"tokens":100,"chars":4,"messages":[{"role":"user","content":"Hi"}]}`
	streamCost = promptTokens*inputPrice + 100*outputPrice
)

// stream sends streamCall to the i-th gateway.
func (f *scheduledCluster) stream(i int, user string) (res *http.Response, body string, took time.Duration) {
	began := time.Now()
	res, body = f.gateways[f.cluster.Names()[i%3]].do("POST", "/v1/chat/completions", streamCall, "X-User", user)
	return res, body, time.Since(began)
}

// expectTaken compares what is spent or reserved of ann's own limits, and of the scheduler's tokens.
func (f *scheduledCluster) expectTaken(calls, cost, tokens int64) {
	f.t.Helper()
	for key, c := range map[string]struct {
		limit string
		taken int64
	}{"5:calls3:ann": {"quota 100", calls}, "6$budget3:ann": {"quota 10000000", cost}, "6:tokens": {"1/h burst 100000", tokens}} {
		l, _ := bucket.ParseLimit(c.limit) // Peek rejects an invalid limit
		if d, err := f.cluster.Node("a").Peek(f.t.Context(), key, l); err != nil || l.Burst-d.Remaining != c.taken {
			f.t.Errorf("%s was charged %d (%v), expected %d", key, l.Burst-d.Remaining, err, c.taken)
		}
	}
}

func (f *scheduledCluster) wantSettled() {
	f.t.Helper()
	time.Sleep(time.Second)
	for _, r := range f.gateways {
		r.wantSettled()
	}
}

// Streams take turns across gateways, also beyond the route's timeout. A backlog reserves no
// budget, and other users pass it.
func TestScheduledStreams(t *testing.T) {
	testtier.Slow(t)
	for _, mode := range []string{"strict", "estimate", "slices, slice: 64"} {
		synctest.Test(t, func(t *testing.T) {
			f := newScheduledCluster(t, "used", "llm: {reserve: "+mode+"}")
			var all sync.WaitGroup
			for i := range 7 {
				all.Go(func() {
					if _, body, took := f.stream(i, "ann"); !strings.Contains(body, "[DONE]") || took > 4100*time.Millisecond {
						t.Errorf("%s: after %v: %s", mode, took, body)
					}
				})
			}
			time.Sleep(600 * time.Millisecond)
			res, _, _ := f.stream(1, "bob") // in order of arrival, it would wait for 2400 ms
			wait := res.Header.Get("X-Noria-Queued-Ms")
			if res.StatusCode != http.StatusOK || wait != "400" && wait != "1400" { // a first call is priced at its maximum, twice ann's
				t.Errorf("%s: the quiet user got %d with %v, expected to pass the backlog", mode, res.StatusCode, res.Header)
			}
			all.Wait()
			f.wantSettled()
			f.expectTaken(7, 7*streamCost, 8*105)
			if log := f.log.String(); !strings.Contains(log, `"queued_ms":`+wait) {
				t.Errorf("%s: the access log lacks the wait: %s", mode, log)
			}
		})
	}
}

// Waiting calls cannot exceed a budget together, and a spent budget is rejected without a wait.
func TestScheduledBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newScheduledCluster(t, "used", ownCredential)
		var all sync.WaitGroup
		for i := range 15 {
			all.Go(func() { f.stream(i, "ann") })
		}
		all.Wait()
		f.wantSettled()
		f.expectTaken(8, 8*streamCost, 8*105)
		for i := range 4 {
			all.Go(func() { f.stream(i, "bob") })
		}
		time.Sleep(100 * time.Millisecond)
		if _, body, took := f.stream(0, "ann"); !strings.Contains(body, `Budget \"budget\"`) || took > 0 {
			t.Errorf("after %v: %s; expected an immediate rejection", took, body)
		}
		all.Wait()
	})
}

func TestScheduledCounts(t *testing.T) {
	for counts, tokens := range map[string]int64{"used": 105, "larger": 200, "sum": 205} {
		synctest.Test(t, func(t *testing.T) {
			f := newScheduledCluster(t, counts, "retries: 0")
			f.rejects.Store(1) // that call counts no tokens
			f.stream(0, "ann")
			f.stream(1, "ann")
			f.wantSettled()
			f.expectTaken(2, streamCost, tokens)
		})
	}
}

// The provider counts the prompt that it reports, which here has 5 tokens, even if the estimate is lower.
func TestSumCountsReportedPrompt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newScheduledCluster(t, "sum", "retries: 0")
		f.gateways["a"].do("POST", "/v1/chat/completions", `{"model":"m","stream":true,"max_tokens":200,"tokens":100,"chars":4}`, "X-User", "ann")
		f.wantSettled()
		f.expectTaken(1, streamCost, 205)
	})
}

// A call that the upstream rejects waits again if that can help, and pays once.
func TestScheduledRetry(t *testing.T) {
	for _, c := range []struct {
		name, route, pause, reason string
		rejects, served            int64
		took                       time.Duration
	}{
		{"retried", ownCredential + ", retries: 2", "3", "slow down", 2, 1, 7 * time.Second},
		{"out of retries", ownCredential, "3", "slow down", 2, 0, 3 * time.Second},
		{"pause outlasts the wait", ownCredential, "50", "slow down", 1, 0, 0},
		{"spent quota", ownCredential, "3", `{"error":{"code":"insufficient_quota"}}`, 1, 0, 0},
		{"caller's own account", "retries: 2", "3", "slow down", 1, 0, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newScheduledCluster(t, "used", c.route)
				f.pause, f.reason = c.pause, c.reason
				f.rejects.Store(c.rejects)
				if _, body, took := f.stream(0, "ann"); (body == c.reason+"\n") != (c.served == 0) || took.Round(time.Second) != c.took {
					t.Errorf("after %v, expected %v: %s", took, c.took, body)
				}
				f.wantSettled()
				f.expectTaken(1, c.served*streamCost, c.served*105)
			})
		})
	}
}

// An exhausted account pauses all gateways. A call that waits for its retry holds nothing, and ends with its client.
func TestScheduledPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newScheduledCluster(t, "used", ownCredential)
		f.rejects.Store(1)
		f.isExhausted = true
		time.AfterFunc(500*time.Millisecond, func() { f.expectTaken(1, 0, 0) })
		f.gateways["a"].abandonAfter(time.Second, "/v1/chat/completions", streamCall)
		if _, _, took := f.stream(1, "bob"); took.Round(time.Second) != 3*time.Second {
			t.Errorf("a call at another gateway took %v, expected 3s", took)
		}
		f.wantSettled()
		f.expectTaken(1, 0, 105)

		f.pause = "50"
		f.rejects.Store(1)
		f.stream(0, "bob")
		time.Sleep(time.Second)
		if res, body, took := f.stream(2, "ann"); !strings.Contains(body, "is paused") ||
			res.Header.Get("Retry-After") != "49" || took > 0 {
			t.Errorf("after %v: %v %s; expected an immediate rejection", took, res.Header, body)
		}
	})
}

// abandonAfter posts body as ann, and disconnects after wait.
func (r *fixture) abandonAfter(wait time.Duration, path, body string) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), wait)
	defer cancel()
	if res, err := r.client.Do(r.request("POST", path, body, "X-User", "ann").WithContext(ctx)); err == nil {
		_ = res.Body.Close()
		r.t.Errorf("got %d, expected the request to wait", res.StatusCode)
	}
}

// A large body waits like a small one, on routes of all kinds. If its client leaves, the next request gets its turn.
func TestScheduledBodies(t *testing.T) {
	body := `{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"t"},"model":"m","messages":[],"pad":"` +
		strings.Repeat("x", 200<<10) + `"}`
	for _, kind := range []string{"http", "openai", "mcp"} {
		synctest.Test(t, func(t *testing.T) {
			var received atomic.Int64
			r := newFixture(t, `
limits: {pace: {limit: 6/m burst 1}}
schedulers: {api: {limits: [pace]}}
routes: {all: {kind: `+kind+`, upstreams: ["http://up"], scheduler: api, read_timeout: 2s}}`,
				hosts{"up": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
					n, _ := io.Copy(io.Discard, r.Body)
					received.Add(n)
				})})
			r.do("POST", "/v1/chat/completions", body)
			r.abandonAfter(time.Second, "/v1/chat/completions", body)
			res, text := r.do("POST", "/v1/chat/completions", body)
			if wait := res.Header.Get("X-Noria-Queued-Ms"); wait != "9000" || received.Load() != 2*int64(len(body)) {
				t.Errorf("%s: %d %s after %s ms; the upstream got %d bytes", kind, res.StatusCode, text, wait, received.Load())
			}
		})
	}
}

// Headers lower the limit that decides, but only if they describe an account that all callers share.
func TestScheduledLearning(t *testing.T) {
	for route, expected := range map[string]string{ownCredential: `"calls";q=30;w=60`, "retries: 1": `"calls";q=60;w=60`} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, `
identities: {anonymous: allow}
limits: {calls: {limit: 60/m, learn: requests}}
schedulers: {api: {limits: [calls]}}
routes: {all: {upstreams: ["http://up"], scheduler: api, `+route+`}}`,
				hosts{
					"up": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
						w.Header().Set("X-Ratelimit-Limit-Requests", "30")
					}),
				})
			r.do("GET", "/", "")
			if res, _ := r.do("GET", "/", ""); res.Header.Get("Ratelimit-Policy") != expected {
				t.Errorf("%s: got %v, expected %s", route, res.Header, expected)
			}
		})
	}
}

// A leasedOutLimiter's quotas look empty, as if all their tokens were leased.
type leasedOutLimiter struct{ capability.Limiter }

func (l leasedOutLimiter) CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	ds, err := l.Limiter.CheckAll(ctx, rs)
	for i := range ds {
		if rs[i].Cost == 0 && strings.HasSuffix(rs[i].Key, "ann") {
			ds[i].Remaining = 0
		}
	}
	return ds, err
}

// A limit that only looks spent on arrival neither rejects the call nor charges it twice. An
// abandoned call costs nothing.
func TestScheduledLeasedTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newScheduledCluster(t, "used", ownCredential, func(c *gateway.Config) {
			c.Limiter = leasedOutLimiter{c.Limiter}
		})
		var all sync.WaitGroup
		for i := range 4 {
			all.Go(func() { f.stream(i, "ann") })
		}
		time.Sleep(100 * time.Millisecond)
		f.gateways["b"].abandonAfter(100*time.Millisecond, "/v1/chat/completions", streamCall)
		all.Wait()
		f.wantSettled()
		f.expectTaken(4, 4*streamCost, 4*105)
	})
}

// A call keeps its turn while the gateway removes the max_tokens it added, and is requeued without it.
func TestScheduledAmendedCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newScheduledCluster(t, "used", ownCredential+", llm: {reserve: strict, default_max_tokens: 200}")
		f.invalid = "max_"
		f.rejects.Store(1)
		if _, body := f.gateways["a"].do("POST", "/v1/chat/completions",
			strings.Replace(streamCall, `"max_tokens":200,`, "", 1), "X-User", "ann"); !strings.Contains(body, "[DONE]") {
			t.Error(body)
		}
		f.wantSettled()
		f.expectTaken(1, streamCost, 105)
	})
}
