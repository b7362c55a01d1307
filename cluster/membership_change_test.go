package cluster_test

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// spendEach returns the number of allowed requests by key.
func spendEach(t *testing.T, c *clustertest.Cluster, l bucket.Limit, keys, times int) map[string]int {
	t.Helper()
	allowed := map[string]int{}
	for i := range keys {
		key := fmt.Sprintf("tenant/%d", i)
		allowed[key] = c.Spend(key, l, times)
	}
	return allowed
}

func TestMembershipChangesPreserveUsage(t *testing.T) {
	testtier.Long(t)
	testtier.SkipUnderRace(t)
	t.Parallel()
	for _, size := range []int{3, 10, 30} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, names(size)...)
				quota := limit(t, "quota 10")
				const keys = 60
				want := func(after string, got map[string]int, n int) {
					t.Helper()
					for key, allowed := range got {
						if allowed != n {
							t.Errorf("after %s: %d of %s allowed, want %d", after, allowed, key, n)
						}
					}
				}
				want("the start", spendEach(t, c, quota, keys, 4), 4)
				c.Add("z1", "z2")
				want("two joins", spendEach(t, c, quota, keys, 2), 2)
				c.Leave("n00")
				want("a leave", spendEach(t, c, quota, keys, 2), 2)
				c.Leave("n01")
				c.Add("n01")
				want("a restart", spendEach(t, c, quota, keys, 20), 2)
			})
		})
	}
}

// The next holder knows all sync admissions, and async ones older than a few ticks.
func TestHolderDies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, names(5)...)
		quota := limit(t, "quota 10")
		key := c.KeyAt("n03", "async")
		if got := c.Spend(key, quota, 6); got != 6 {
			t.Fatalf("%d of 6 allowed", got)
		}
		time.Sleep(100 * time.Millisecond)
		n := c.Node("n01")
		sync := bucket.Request{Key: c.KeyAt("n03", "sync"), Limit: quota, Cost: 6, Durability: bucket.Sync}
		if d, err := n.Check(context.Background(), sync); err != nil || !d.Allowed || d.Degraded {
			t.Fatalf("Check(%+v) = %+v, %v, want it allowed by the holder", sync, d, err)
		}
		c.Kill("n03")
		c.Settle()
		if got := c.Spend(key, quota, 20); got != 4 {
			t.Errorf("%d more tokens spent after the death of the holder, want 4", got)
		}
		if got := c.Spend(sync.Key, quota, 20); got != 4 {
			t.Errorf("%d more tokens spent after the death of the holder right after a sync admission, want 4", got)
		}
	})
}

// A check waits for the next holder, and a sync check for the next heir. The failover needs all
// holders to notice the crash, so the bound relies on their broken connections, not on heartbeats.
func TestChecksWaitForFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wires *clustertest.Wires
		c := clustertest.StartWith(t, clustertest.Setup{Transport: func(n *clustertest.Net, host string) protocol.Transport {
			if wires == nil {
				wires = clustertest.NewWires(n)
				wires.ReportsDisconnects = true
			}
			return wires.Transport(host)
		}}, names(5)...)
		time.Sleep(2 * time.Second)
		quota := limit(t, "quota 10")
		n := c.Node("n01")
		kept := bucket.Request{Key: c.KeyAt("n02", "kept"), Limit: quota, Cost: 1, Durability: bucket.Sync}
		at, err := n.Locate(kept.Key)
		if err != nil {
			t.Fatal(err)
		}
		heir := string(at.Heir)
		if heir == "n01" {
			n = c.Node("n00")
		}
		held := bucket.Request{Key: c.KeyAt(heir, "held"), Limit: quota, Cost: 1}
		c.Kill(heir)
		var asked sync.WaitGroup
		for _, r := range []bucket.Request{held, kept} {
			asked.Go(func() {
				began := time.Now()
				if d, err := n.Check(context.Background(), r); err != nil || !d.Allowed || d.Degraded ||
					time.Since(began) > 200*time.Millisecond {
					t.Errorf("Check(%+v) = %+v, %v after %v, want the response of a holder within 200ms", r, d, err, time.Since(began))
				}
			})
		}
		asked.Wait()
	})
}

