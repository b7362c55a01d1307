package peer_test

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/cputime"
)

// BenchmarkSeveralLimits checks one unleased key on each of three nodes, as a gateway does. In
// "denied", two of them refund.
func BenchmarkSeveralLimits(b *testing.B) {
	nodes := startNodes(b, "a", "b", "c")
	ctx := context.Background()
	large := bucket.MustParseLimit("window 1000000000 per 1d")
	at := make([][]string, len(nodes)) // the keys that each node holds
	for i := 0; len(at[0]) < 100 || len(at[1]) < 100 || len(at[2]) < 100; i++ {
		key := fmt.Sprintf("several %d", i)
		d, err := nodes[0].Check(ctx, bucket.Request{Key: key, Limit: large})
		if err != nil {
			b.Fatal(err)
		}
		for n := range nodes {
			if d.Node == string(nodes[n].Status().Node) {
				at[n] = append(at[n], key)
			}
		}
	}
	for _, c := range []struct {
		name string
		last bucket.Limit
	}{{"allowed", large}, {"denied", bucket.MustParseLimit("window 1 per 1d")}} {
		b.Run(c.name, func(b *testing.B) {
			b.ReportAllocs()
			began := cputime.Used()
			var running sync.WaitGroup
			const callers = 16
			for k := range callers {
				running.Go(func() {
					for i := range b.N/callers + 1 {
						n, key := k%len(nodes), (k+i*7)%100
						reqs := make([]bucket.Request, len(nodes))
						for j := range reqs {
							reqs[j] = bucket.Request{Key: at[j][key], Limit: large, Cost: 1}
						}
						if c.last != large {
							// an ID bypasses cached denials
							reqs[2].Key, reqs[2].Limit, reqs[2].ID = at[2][key]+c.name, c.last, fmt.Sprint(k, i)
						}
						if _, err := nodes[n].CheckAll(ctx, reqs); err != nil {
							b.Error(err)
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
