package cluster

import (
	"context"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A Request is a forwarded request, which Node.Handle serves. Core.LacksPartitions reports whether a node still
// waits for partitions.

// benchForwarding returns a node and keys of three holders. A second node serves the remote ones on
// the same goroutine, so both sides are measured without a network.
func benchForwarding(b *testing.B, each int) (*Node, map[ring.Member][]string) {
	b.Helper()
	node, _ := benchNode(b, 1, "a", "b", "c")
	other, _ := benchNode(b, 1, "a")
	for driver.Read(other.driver, (*core.Core).LacksPartitions) { // takes a few rounds
		other.driver.Step((*core.Core).Tick)
	}
	node.self.config.Transport.(*fakeTransport).respond = func(_ ring.Member, req *protocol.Request) error {
		reqs := [1]protocol.Request{*req}
		other.Handle("a", reqs[:])
		req.Response = reqs[0].Response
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

func BenchmarkForwarded(b *testing.B) {
	const each = 3000
	node, keys := benchForwarding(b, each)
	ctx, limit := context.Background(), bucket.MustParseLimit("window 1000000000 per 1d")
	b.Run("Check", func(b *testing.B) {
		b.ReportAllocs()
		for i := 0; b.Loop(); i++ {
			if d, err := node.Check(ctx, bucket.Request{Key: keys["b"][i%each], Limit: limit, Cost: 1}); err != nil ||
				!d.Allowed || d.Degraded {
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
