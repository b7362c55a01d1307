package core

import (
	"fmt"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// requestsAt returns requests for count keys that c holds, and their partitions.
func requestsAt(c *Core, count int, l bucket.Limit) (requests []bucket.Request, parts []int) {
	for i := 0; len(requests) < count; i++ {
		r := bucket.Request{Key: fmt.Sprintf("tenant/%017d", i), Limit: l, Cost: 1}
		if p := ring.Partition(ring.Hash(r.Key) % widePartitions); c.Holds(p) {
			requests, parts = append(requests, r), append(parts, int(p))
		}
	}
	return requests, parts
}

func (wc *wideCluster) take(c *Core, requests []bucket.Request, parts []int) {
	for i := range requests {
		if _, err := c.Store.Take(wc.now, parts[i], &requests[i]); err != nil {
			wc.t.Fatal(err)
		}
	}
}

// BenchmarkReplicate measures one tick's replication, on both nodes.
func BenchmarkReplicate(b *testing.B) {
	for _, keys := range []int{1, 100, 2000} {
		b.Run(fmt.Sprint("keys=", keys), func(b *testing.B) {
			wc := newWideCluster(b, widePartitions, "a", "b")
			a := wc.cores[0]
			requests, parts := requestsAt(a, keys, bucket.Limit{Tokens: 100, Per: time.Second, Burst: 1_000_000})
			b.ReportAllocs()
			sent := 0
			for b.Loop() {
				b.StopTimer()
				wc.take(a, requests, parts)
				b.StartTimer()
				sent += wc.tick(a.Config.Tick)
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(keys), "ns/change")
			b.ReportMetric(float64(sent)/float64(b.N)/float64(keys), "B/change")
		})
	}
}

// BenchmarkFailover measures the work of two survivors, from the view without a crashed holder of
// some keys until they hold all partitions.
func BenchmarkFailover(b *testing.B) {
	for _, keys := range []int{10, 30_000} {
		b.Run(fmt.Sprint("keys=", keys), func(b *testing.B) {
			b.ReportAllocs()
			for range b.N {
				b.StopTimer()
				wc := newWideCluster(b, widePartitions, "a", "b", "c")
				lost := wc.cores[2]
				requests, parts := requestsAt(lost, keys, bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 10})
				wc.take(lost, requests, parts)
				wc.settle()
				views, inc := wc.crashLast()
				b.StartTimer()
				wc.onExit(views, inc)
				for began := wc.now; wc.held() < wc.partitions && wc.now.Sub(began) < time.Second; {
					wc.tick(time.Millisecond)
				}
				b.StopTimer()
				if got := wc.cores[0].Store.Stats().Keys + wc.cores[1].Store.Stats().Keys; got < keys {
					b.Fatalf("the survivors have %d keys, want %d", got, keys)
				}
			}
		})
	}
}
