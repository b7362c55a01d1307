package cluster

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Under bucket.Share, a node that cannot reach a key's holder admits its share, an equal fraction
// of the limit. The holder fetches these charges with a peer request of type OpCollect.

// After a stall, a holder collects charges only for limits under which bucket.Share may have
// admitted requests.
func TestStallDelaysOnlyFastLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, r, collects := newTickedHolder(t)
		hasAnnounced := true
		time.Sleep(400 * time.Millisecond) // longer than an idle tick
		n.tickCore(&hasAnnounced)
		for _, c := range []struct {
			limit    string
			collects bool
		}{{"100/m", false}, {"quota 10000 per day", false}, {"1000/s", true}} {
			d, err := n.Check(context.Background(), bucket.Request{Key: r.Key, Limit: limitOf(t, c.limit), Cost: 1})
			if err != nil || !d.Allowed || d.Degraded {
				t.Errorf("%s: %+v, %v; want it allowed by its holder", c.limit, d, err)
			}
			if got := collects.Load(); got > 0 != c.collects {
				t.Errorf("%s: %d requests for charges, want some: %v", c.limit, got, c.collects)
			}
		}
	})
}

// In a busy process, requests run while the tick waits in the run queue.
func TestLateTickDelaysOnlyFastLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, r, _ := newTickedHolder(t)
		time.Sleep(400 * time.Millisecond)
		if !n.driver.IsLate(n.self.now()) {
			t.Fatal("the tick is not late, which this test needs")
		}
		r.Limit = limitOf(t, "100/m")
		began := time.Now()
		if d, err := n.Check(t.Context(), r); err != nil || !d.Allowed || d.Degraded || time.Since(began) > 0 {
			t.Errorf("local check: %+v, %v after %v, want it allowed immediately", d, err, time.Since(began))
		}
		for limit, want := range map[string]protocol.ResponseStatus{"100/m": protocol.Decided, "1000/s": protocol.NotHolder} {
			r.Limit = limitOf(t, limit)
			if got := serveTake(n, &r); got != want {
				t.Errorf("forwarded check under %s: status %v, want %v", limit, got, want)
			}
		}
	})
}

// Consecutive stalls count as one long stall, so its charges are collected before they can matter.
func TestAlwaysLateHolderKeepsDeciding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, r, collects := newTickedHolder(t)
		r.Limit = limitOf(t, "100/m")
		hasAnnounced := true
		for i := range 20 {
			time.Sleep(330 * time.Millisecond)
			if got := serveTake(n, &r); got != protocol.Decided {
				t.Errorf("before tick %d: status %v, want Decided", i, got)
			}
			synctest.Wait()
			n.tickCore(&hasAnnounced)
		}
		if collects.Load() == 0 {
			t.Error("the holder never collected charges")
		}
	})
}

// serveTake has n serve r for a peer.
func serveTake(n *Node, r *bucket.Request) protocol.ResponseStatus {
	reqs := []protocol.Request{{Op: protocol.OpTake, Checks: []protocol.Check{{Partition: n.peers.View().Table.Partition(ring.Hash(r.Key)), Request: *r}}}}
	n.Handle("b", reqs)
	return reqs[0].Response.Status
}

// newTickedHolder returns a node that has just ticked, a request for a key that it holds, and the
// count of its requests for charges.
func newTickedHolder(t *testing.T) (*Node, bucket.Request, *atomic.Int64) {
	t.Helper()
	collects := new(atomic.Int64)
	n, _, r := scriptedNode(t, func(_ ring.Member, req *protocol.Request) error {
		if req.Op == protocol.OpCollect {
			collects.Add(1)
		}
		req.Response = protocol.Response{Status: protocol.Decided}
		return nil
	})
	hasAnnounced := true
	for range 5 {
		n.tickCore(&hasAnnounced)
		time.Sleep(timing.Tick)
	}
	for i := 0; !n.driver.Holds(n.peers.View().Table.Partition(ring.Hash(r.Key))); i++ {
		r.Key = fmt.Sprint("own/", i)
	}
	collects.Store(0)
	return n, r, collects
}