// The forwarding node learns of the crash before the heir does.
func TestChecksWaitForFailoverAfterKnownCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, names(5)...)
		time.Sleep(2 * time.Second)
		n := c.Node("n01")
		r := bucket.Request{Key: c.KeyAt("n03", "held"), Limit: limit(t, "quota 10"), Cost: 1}
		other := r
		other.Key = c.KeyAt("n03", "other")
		c.Kill("n03")
		go n.Check(context.Background(), other) // makes n find out that n03 is dead
		for len(n.Status().Members) == 5 {
			time.Sleep(time.Millisecond)
		}
		if d, err := n.Check(context.Background(), r); err != nil || !d.Allowed || d.Degraded {
			t.Errorf("Check = %+v, %v, want the response of a holder", d, err)
		}
	})
}

// Only the side with the quorum decides. Afterward each key has one holder, and its quota was not exceeded.
func TestNetworkPartitionAndHeal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, names(5)...)
		quota := limit(t, "quota 100")
		small, large := c.Node("n00"), c.Node("n04")
		keys := []string{c.KeyAt("n01", "small"), c.KeyAt("n03", "large")} // the heir of n01 is on the larger side
		check := func(n *cluster.Node, key string, times int) (allowed, degraded int) {
			for range times {
				d, err := n.Check(context.Background(), bucket.Request{Key: key, Limit: quota, Cost: 1, OnLost: bucket.Deny})
				if err != nil {
					t.Fatal(err)
				}
				if d.Allowed {
					allowed++
				}
				if d.Degraded {
					degraded++
				}
			}
			return allowed, degraded
		}
		spent := map[string]int{}
		for _, key := range keys {
			spent[key], _ = check(large, key, 30)
		}
		time.Sleep(100 * time.Millisecond)
		c.Cut("n00", "n01")
		time.Sleep(15 * time.Second)
		for _, key := range keys {
			if allowed, degraded := check(small, key, 10); allowed != 0 || degraded != 10 {
				t.Errorf("%s on the smaller side: %d of 10 allowed, %d degraded; want all denied by the rule", key, allowed, degraded)
			}
			allowed, degraded := check(large, key, 10)
			if allowed != 10 || degraded != 0 {
				t.Errorf("%s on the larger side: %d of 10 allowed, %d degraded; want all allowed in full", key, allowed, degraded)
			}
			spent[key] += allowed
		}
		c.Heal()
		time.Sleep(30 * time.Second) // memberlist looks for lost members every 10 to 15 s
		c.Settle()
		for _, key := range keys {
			for _, n := range []*cluster.Node{small, large} {
				allowed, degraded := check(n, key, 100)
				if degraded != 0 {
					t.Errorf("%s after the heal: %d of 100 degraded, want none", key, degraded)
				}
				spent[key] += allowed
			}
			if spent[key] != 100 {
				t.Errorf("%s: %d allowed in all, want the quota of 100", key, spent[key])
			}
		}
	})
}

// A replaced holder does not decide until it has learned the new holders.
func TestFrozenHolderComesBack(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, names(4)...)
		quota := limit(t, "quota 50")
		key := c.KeyAt("n02", "frozen")
		frozen := c.Node("n02")
		spent := c.Spend(key, quota, 10)
		time.Sleep(100 * time.Millisecond)
		c.Freeze("n02")
		time.Sleep(10 * time.Second)
		d, err := c.Node("n00").Check(context.Background(), bucket.Request{Key: key, Limit: quota, Cost: 10})
		if err != nil || !d.Allowed || d.Degraded {
			t.Errorf("Check while the former holder is frozen = %+v, %v; want it allowed by the next one", d, err)
		}
		if d, err := frozen.Check(context.Background(),
			bucket.Request{Key: key, Limit: quota, Cost: 1, OnLost: bucket.Deny}); err != nil || !d.Degraded || d.Allowed {
			t.Errorf("Check at a node that no other one hears = %+v, %v; want it denied by the rule", d, err)
		}
		c.Thaw("n02")
		time.Sleep(30 * time.Second)
		c.Settle()
		if got := c.Spend(key, quota, 100); spent+10+got != 50 {
			t.Errorf("%d allowed in all, want the quota of 50", spent+10+got)
		}
	})
}

func TestQuickRestartRecoversBucketsFromReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, names(3)...)
		quota := limit(t, "quota 10")
		key := c.KeyAt("n01", "back")
		if got := c.Spend(key, quota, 7); got != 7 {
			t.Fatalf("%d of 7 allowed", got)
		}
		time.Sleep(100 * time.Millisecond)
		c.Kill("n01")
		c.Add("n01")
		if got := c.Spend(key, quota, 20); got != 3 {
			t.Errorf("%d more tokens after the crash, want 3", got)
		}
	})
}

// 20 ms is Envoy's default timeout. Only CPU starvation makes a handoff slower.
func TestRollingRestartMeetsShortDeadlines(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		c.Net.SetLatency(time.Millisecond)
		var callers sync.WaitGroup
		defer callers.Wait()
		for _, name := range c.Names() {
			// Callers avoid the restarting node.
			ctx, cancel := context.WithCancel(context.Background())
			for _, other := range c.Names() {
				n := c.Node(other)
				if other != name {
					callers.Go(func() { checkWithShortDeadlines(ctx, t, n, limit(t, "1000/h")) })
				}
			}
			c.Leave(name)
			c.Add(name)
			cancel()
		}
	})
}

func checkWithShortDeadlines(ctx context.Context, t *testing.T, n *cluster.Node, l bucket.Limit) {
	for i := 0; ctx.Err() == nil; i++ {
		callCtx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
		d, err := n.Check(callCtx, bucket.Request{Key: strconv.Itoa(i % 500), Limit: l, Cost: 1})
		cancel()
		if err != nil || !d.Allowed || d.Degraded {
			t.Errorf("key %d: %+v, %v, want it allowed by its holder", i%500, d, err)
		}
		time.Sleep(2 * time.Millisecond)
	}
}

// A caller above a lowered rate waits only for the next token, even after failover. Restoring the
// limit restores the usage. Quota usage always counts.
func TestLoweredLimit(t *testing.T) {
	for name, end := range map[string]func(c *clustertest.Cluster, holder string){
		"the holder stays":  func(*clustertest.Cluster, string) {},
		"the holder dies":   func(c *clustertest.Cluster, holder string) { c.Kill(holder) },
		"the holder leaves": func(c *clustertest.Cluster, holder string) { c.Leave(holder) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, "a", "b", "c")
				high, low, quota := limit(t, "10000/d"), limit(t, "100/d"), limit(t, "quota 100")
				check := func(node, key string, l bucket.Limit, cost int64) bucket.Decision {
					t.Helper()
					d, err := c.Node(node).Check(context.Background(), bucket.Request{Key: key, Limit: l, Cost: cost})
					if err != nil {
						t.Fatal(err)
					}
					return d
				}
				check("a", "k", high, 5000)
				check("a", "q", limit(t, "quota 10000"), 5000)
				for _, node := range c.Names() {
					check(node, "k", low, 1)
				}
				time.Sleep(time.Second)
				end(c, c.Holder("k"))
				c.Settle()
				for _, node := range c.Names() {
					if d := check(node, "k", low, 1); d.Allowed || d.RetryAfter > 24*time.Hour/100 {
						t.Errorf("%s: %+v; want to come again in 864s at most", node, d)
					}
					if d := check(node, "q", quota, 1); d.Allowed || d.RetryAfter != bucket.Never {
						t.Errorf("%s: %+v; want that the quota is used up", node, d)
					}
				}
				if d := check(c.Names()[0], "k", high, 1); !d.Allowed || d.Remaining < 4999 || d.Remaining > 5001 {
					t.Errorf("with the old limit again: %+v, want 4,999 left", d)
				}
			})
		})
	}
}
