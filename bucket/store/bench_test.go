package store

import (
	"fmt"
	"hash/maphash"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A workload is a list of requests, shuffled relative to their keys' memory order.
type workload struct {
	parts    []int
	requests []bucket.Request
}

// benchKeys returns key counts: one hot key, a table that fits the CPU cache, and one that does not.
func benchKeys() []int { return []int{1, 10_000, 1_000_000} }

func benchLimit() bucket.Limit {
	return bucket.Limit{Tokens: 1_000_000, Per: time.Second, Burst: 1_000_000}
}

// newWorkload returns requests for n keys of 24 bytes.
func newWorkload(n, partitions int, l bucket.Limit) workload {
	seed, one := maphash.MakeSeed(), n
	n = max(n, 1024)
	q := workload{make([]int, n), make([]bucket.Request, n)}
	for i, j := range rand.Perm(n) {
		key := fmt.Sprintf("tenant/%017d", j%one)
		q.parts[i] = int(maphash.String(seed, key) % uint64(partitions))
		q.requests[i] = bucket.Request{Key: key, Limit: l, Cost: 1}
	}
	return q
}

func filledStore(b *testing.B, q workload) *Store {
	s := storeOf(b, Config{})
	for i := range q.requests {
		if _, err := s.Take(0, q.parts[i], &q.requests[i]); err != nil {
			b.Fatal(err)
		}
	}
	return s
}

// run sends the requests from all CPUs in the same order, the worst case for cache contention.
// BenchmarkSecondCore uses random keys.
func (q workload) run(b *testing.B, take func(part int, r *bucket.Request)) {
	b.ReportAllocs()
	b.ResetTimer()
	var next atomic.Uint32
	b.RunParallel(func(pb *testing.PB) {
		for i := int(next.Add(1)) * 7919 % len(q.requests); pb.Next(); i++ {
			if i == len(q.requests) {
				i = 0
			}
			take(q.parts[i], &q.requests[i])
		}
	})
}

func benchEach(b *testing.B, l bucket.Limit, bench func(b *testing.B, q workload)) {
	for _, n := range benchKeys() {
		b.Run(fmt.Sprintf("keys=%d", n), func(b *testing.B) { bench(b, newWorkload(n, 16384, l)) })
	}
}

func BenchmarkTake(b *testing.B) {
	benchEach(b, benchLimit(), func(b *testing.B, q workload) {
		s := filledStore(b, q)
		q.run(b, func(part int, r *bucket.Request) {
			if d, err := s.Take(1, part, r); err != nil || d.RetryAfter > time.Hour {
				b.Error(d, err)
			}
		})
	})
}

// This includes a clock read, for comparison with other limiters.
func BenchmarkTakeClock(b *testing.B) {
	benchEach(b, benchLimit(), func(b *testing.B, q workload) {
		s, base := filledStore(b, q), time.Now()
		q.run(b, func(part int, r *bucket.Request) {
			if d, err := s.Take(bucket.Instant(time.Since(base)), part, r); err != nil || d.RetryAfter > time.Hour {
				b.Error(d, err)
			}
		})
	})
}

func BenchmarkTakeDenied(b *testing.B) {
	benchEach(b, bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 1}, func(b *testing.B, q workload) {
		s := filledStore(b, q)
		q.run(b, func(part int, r *bucket.Request) {
			if d, err := s.Take(1, part, r); err != nil || d.Allowed {
				b.Error(d, err)
			}
		})
	})
}

// BenchmarkFloor measures the least that any limiter must do: hash the key, look it up in the same table, and read
// the clock.
func BenchmarkFloor(b *testing.B) {
	benchEach(b, benchLimit(), func(b *testing.B, q workload) {
		s, base := filledStore(b, q), time.Now()
		q.run(b, func(part int, r *bucket.Request) {
			if s.table.find(part, r.Key) == nil || time.Since(base) < 0 {
				b.Error("not found")
			}
		})
	})
}

