package gossip

import (
	"net"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	// An exchange over TCP waits in the run queues of both ends about four times. The allowance is
	// twice that, because the waits vary.
	runQueueWaits = 8
	maxAllowance  = 8 * time.Second

	// minRunQueueWait is two of Go's time slices. A shorter wait does not indicate starvation.
	minRunQueueWait = 20 * time.Millisecond
)

// A loadAwareTransport extends the timeouts of memberlist's TCP exchanges while this process or its
// peers are starved of CPU. memberlist suspects a member only after its fallback ping over TCP has
// failed, so a busy node probes more slowly and suspects no healthy member, as Lifeguard intends.
//
// memberlist's own health score cannot do this. It also rises when members really fail, so a high
// AwarenessMaxMultiplier delays the detection of further failures.
type loadAwareTransport struct {
	memberlist.NodeAwareTransport
	isStarved     *atomic.Bool         // receives each measurement's result
	slowRoundTrip func() time.Duration // see Gossip.SetSlowRoundTrip
	yield         func()               // runtime.Gosched, except in tests
}

func newLoadAwareTransport(t memberlist.NodeAwareTransport, isStarved *atomic.Bool, slowRoundTrip func() time.Duration) loadAwareTransport {
	return loadAwareTransport{t, isStarved, slowRoundTrip, runtime.Gosched}
}

// DialAddressTimeout measures the run queue by waiting in it once. The peer's kernel accepts a
// connection however busy its process is, so the dial gets only one slow round trip. That keeps the
// detection of a lost host fast.
func (t loadAwareTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	began := time.Now()
	t.yield()
	ownWait, roundTrip := time.Since(began), t.slowRoundTrip()
	wait := max(ownWait, roundTrip/2) // a round trip has one wait at each end
	t.isStarved.Store(wait >= minRunQueueWait)
	if wait < minRunQueueWait {
		return t.NodeAwareTransport.DialAddressTimeout(a, timeout)
	}
	conn, err := t.NodeAwareTransport.DialAddressTimeout(a, timeout+max(allowanceFor(ownWait), roundTrip))
	if err != nil {
		return nil, err
	}
	return extendedConn{conn, allowanceFor(wait)}, nil
}

func allowanceFor(wait time.Duration) time.Duration { return min(runQueueWaits*wait, maxAllowance) }

// An extendedConn adds an allowance to each deadline.
type extendedConn struct {
	net.Conn
	allowance time.Duration
}

func (c extendedConn) SetDeadline(t time.Time) error {
	if !t.IsZero() {
		t = t.Add(c.allowance)
	}
	return c.Conn.SetDeadline(t)
}

// SetSlowRoundTrip reports how long members take to respond while they are overloaded, or 0 if they
// are not. Probes then wait longer, because each false suspicion and its refutation add to the load
// of every member. It does not block.
func (g *Gossip) SetSlowRoundTrip(d time.Duration) { g.roundTrip.Store(int64(d)) }

func (g *Gossip) slowRoundTrip() time.Duration { return time.Duration(g.roundTrip.Load()) }
