package cluster

import (
	"context"
	"fmt"
	"math/bits"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/members"
	"github.com/noriahq/noria/ring"
)

// benchNode returns a node and n keys that it holds.
func benchNode(b *testing.B, n int, members ...ring.Member) (*Node, []string) {
	b.Helper()
	return benchNodeWithConfig(b, Config{}, n, members...)
}

func benchNodeWithConfig(b *testing.B, c Config, n int, ids ...ring.Member) (*Node, []string) {
	b.Helper()
	c.Name, c.Transport, c.MoveRate, c.Fence = "a", &fakeTransport{}, 1<<30, time.Hour // no heartbeats arrive
	node, err := New(c)
	if err != nil {
		b.Fatal(err)
	}
	var set []gossip.Member
	for _, id := range ids {
		set = append(set, gossip.Member{ID: id, Peer: string(id) + ":1"})
	}
	for _, set := range [][]gossip.Member{set[:1], set} { // a node that starts alone holds all partitions
		if err := node.membership.installView(members.Assessment{Members: set}); err != nil {
			b.Fatal(err)
		}
	}
	claimAll(b, node)
	v := node.peers.View()
	var keys []string
	for i := 0; len(keys) < n; i++ {
		key := fmt.Sprintf("tenant:%017d", i)
		// partitions of other targets may still be here
		if p := v.Table.Partition(ring.Hash(key)); v.Table.Target(p) == node.self.name && node.driver.Holds(p) {
			keys = append(keys, key)
		}
	}
	return node, keys
}

// Take measures only the store and a clock reading. Floor is the minimum for any limiter: a hash, a
// lookup, a clock reading and a compare-and-swap.
func BenchmarkLocal(b *testing.B) {
	limit, err := bucket.ParseLimit("1000000/s burst 1000000")
	if err != nil {
		b.Fatal(err)
	}
	for _, n := range []int{1, 10_000, 1_000_000} {
		node, keys := benchNode(b, n, "a", "b", "c")
		base, ctx := time.Now(), context.Background()
		words := newBaselineTable(keys)
		benchEachKey(b, fmt.Sprintf("Floor/keys=%d", n), keys, func(key string) {
			words.charge(ring.Hash(key), time.Since(base))
		})
		table := node.peers.View().Table
		benchEachKey(b, fmt.Sprintf("Take/keys=%d", n), keys, func(key string) {
			r := bucket.Request{Key: key, Limit: limit, Cost: 1}
			p := table.Partition(ring.Hash(key))
			if _, err := node.store.Take(bucket.Instant(time.Since(base)), int(p), &r); err != nil {
				b.Fatal(err)
			}
		})
		benchEachKey(b, fmt.Sprintf("Check/keys=%d", n), keys, func(key string) {
			if _, err := node.Check(ctx, bucket.Request{Key: key, Limit: limit, Cost: 1}); err != nil {
				b.Fatal(err)
			}
		})
	}
}

// Three local keys are typical of a gateway request.
func BenchmarkCheckAllLocal(b *testing.B) {
	limit, err := bucket.ParseLimit("1000000/s burst 1000000")
	if err != nil {
		b.Fatal(err)
	}
	node, keys := benchNode(b, 10_002, "a", "b", "c")
	ctx, at := context.Background(), 0
	reqs := make([]bucket.Request, 3)
	benchEachKey(b, "keys=3", keys[2:], func(string) {
		for i := range reqs {
			reqs[i] = bucket.Request{Key: keys[at+i], Limit: limit, Cost: 1}
		}
		at++
		if at+3 > len(keys) {
			at = 0
		}
		if _, err := node.CheckAll(ctx, reqs); err != nil {
			b.Fatal(err)
		}
	})
}

func benchEachKey(b *testing.B, name string, keys []string, check func(key string)) {
	b.Run(name, func(b *testing.B) {
		for _, key := range keys { // so that each has a bucket
			check(key)
		}
		b.ReportAllocs()
		i := 0
		for b.Loop() {
			i++
			if i >= len(keys) {
				i = 0
			}
			check(keys[i])
		}
	})
}

// baselineTable has one machine word of state per hash.
type baselineTable []baselineEntry

type baselineEntry struct {
	hash uint64
	word atomic.Int64
}

func newBaselineTable(keys []string) baselineTable {
	w := make(baselineTable, 1<<bits.Len(uint(2*len(keys))))
	for _, key := range keys {
		w.at(ring.Hash(key)).hash = ring.Hash(key)
	}
	return w
}

// at returns hash's entry, or a free one.
func (w baselineTable) at(hash uint64) *baselineEntry {
	for i := hash; ; i++ {
		at := &w[i&uint64(len(w)-1)]
		if at.hash == hash || at.hash == 0 {
			return at
		}
	}
}

func (w baselineTable) charge(hash uint64, now time.Duration) {
	at := w.at(hash)
	for {
		if was := at.word.Load(); at.word.CompareAndSwap(was, max(was, int64(now))+1) {
			return
		}
	}
}