func BenchmarkMutexMap(b *testing.B) {
	benchEach(b, benchLimit(), func(b *testing.B, q workload) {
		var mu sync.Mutex
		buckets, base, p := make(map[string]*bucket.Bucket), time.Now(), planOf(b, benchLimit())
		for _, r := range q.requests {
			buckets[r.Key] = new(bucket.Bucket)
		}
		q.run(b, func(_ int, r *bucket.Request) {
			mu.Lock()
			d := buckets[r.Key].Take(bucket.Instant(time.Since(base)), p, r.Cost)
			mu.Unlock()
			if d.RetryAfter > time.Hour {
				b.Error(d)
			}
		})
	})
}

func BenchmarkTakeNew(b *testing.B) {
	q := newWorkload(1_000_000, 16384, bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 10})
	s := storeOf(b, Config{})
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		if i == len(q.requests) {
			b.StopTimer()
			s, i = storeOf(b, Config{}), 0
			b.StartTimer()
		}
		if _, err := s.Take(1, q.parts[i], &q.requests[i]); err != nil {
			b.Fatal(err)
		}
		i++
	}
}

func BenchmarkBucketTake(b *testing.B) {
	for _, l := range []bucket.Limit{
		benchLimit(),
		{Tokens: 7, Per: 3 * time.Second, Burst: 1_000_000},
		{Tokens: 7, Per: 30 * day, Burst: 1e9}, // ticks of a millisecond
		{Burst: 1e9, Window: bucket.Month, Zone: "Europe/Berlin"},
	} {
		b.Run(l.String(), func(b *testing.B) {
			p, bucket, now := planOf(b, l), new(bucket.Bucket), bucket.Instant(0)
			b.ReportAllocs()
			for b.Loop() {
				now += 1000
				bucket.Take(now, p, 1)
			}
		})
	}
}

func BenchmarkTakeAll(b *testing.B) {
	for _, n := range []int{1, 4, 16} {
		b.Run(fmt.Sprintf("items=%d", n), func(b *testing.B) {
			q := newWorkload(10_000, 16384, benchLimit())
			s := filledStore(b, q)
			items := make([]Item, n)
			b.ReportAllocs()
			for i := 0; b.Loop(); i += n {
				if i+n > len(q.requests) {
					i = 0
				}
				for k := range items {
					items[k] = Item{Partition: q.parts[i+k], Request: &q.requests[i+k]}
				}
				if _, err := s.TakeAll(1, items, false); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkMemory excludes the key bytes.
func BenchmarkMemory(b *testing.B) {
	const keys = 1_000_000
	q := newWorkload(keys, 16384, bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 10})
	heap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}
	for b.Loop() {
		before := heap()
		s := filledStore(b, q)
		b.ReportMetric((heap()-before)/keys-float64(len(q.requests[0].Key)), "B/key")
		s.Sweep(1, 16384)
		b.ReportMetric((heap()-before)/keys-float64(len(q.requests[0].Key)), "swept-B/key")
		runtime.KeepAlive(s)
	}
	runtime.KeepAlive(q)
}

func BenchmarkSweep(b *testing.B) {
	q := newWorkload(1_000_000, 16384, bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 10})
	s := filledStore(b, q)
	b.ReportAllocs()
	for b.Loop() {
		s.Sweep(1, 16384)
	}
}

// BenchmarkGrow measures the longest lock hold while a shard grows to shardKeys (the default
// MaxKeys yields 10,000). The best run counts, to filter out machine stalls.
func BenchmarkGrow(b *testing.B) {
	q := newWorkload(shardKeys, 1, bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 10})
	least := time.Hour
	for b.Loop() {
		s, longest := storeOf(b, Config{Partitions: 1}), time.Duration(0)
		for i := range q.requests {
			began := time.Now()
			if _, err := s.Take(0, 0, &q.requests[i]); err != nil {
				b.Fatal(err)
			}
			longest = max(longest, time.Since(began))
		}
		least = min(least, longest)
	}
	b.ReportMetric(float64(least.Microseconds()), "longest-us")
}
