package main

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/sethvargo/go-limiter/memorystore"
	"github.com/throttled/throttled/v2"
	"github.com/throttled/throttled/v2/store/memstore"
	"golang.org/x/time/rate"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport/noria"
)

// An inProcessLimiter is Noria or a Go library, used as its documentation suggests.
type inProcessLimiter struct {
	name string
	open func(testing.TB, limit) (allow func(key string) bool)
}

func inProcessLimiters() []inProcessLimiter {
	return []inProcessLimiter{
		{"noria", openNode},
		{"x-time-rate", openRate},
		{"go-limiter", openGoLimiter},
		{"throttled", openThrottled},
	}
}

// BenchmarkInProcess checks existing keys in random order from one goroutine. B/key is the heap
// usage per key, excluding the key itself.
func BenchmarkInProcess(b *testing.B) {
	// No bucket refills completely during the benchmark, so none is removed.
	plenty := limit{every: 20 * time.Second, burst: 100_000_000}
	for _, l := range inProcessLimiters() {
		for _, n := range []int{10_000, 1_000_000} {
			b.Run(fmt.Sprintf("%s/keys=%d", l.name, n), func(b *testing.B) {
				keys := newKeySet(n)
				before := heapBytes()
				allow := l.open(b, plenty)
				for i := range n {
					if !allow(key(i)) {
						b.Fatalf("the first request for %q was rejected", key(i))
					}
				}
				perKey := (heapBytes()-before)/float64(n) - keyBytes
				at := 0
				for b.Loop() {
					if !allow(keys.at(at)) {
						b.Fatalf("a request for %q was rejected", keys.at(at))
					}
					at++
					if at == n {
						at = 0
					}
				}
				b.ReportMetric(perKey, "B/key")
			})
		}
	}
}

// Every limiter enforces its burst, so the comparison is fair.
func TestInProcessLimitersEnforceBurst(t *testing.T) {
	for _, l := range inProcessLimiters() {
		t.Run(l.name, func(t *testing.T) {
			allow := l.open(t, limit{every: time.Hour, burst: 2})
			for i, want := range []bool{true, true, false} {
				if got := allow(key(1)); got != want {
					t.Errorf("request %d: allowed = %v, want %v", i+1, got, want)
				}
			}
		})
	}
}

// openNode starts a single-node cluster with its ports open, as a service would embed it.
func openNode(tb testing.TB, l limit) func(string) bool {
	ctx, of := tb.Context(), l.bucket()
	fleet, err := noria.Start(context.WithoutCancel(ctx), noria.Config{Listen: "127.0.0.1:0", Node: cluster.Config{Label: label}})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = fleet.Close() }) // a single node has nothing to hand off
	n := fleet.Node()
	return func(key string) bool {
		d, err := n.Check(ctx, bucket.Request{Key: key, Limit: of, Cost: 1})
		return err == nil && d.Allowed
	}
}

// openRate wraps x/time/rate, which limits a single key, in the usual map with a mutex.
func openRate(_ testing.TB, l limit) func(string) bool {
	var mu sync.Mutex
	limiters := map[string]*rate.Limiter{}
	return func(key string) bool {
		mu.Lock()
		one, ok := limiters[key]
		if !ok {
			one = rate.NewLimiter(rate.Every(l.every), l.burst)
			limiters[key] = one
		}
		mu.Unlock()
		return one.Allow()
	}
}

func openGoLimiter(tb testing.TB, l limit) func(string) bool {
	ctx := tb.Context()
	store, err := memorystore.New(&memorystore.Config{Tokens: uint64(l.burst), Interval: time.Hour})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = store.Close(ctx) }) // Close never returns an error
	return func(key string) bool {
		_, _, _, ok, err := store.Take(ctx, key)
		return ok && err == nil
	}
}

func openThrottled(tb testing.TB, l limit) func(string) bool {
	ctx := tb.Context()
	store, err := memstore.NewCtx(0)
	if err != nil {
		tb.Fatal(err)
	}
	quota := throttled.RateQuota{MaxRate: throttled.PerDuration(1, l.every), MaxBurst: l.burst - 1}
	limiter, err := throttled.NewGCRARateLimiterCtx(store, quota)
	if err != nil {
		tb.Fatal(err)
	}
	return func(key string) bool {
		limited, _, err := limiter.RateLimitCtx(ctx, key, 1)
		return !limited && err == nil
	}
}

// key returns the key with number i as a new string.
func key(i int) string { return string(appendKey(make([]byte, 0, keyBytes), i)) }

// heapBytes returns the number of allocated bytes that are in use.
func heapBytes() float64 {
	runtime.GC()
	runtime.GC() // frees objects that finalizers released
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}
