package bench

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/chaos/loadgen"
	"github.com/noriahq/noria/internal/chaos/nodeapi"
)

// fake responds after each of delays, repeating the last.
type fake struct {
	delays   []time.Duration
	o        loadgen.Outcome
	requests chan struct{} // receives a value for each request
}

func newFake(o loadgen.Outcome, delays ...time.Duration) *fake {
	return &fake{delays: delays, o: o, requests: make(chan struct{}, 1_000_000)}
}

func (f *fake) send(ctx context.Context, _ int, _ []nodeapi.Check) loadgen.Outcome {
	i := min(len(f.requests), len(f.delays)-1)
	f.requests <- struct{}{}
	select {
	case <-time.After(f.delays[i]):
		return f.o
	case <-ctx.Done():
		return loadgen.Outcome{Err: "DeadlineExceeded"}
	}
}

func (f *fake) close() {}

func runBench(t *testing.T, c *Config, f *fake) Report {
	t.Helper()
	c.Batch, c.Keys, c.Timeout = 1, 10, time.Minute
	return c.run(t.Context(), []caller{f})
}

// An open loop avoids coordinated omission: a stall counts for every request that was due during it.
func TestOpenLoopCountsFromIntendedStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(loadgen.Outcome{Allowed: true}, time.Second, 0)
		r := runBench(t, &Config{Concurrency: 1, Rate: 100, Duration: 10 * time.Second}, f)
		if r.Requests != 1000 || r.NotStarted != 0 {
			t.Errorf("%d requests, %d not started, want 1000 and 0", r.Requests, r.NotStarted)
		}
		// 100 of 1000 requests took 1s, 0.99s, ... 0.01s.
		if r.Latency.P90 > 11e3 || r.Latency.Max < 999e3 || r.Latency.P99 < 890e3 || r.Latency.P99 > 912e3 {
			t.Errorf("latencies are %+v, want p90 10ms, p99 0.9s, max 1s", r.Latency)
		}
		if r.Latency.Mean < 50e3 || r.Latency.Mean > 51e3 {
			t.Errorf("mean is %v us, want 50,500", r.Latency.Mean)
		}
	})
}

func TestWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var seen []Report
		c := Config{Concurrency: 4, Rate: 1000, Duration: 3500 * time.Millisecond, Watch: func(r Report) { seen = append(seen, r) }}
		runBench(t, &c, newFake(loadgen.Outcome{Allowed: true}, 1500*time.Microsecond))
		if len(seen) != 3 || seen[2].Seconds != 3 || seen[2].Allowed != 2999 || int(seen[2].Latency.P99/10) != 150 {
			t.Errorf("Watch got %+v, want three reports, the last with 2999 responses after 1.5 ms each", seen)
		}
	})
}

func TestOpenLoopReportsUnstartedRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := runBench(t, &Config{Concurrency: 2, Rate: 100, Duration: 9500 * time.Millisecond},
			newFake(loadgen.Outcome{Allowed: true}, time.Second))
		if r.Requests != 20 || r.NotStarted != 930 {
			t.Errorf("%d requests, %d not started, want 20 and 930", r.Requests, r.NotStarted)
		}
	})
}

func TestClosedLoop(t *testing.T) {
	for name, c := range map[string]struct {
		bench    Config
		fake     *fake
		requests int64
		took     float64
	}{
		"duration": {Config{Concurrency: 4, Duration: 9950 * time.Millisecond}, newFake(loadgen.Outcome{}, 100*time.Millisecond), 400, 10},
		"requests": {Config{Concurrency: 4, Duration: time.Hour, Requests: 40}, newFake(loadgen.Outcome{}, 100*time.Millisecond), 40, 1},
		"errors":   {Config{Concurrency: 1, Duration: 995 * time.Millisecond}, newFake(loadgen.Outcome{Err: "Unavailable"}, 0), 100, 0.995},
		"silence":  {Config{Concurrency: 2, Duration: time.Second}, newFake(loadgen.Outcome{}, time.Hour), 2, 60},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := runBench(t, &c.bench, c.fake)
				if r.Requests != c.requests || r.Seconds != c.took {
					t.Errorf("%d requests in %v s, want %d in %v", r.Requests, r.Seconds, c.requests, c.took)
				}
			})
		})
	}
}

func TestKeyDistributions(t *testing.T) {
	const n = 20_000
	for dist, c := range map[string]struct{ least, most int }{
		"uniform": {100, 320}, // of n/100
		"zipf":    {3000, 8000},
		"hot":     {17_700, 18_300},
	} {
		s := keySpace{size: 100, dist: dist, prefix: "k", seed: 1}
		p, again, other := s.picker(0), s.picker(0), s.picker(1)
		counts, differ := map[string]int{}, 0
		for range n {
			var a, b, c [1]string
			p.pick(a[:])
			again.pick(b[:])
			other.pick(c[:])
			counts[a[0]]++
			if a != b {
				t.Fatalf("%s: two pickers with one seed pick %s and %s", dist, a[0], b[0])
			}
			if a != c {
				differ++
			}
		}
		if got := counts["k0"]; got < c.least || got > c.most {
			t.Errorf("%s: the first key came %d times of %d, want %d to %d", dist, got, n, c.least, c.most)
		}
		if len(counts) > 100 || len(counts) < 50 || differ == 0 {
			t.Errorf("%s: %d different keys, want up to 100; %d differ between callers", dist, len(counts), differ)
		}
	}
}

func TestBatchKeysDiffer(t *testing.T) {
	for _, dist := range []string{"uniform", "zipf", "hot"} {
		for _, number := range []int{1, 2, 50} {
			p := keySpace{size: number, dist: dist, prefix: "k"}.picker(0)
			keys := make([]string, number)
			for range 100 {
				p.pick(keys)
				seen := map[string]bool{}
				for _, k := range keys {
					seen[k] = true
				}
				if len(seen) != number {
					t.Fatalf("%s: %d keys of %d differ: %q", dist, len(seen), number, keys)
				}
			}
		}
	}
}
