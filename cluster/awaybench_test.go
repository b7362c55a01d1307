package cluster

import (
	"context"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/ring"
)

// benchAway returns a node that holds every third partition, and some keys of each of the three holders. One more node answers
// for the other two holders, in the same goroutine. So the benchmark measures the work of the asking node and of the answering
// node, without a network.
func benchAway(b *testing.B, each int) (*Node, map[ring.Member][]string) {
	b.Helper()
	node, _ := benchNode(b, 1, "a", "b", "c")
	other, _ := benchNode(b, 1, "a")
	for driver.Read(other.driver, (*core.Core).Lacks) { // a node alone needs a few rounds to hold all partitions
		other.driver.Step((*core.Core).Tick)
	}
	node.self.config.Transport.(*scripted).answer = func(_ ring.Member, a *Ask) error {
		asks := [1]Ask{*a}
		other.Answer("a", asks[:])
		a.Answer = asks[0].Answer
		return nil
	}
	v, keys := node.peers.View(), map[ring.Member][]string{}
	for i := 0; len(keys["a"]) < each || len(keys["b"]) < each || len(keys["c"]) < each; i++ {
		key := "tenant:" + time.Duration(i).String()
		p := v.Table.Partition(ring.Hash(key))
		if holder, _ := node.driver.Route(p); v.Table.Target(p) == holder {
			keys[holder] = append(keys[holder], key)
		}
	}
	return node, keys
}

// BenchmarkAway measures two cases: a check of a key that another node holds, and an all-or-nothing check of three keys with
// different holders.
func BenchmarkAway(b *testing.B) {
	const each = 3000
	node, keys := benchAway(b, each)
	ctx, limit := context.Background(), bucket.Limit{Burst: 1_000_000_000}
	b.Run("Check", func(b *testing.B) {
		b.ReportAllocs()
		for i := 0; b.Loop(); i++ {
			if d, err := node.Check(ctx, bucket.Request{Key: keys["b"][i%each], Limit: limit, Cost: 1}); err != nil || !d.Allowed || d.Degraded {
				b.Fatal(d, err)
			}
		}
	})
	reqs := make([]bucket.Request, 3)
	b.Run("CheckAll", func(b *testing.B) {
		b.ReportAllocs()
		for i := 0; b.Loop(); i++ {
			for k, holder := range []ring.Member{"a", "b", "c"} {
				reqs[k] = bucket.Request{Key: keys[holder][i%each], Limit: limit, Cost: 1}
			}
			if ds, err := node.CheckAll(ctx, reqs); err != nil || !ds[1].Allowed || ds[1].Degraded {
				b.Fatal(ds, err)
			}
		}
	})
}
