package cluster_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
)

// In a check of several limits, OnLost decides only on the keys whose holder is lost. A key with a healthy holder is decided by that
// holder, even if the lost key's partition is on its way to the same node.
func TestHealthyKeyBesideLostOne(t *testing.T) {
	testtier.Slow(t)
	for name, durability := range map[string]bucket.Durability{"async": bucket.Async, "sync": bucket.Sync} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) { askBesideLost(t, durability) })
		})
	}
}

// askBesideLost freezes two nodes of five shortly after each other, which delays the takeover. Meanwhile each other node checks a key
// of the first lost node together with a spent quota of each healthy node.
func askBesideLost(t *testing.T, durability bucket.Durability) {
	c := clustertest.Start(t, "a", "b", "c", "d", "e")
	healthy, quota := []string{"a", "b", "c"}, limit(t, "quota 1")
	lost := bucket.Request{Key: c.KeyAt("e", "lost"), Limit: limit(t, "1000/s"), Cost: 1, OnLost: bucket.Allow}
	var checks [][]bucket.Request
	for _, name := range healthy {
		key := c.KeyAt(name, "spent")
		c.Spend(key, quota, 1)
		checks = append(checks, []bucket.Request{lost, {Key: key, Limit: quota, Cost: 1, OnLost: bucket.Allow, Durability: durability}})
	}
	var callers sync.WaitGroup
	for _, name := range healthy {
		n := c.Node(name)
		for _, reqs := range checks {
			callers.Go(func() { expectDenials(t, n, reqs, 6*time.Second) })
		}
	}
	c.Freeze("e")
	time.Sleep(time.Second)
	c.Freeze("d")
	callers.Wait()
}

// expectDenials asks n for reqs again and again for the given time. The holder of the last request must deny it each time.
func expectDenials(t *testing.T, n *cluster.Node, reqs []bucket.Request, lasts time.Duration) {
	reqs = slices.Clone(reqs)
	last := len(reqs) - 1
	for i, began := 0, time.Now(); time.Since(began) < lasts; i++ {
		reqs[last].ID = fmt.Sprintf("%p %d", n, i) // a cached denial does not answer a request with an ID
		ds, err := n.CheckAll(t.Context(), reqs)
		if err != nil || ds[last].Allowed || ds[last].Degraded {
			t.Errorf("after %v: %+v, %v; want a denial by the holder", time.Since(began), ds, err)
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// A settlement reaches its healthy holder even if it is sent together with one whose partition is on its way to the same node.
func TestSettlementBesideLostOne(t *testing.T) {
	testtier.Slow(t)
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c", "d", "e")
		healthy, lost, l := []string{"a", "b", "c"}, c.KeyAt("e", "lost"), limit(t, "quota 1000")
		var callers sync.WaitGroup
		for _, holder := range healthy {
			key := c.KeyAt(holder, "reserved")
			for _, name := range healthy {
				n := c.Node(name)
				for i := range 50 {
					r := bucket.Request{Key: key, Limit: l, Cost: 1, ID: fmt.Sprint(name, i), Reserve: time.Minute}
					if d, err := n.Check(t.Context(), r); err != nil || !d.Allowed {
						t.Fatal(d, err)
					}
					callers.Go(func() {
						time.Sleep(time.Duration(i+1) * 100 * time.Millisecond)
						answers, err := n.Settle(t.Context(), bucket.Settlement{Key: lost, ID: r.ID}, bucket.Settlement{Key: key, ID: r.ID})
						if !answers[1].Known {
							t.Errorf("settlement %d at %s for %s: %+v, %v", i, name, holder, answers, err)
						}
					})
				}
			}
		}
		c.Freeze("e")
		time.Sleep(time.Second)
		c.Freeze("d")
		callers.Wait()
	})
}
