package peer_test

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/cputime"
)

// BenchmarkDurability measures the CPU time of three nodes per check, with 16 callers and 100,000 keys.
func BenchmarkDurability(b *testing.B) {
	const callers, users = 16, 100_000
	quota := bucket.MustParseLimit("quota 1000000000 per month")
	for _, c := range []struct {
		name string
		bucket.Request
	}{
		{"rate", bucket.Request{Limit: bucket.MustParseLimit("1000000/d")}},
		{"quota", bucket.Request{Limit: quota}},
		{"sync quota", bucket.Request{Limit: quota, Durability: bucket.Sync}},
		{"async quota", bucket.Request{Limit: quota, Durability: bucket.Async}},
	} {
		b.Run(c.name, func(b *testing.B) {
			nodes, keys := startNodes(b, "a", "b", "c"), make([]string, users)
			for i := range keys {
				keys[i] = fmt.Sprint("user:", i)
			}
			b.ReportAllocs()
			b.ResetTimer()
			began := cputime.Used()
			var running sync.WaitGroup
			for k := range callers {
				running.Go(func() {
					r := c.Request
					for i := k; i < b.N; i += callers {
						r.Key, r.Cost = keys[i%users], 1
						if d, err := nodes[k%len(nodes)].Check(context.Background(), r); err != nil || !d.Allowed {
							b.Error(d, err)
							return
						}
					}
				})
			}
			running.Wait()
			b.ReportMetric(float64(cputime.Used()-began)/float64(b.N), "cpu-ns/op")
		})
	}
}
