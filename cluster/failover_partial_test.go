package cluster_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// OnLost does not apply to a healthy holder's key, even if the lost key is failing over to the same node.
func TestLostKeyDoesNotDegradeHealthyKey(t *testing.T) {
	testtier.Slow(t)
	for name, durability := range map[string]bucket.Durability{"async": bucket.Async, "sync": bucket.Sync} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { checkDuringFailover(t, durability) })
		})
	}
}

// checkDuringFailover freezes two of five nodes to delay failover. The rest check a lost key
// together with each healthy node's exhausted quota.
func checkDuringFailover(t *testing.T, durability bucket.Durability) {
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

// expectDenials checks reqs repeatedly, and expects the last one's holder to deny it.
func expectDenials(t *testing.T, n *cluster.Node, reqs []bucket.Request, lasts time.Duration) {
	reqs = slices.Clone(reqs)
	last := len(reqs) - 1
	for i, began := 0, time.Now(); time.Since(began) < lasts; i++ {
		reqs[last].ID = fmt.Sprintf("%p %d", n, i) // an ID bypasses the denial cache
		ds, err := n.CheckAll(t.Context(), reqs)
		if err != nil || ds[last].Allowed || ds[last].Degraded {
			t.Errorf("after %v: %+v, %v; want a denial by the holder", time.Since(began), ds, err)
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func TestLostKeyDoesNotBlockHealthySettlement(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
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
						results, err := n.Settle(t.Context(), bucket.Settlement{Key: lost, ID: r.ID}, bucket.Settlement{Key: key, ID: r.ID})
						if !results[1].Known {
							t.Errorf("settlement %d at %s for %s: %+v, %v", i, name, holder, results, err)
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
