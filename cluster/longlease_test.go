package cluster_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/borrow"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
)

// If a key has a few checks a second, far below its limit, other nodes allow it by long leases, and ask the holder only every few
// seconds. Unused tokens come back.
func TestLongLease(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		c.Net.SetLatency(200 * time.Microsecond)
		h := newHot(t, c, c.KeyAt("b", "warm"), "1/h burst 10000")
		h.load(10*time.Second, 4, "a", "c")
		before := c.Node("a").Lendings() + c.Node("c").Lendings()
		h.source, h.asked = map[bucket.Source]int{}, 0
		h.load(time.Minute, 4, "a", "c")
		if h.leased() < 0.99 {
			t.Errorf("%v of %d, want 99%% from leases", h.source, h.asked)
		}
		if n := c.Node("a").Lendings() + c.Node("c").Lendings() - before; n > 2*60/3 {
			t.Errorf("the holder was asked %d times in a minute, want at most every 3 s by each of two nodes", n)
		}
		if h.over > 0 || h.sum() < h.asked {
			t.Errorf("%v tokens beyond the limit, %d of %d allowed", h.over, h.sum(), h.asked)
		}
		if h.last.Remaining > 10_000-int64(h.sum()) || h.last.Remaining < 10_000-int64(h.sum())-2*10_000/64 {
			t.Errorf("%+v after %d were spent, want no more than is left, and what another node was lent less at most", h.last, h.sum())
		}
		time.Sleep(13 * time.Second)
		d, err := c.Node("b").Check(context.Background(), bucket.Request{Key: h.key, Limit: h.limit})
		if left := int64(10_000 - h.sum()); err != nil || d.Remaining != left {
			t.Errorf("13 s after: %+v, %v, want %d tokens: what was not used is back", d, err, left)
		}
	})
}

// A bucket that is small or low on tokens gives no long leases, so that its tokens stay available to all nodes.
func TestLongLeaseRefused(t *testing.T) {
	for _, l := range []string{"1/h burst 1000", "1/h burst 1500", "100/s burst 200"} {
		bubble.Test(t, func(t *testing.T) {
			c := clustertest.Start(t, "a", "b", "c")
			h := newHot(t, c, c.KeyAt("b", "warm"), l)
			h.load(10*time.Second, 10, "a", "c")
			if n := h.source[bucket.FromLease]; n > 0 {
				t.Errorf("%s: %d from leases, want none", l, n)
			}
		})
	}
}

// The next holder of a bucket knows its long leases, even if it has only the replica. The bucket and its leases together never
// admit more than the limit.
func TestLongLeaseMoves(t *testing.T) {
	t.Parallel()
	if raceEnabled {
		t.Skip("under the race detector 40,000 checks take minutes; other tests of leases run with it")
	}
	for name, change := range map[string]func(c *clustertest.Cluster){
		"join":           func(c *clustertest.Cluster) { c.Add("e", "f", "g") },
		"holder leaves":  func(c *clustertest.Cluster) { c.Leave("b") },
		"holder is lost": func(c *clustertest.Cluster) { c.Kill("b") },
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, "a", "b", "c", "d")
				c.Net.SetLatency(200 * time.Microsecond)
				h := newHot(t, c, c.KeyAt("b", "warm"), "1/h burst 10000")
				h.load(20*time.Second, 5, "a", "c", "d")
				if h.leased() < 0.5 {
					t.Fatalf("%v", h.source)
				}
				time.Sleep(50 * time.Millisecond) // until the heir has all changes
				change(c)
				h.load(4*time.Second, 5, "a", "c", "d") // no new leases before the members have settled
				for range 40 {                          // then take all tokens that are left
					h.load(time.Second, 300, "a", "c", "d")
				}
				t.Logf("%d allowed, %v", h.sum(), h.source)
				if h.over > 0 || h.sum() < 9_500 {
					t.Errorf("%v tokens beyond the limit, %d of 10,000 allowed", h.over, h.sum())
				}
			})
		})
	}
}

// A hot key gets a lease even if long leases fill its set in the lease table. The tokens of the replaced lease are given back.
func TestLeaseReplacesLongLease(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		c.Net.SetLatency(200 * time.Microsecond)
		key := c.KeyAt("b", "hot")
		var warm []*hot
		for i := 0; len(warm) < borrow.LeaseWays+2; i++ {
			if k := fmt.Sprint("warm/", i); cluster.LeaseSet(k) == cluster.LeaseSet(key) && c.Holder(k) == "b" {
				warm = append(warm, newHot(t, c, k, "1/h burst 100000"))
			}
		}
		var all sync.WaitGroup
		for _, w := range warm {
			all.Go(func() { w.load(20*time.Second, 4, "a") })
		}
		time.Sleep(10 * time.Second)
		if n := c.Node("a").Leases(); n != borrow.LeaseWays {
			t.Fatalf("%d keys are lent of, want all %d places taken", n, borrow.LeaseWays)
		}
		h := newHot(t, c, key, "10000/s burst 5000")
		h.load(5*time.Second, 500, "a")
		if h.leased() < 0.97 || h.over > 0 {
			t.Errorf("%v of %d, %v tokens beyond the limit; want 97%% from leases and none", h.source, h.asked, h.over)
		}
		all.Wait()
		time.Sleep(13 * time.Second)
		for _, w := range warm {
			d, err := c.Node("b").Check(context.Background(), bucket.Request{Key: w.key, Limit: w.limit})
			if left := int64(100_000 - w.sum()); err != nil || d.Remaining != left {
				t.Errorf("%s: %+v, %v, want %d tokens: what was not used is back", w.key, d, err, left)
			}
		}
	})
}
