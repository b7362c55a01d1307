package cluster_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
)

func TestChargeOverdrawsAtAnyNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		for _, name := range c.Names() {
			key, l := c.KeyAt("b", name), limit(t, "1/s burst 10")
			for _, cost := range []int64{8, 15} {
				if err := c.Node(name).Charge(context.Background(), bucket.Request{Key: key, Limit: l, Cost: cost}); err != nil {
					t.Fatal(err)
				}
			}
			for _, other := range c.Names() {
				d, err := c.Node(other).Check(context.Background(), bucket.Request{Key: key, Limit: l, Cost: 1})
				if err != nil || d.Allowed || d.RetryAfter.Round(time.Second) != 14*time.Second {
					t.Errorf("23 of 10 charged at %s: %s returns %+v, %v, want a token after 14s", name, other, d, err)
				}
			}
		}
	})
}

func TestChargeSurvivesCancellationAndHolderLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		l := limit(t, "quota 100")
		left := func(when, key string, want int64) {
			t.Helper()
			if d, err := c.Node("a").Peek(context.Background(), key, l); err != nil || d.Remaining != want || d.Degraded {
				t.Errorf("%s: %+v, %v, want %d left", when, d, err, want)
			}
		}
		ended, cancel := context.WithCancel(context.Background())
		cancel()
		key := c.KeyAt("b", "hung up")
		if err := c.Node("a").Charge(ended, bucket.Request{Key: key, Limit: l, Cost: 30}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		left("after its caller hung up", key, 70)

		key = c.KeyAt("b", "silent")
		c.Freeze("b")
		if err := c.Node("a").Charge(context.Background(), bucket.Request{Key: key, Limit: l, Cost: 30}); err != nil {
			t.Fatal(err)
		}
		c.Thaw("b") // b reads the first request late, then its retry
		time.Sleep(time.Second)
		left("after the holder was silent", key, 70)

		key = c.KeyAt("b", "dead")
		c.Kill("b")
		if err := c.Node("a").Charge(context.Background(), bucket.Request{Key: key, Limit: l, Cost: 30}); err != nil {
			t.Fatal(err)
		}
		c.Settle()
		time.Sleep(time.Second)
		left("after the holder died", key, 70)
	})
}

func TestChargeWithIDIsIdempotent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		key, l := c.KeyAt("b", "key"), limit(t, "quota 100")
		for _, name := range c.Names() {
			if err := c.Node(name).Charge(context.Background(), bucket.Request{Key: key, Limit: l, Cost: 30, ID: "x"}); err != nil {
				t.Fatal(err)
			}
		}
		if d, err := c.Node("a").Peek(context.Background(), key, l); err != nil || d.Remaining != 70 {
			t.Errorf("%+v, %v, want 70 left", d, err)
		}
		if err := c.Node("a").Charge(context.Background(), bucket.Request{Key: key, Limit: l, Cost: -1}); !errors.Is(err, bucket.ErrCost) {
			t.Errorf("a negative cost: %v, want ErrCost", err)
		}
	})
}

// The charges of an outage need longer to arrive than the node needs to hand off its partitions.
func TestLeaveDeliversPendingCharges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, clustertest.Setup{
			Config: func(c *cluster.Config) { c.Transport = slowChargeTransport{c.Transport} },
		}, "a", "b", "c")
		const charges = 1500
		l, key := limit(t, "quota 10000"), c.KeyAt("b", "k")
		c.Cut("a")
		time.Sleep(5 * time.Second)
		var callers sync.WaitGroup
		node := c.Node("a")
		for range charges {
			callers.Go(func() {
				if err := node.Charge(context.Background(), bucket.Request{Key: key, Limit: l, Cost: 1}); err != nil {
					t.Error(err)
				}
			})
		}
		callers.Wait()
		c.Heal()
		for !node.Status().Deciding {
			time.Sleep(10 * time.Millisecond)
		}
		c.Leave("a")
		if d, err := c.Node("b").Peek(context.Background(), key, l); err != nil || d.Remaining != l.Burst-charges {
			t.Errorf("after the leave: %+v, %v, want %d left", d, err, l.Burst-charges)
		}
	})
}
