package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A keyCaller checks one of b's keys at any of three nodes.
type keyCaller struct {
	t      *testing.T
	nodes  *clustertest.Cluster
	r      bucket.Request
	spent  int64 // tokens of the allowed checks
	leased int   // checks that leases allowed
}

func newKeyCaller(t *testing.T, l string) *keyCaller {
	t.Helper()
	fleet := clustertest.Start(t, "a", "b", "c")
	fleet.Net.SetLatency(200 * time.Microsecond)
	return &keyCaller{t: t, nodes: fleet, r: bucket.Request{Key: fleet.KeyAt("b", "key"), Limit: limit(t, l)}}
}

func (c *keyCaller) check(node string, cost int64) bucket.Decision {
	c.t.Helper()
	c.r.Cost = cost
	d, err := c.nodes.Node(node).Check(c.t.Context(), c.r)
	if err != nil || d.Degraded {
		c.t.Fatalf("%d tokens at %s: %+v, %v", cost, node, d, err)
	}
	if d.Allowed {
		c.spent += cost
	}
	if d.Source == bucket.FromLease {
		c.leased++
	}
	return d
}

// repeat expects n checks to be allowed.
func (c *keyCaller) repeat(n int, node string, cost int64) {
	c.t.Helper()
	for range n {
		if d := c.check(node, cost); !d.Allowed {
			c.t.Fatalf("%v: denied at %s after %d tokens: %+v", c.r.Limit, node, c.spent, d)
		}
		time.Sleep(2 * time.Millisecond)
	}
}

// A key under a slow limit gets its whole burst, whichever nodes its requests reach.
func TestSlowLimitIsNotLeased(t *testing.T) {
	for _, l := range []string{"100/m", "500/h", "1000/m"} {
		synctest.Test(t, func(t *testing.T) {
			c := newKeyCaller(t, l)
			for i := range c.r.Limit.Burst / 50 {
				c.repeat(50, []string{"a", "c", "b"}[i%3], 1)
			}
			if c.leased > 0 {
				t.Errorf("%s: leases allowed %d checks", l, c.leased)
			}
		})
	}
}

// A lease withholds at most one second's refill from other nodes.
func TestLeaseLeavesTheBurst(t *testing.T) {
	for cost, isLent := range map[int64]bool{1: true, 20: true, 200: false} {
		synctest.Test(t, func(t *testing.T) {
			c := newKeyCaller(t, "30000/m")
			c.repeat(100, "a", cost)
			if d := c.check("c", 30_000-c.spent-500); !d.Allowed || (c.leased > 0) != isLent {
				t.Errorf("after 100 checks of %d, of which %d were leased: %+v, want it allowed", cost, c.leased, d)
			}
		})
	}
}

// Remaining is at most a second stale, give or take one second's refill, even while another node
// charges a large cost.
func TestLeaseRemaining(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newKeyCaller(t, "1000/s burst 1000000")
		k := spendHalf(t, c.nodes, c.r.Key)
		c.spent = k.spent
		var levels []int64 // of the ideal bucket, one for each check
		for i := range 1500 {
			if i%700 == 600 {
				c.check("c", 200_000)
			}
			d := c.check("a", 1)
			k.spent = c.spent
			levels = append(levels, k.ideal())
			isTrue := false
			for _, level := range levels[max(len(levels)-400, 0):] { // 400 checks take less than a second
				isTrue = isTrue || max(level-d.Remaining, d.Remaining-level) <= 1000
			}
			if !isTrue {
				t.Fatalf("check %d: %+v, but %d tokens are left", i, d, k.ideal())
			}
			time.Sleep(2 * time.Millisecond)
		}
		if c.leased < 1400 {
			t.Errorf("leases allowed only %d checks", c.leased)
		}
	})
}

func TestSlowLimitRemainingIsExact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newKeyCaller(t, "5000/d")
		c.repeat(50, "a", 1)
		c.check("c", 4500)
		for _, node := range c.nodes.Names() {
			if d := c.check(node, 1); d.Remaining != 5000-c.spent {
				t.Errorf("%s: %+v, want %d left", node, d, 5000-c.spent)
			}
		}
	})
}

// A cached denial's level is at most a second stale.
func TestDenialRemaining(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newKeyCaller(t, "600/m")
		c.check("b", 500)
		c.check("a", 600)
		for _, elsewhere := range []int64{0, 0, 100, 0} {
			before := c.check("b", elsewhere)
			time.Sleep(time.Second)
			for _, source := range []bucket.Source{bucket.FromHolder, bucket.FromDenial} {
				d := c.check("a", 600)
				if d.Source != source || d.Remaining != before.Remaining+10 ||
					(before.ResetAfter-time.Second-d.RetryAfter).Abs() > time.Millisecond {
					t.Errorf("a second after %+v: %+v, want 10 tokens more, from the %v", before, d, source)
				}
			}
			time.Sleep(100*time.Millisecond - 400*time.Microsecond)
		}
	})
}

// With leases outstanding, RetryAfter is sufficient, and off by at most a second.
func TestLeaseRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newKeyCaller(t, "1000/s burst 1000000")
		k := spendHalf(t, c.nodes, c.r.Key)
		c.repeat(300, "a", 2)
		k.spent += c.spent
		cost := k.ideal() + 3000
		d := c.check("c", cost)
		if c.leased == 0 || d.Allowed || (d.RetryAfter-3*time.Second).Abs() > time.Second {
			t.Fatalf("%+v after %d leased checks, want a denial for 2 to 4 s", d, c.leased)
		}
		time.Sleep(d.RetryAfter)
		if d := c.check("c", cost); !d.Allowed {
			t.Errorf("after RetryAfter: %+v", d)
		}
	})
}

// Lowering a limit costs at most one second's refill at the old rate.
func TestLeaseLoweredLimit(t *testing.T) {
	for old, most := range map[string]int64{"10000/d": 0, "100/s burst 10000": 100} {
		synctest.Test(t, func(t *testing.T) {
			c := newKeyCaller(t, old)
			c.repeat(50, "a", 1)
			c.r.Limit = limit(t, "200/d")
			if d := c.check("c", 200-c.spent-most); !d.Allowed || (c.leased > 0) != (most > 0) {
				t.Errorf("%s: %+v after %d leased checks, want it allowed", old, d, c.leased)
			}
		})
	}
}

// Rolling restarts cost a leased key one second's refill in total, and a slow limit nothing.
func TestLeaseRollingRestarts(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		c := newKeyCaller(t, "1000/s burst 1000000")
		k := spendHalf(t, c.nodes, c.r.Key)
		slow := &keyCaller{t: t, nodes: c.nodes, r: bucket.Request{Key: c.nodes.KeyAt("b", "slow"), Limit: limit(t, "1/d burst 1000000")}}
		for _, next := range []string{"d", "e", "f", "g", "h", "i", "j", "k"} {
			holder := c.nodes.Holder(k.key)
			c.nodes.Add(next)
			for _, node := range c.nodes.Names() {
				slow.repeat(20, node, 500)
			}
			for range 100 {
				for _, node := range c.nodes.Names() {
					c.repeat(1, node, 5)
				}
			}
			c.nodes.Leave(holder)
		}
		time.Sleep(2 * time.Second)
		k.spent += c.spent
		if lost := k.lost(); lost < 0 || lost > 1000 || c.leased == 0 {
			t.Errorf("%d tokens are lost after %d leased checks, want 1000 at most", lost, c.leased)
		}
		if d := slow.check("k", 0); d.Remaining != 1_000_000-slow.spent {
			t.Errorf("a slow limit: %+v, want %d left", d, 1_000_000-slow.spent)
		}
	})
}
