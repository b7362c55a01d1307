package cluster_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/protocol"
)

// A shed check is Undecided: rejected without a verdict on its limit. Continues marks a further
// charge of a call that is already running.

// A burst beyond the capacity is partly shed, free of charge. Plain checks and running streams do not queue behind it.
func TestShedChecksAreNotCharged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wires *clustertest.Wires
		c := clustertest.StartWith(t, clustertest.Setup{Transport: func(n *clustertest.Net, host string) protocol.Transport {
			if wires == nil {
				wires = clustertest.NewWires(n)
			}
			return &slowReplication{Transport: wires.Transport(host), delay: func() time.Duration { return 30 * time.Millisecond }}
		}}, "a", "b")
		time.Sleep(2 * time.Second) // for the replicas
		n := c.Node("a")
		r := bucket.Request{
			Key: c.KeyAt("a", slowKey), Limit: bucket.Limit{Burst: 10_000}, Cost: 1, Durability: bucket.Sync, OnLost: bucket.Deny,
		}
		var callers sync.WaitGroup
		var allowed, shed atomic.Int64
		check := func(r bucket.Request, timeout time.Duration) bucket.Decision {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			d, err := n.Check(ctx, r)
			if err != nil {
				t.Error(err)
			}
			return d
		}
		for range 1000 {
			callers.Go(func() {
				if d := check(r, 120*time.Millisecond); d.Allowed {
					allowed.Add(1)
				} else if d.Shed && d.Undecided && d.RetryAfter >= time.Second {
					shed.Add(1)
				}
			})
		}
		time.Sleep(time.Millisecond)
		stream, plain := r, bucket.Request{Key: c.KeyAt("b", "plain"), Limit: r.Limit, Cost: 1, Durability: bucket.Async}
		stream.Continues = true
		if p, s := check(plain, 20*time.Millisecond), check(stream, 120*time.Millisecond); !p.Allowed || p.Degraded || !s.Allowed {
			t.Errorf("a plain check got %+v and a running stream %+v, expected both to be allowed", p, s)
		}
		callers.Wait()
		time.Sleep(time.Second) // for the refunds
		r.Cost = 0
		charged := r.Limit.Burst - check(r, time.Second).Remaining
		if shed.Load() == 0 || uint64(shed.Load()) != n.Stats().Shed || allowed.Load() < 64 || charged != allowed.Load()+1 {
			t.Errorf("%d checks were allowed and %d shed; %d are charged, and %d counted as shed",
				allowed.Load()+1, shed.Load(), charged, n.Stats().Shed)
		}
	})
}
