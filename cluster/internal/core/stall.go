package core

import (
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// While this node stalls, others may admit degraded requests from their share of each limit. Its
// partitions are unreconciled until those charges arrive.
//
// A CPU-starved node stalls constantly and cannot poll every member each time. Most limits also
// refill too slowly for a share to gain a token during a stall. So the caller collects charges only
// when a request needs them.

// UnreconciledFor is how long partitions stay unreconciled. Responsive members deliver their
// charges within it.
const UnreconciledFor = timing.UnreconciledFor

// A stallTracker records this node's last stall, while its partitions are unreconciled.
type stallTracker struct {
	parts  []partition
	routes *routeTable

	tickedAt   atomic.Int64   // when the next Tick was last scheduled
	until      bucket.Instant // 0 if reconciled
	hasParts   bool           // some partition was marked
	since      atomic.Int64   // earliest possible start of the first stall
	isReported atomic.Bool    // see ReportStall
}

// expectTick records that the next Tick is due after the duration rest. A Tick that is late by
// Config.StallAfter counts as a stall.
func (n *Core) expectTick(now bucket.Instant, rest time.Duration) {
	if n.StallAfter > 0 {
		n.stall.tickedAt.Store(int64(now))
		n.fence.tickBy.Store(int64(now) + int64(rest+n.StallAfter))
		n.fence.set(n.fence.until.Load())
	}
}

func (n *Core) detectStall(now bucket.Instant) {
	d := &n.stall
	if n.IsLate(now) && len(n.order) > 0 {
		d.begin(now, bucket.Instant(d.tickedAt.Load()), n.held)
	} else if d.until != 0 && now >= d.until {
		d.end()
	}
}

// begin marks all held partitions as unreconciled since the given time.
func (d *stallTracker) begin(now, since bucket.Instant, held int) {
	if d.until == 0 || int64(since) < d.since.Load() {
		d.since.Store(int64(since))
	}
	d.until = now + bucket.Instant(UnreconciledFor)
	if held == 0 {
		return
	}
	d.hasParts = true
	for p := range d.parts {
		// A partition with a closure has just failed over, and already waits for these charges.
		if q := &d.parts[p]; q.state == holding && q.closure == notClosed {
			q.closure = afterStall
			d.routes.publish(p)
		}
	}
}

func (d *stallTracker) end() {
	d.until = 0
	d.isReported.Store(false)
	if !d.hasParts {
		return
	}
	d.hasParts = false
	for p := range d.parts {
		if q := &d.parts[p]; q.closure == afterStall {
			q.closure = notClosed
			d.routes.publish(p)
		}
	}
}

// WasLate reports whether a Tick was late within UnreconciledFor, which suggests CPU starvation.
func (n *Core) WasLate() bool { return n.stall.until != 0 }

// UnreconciledSince reports whether p is held but unreconciled, in which case Holds is false. The
// caller may still serve a request if no share of its limit can have gained a token since the
// returned Instant. It is safe for concurrent use.
func (n *Core) UnreconciledSince(p ring.Partition) (bucket.Instant, bool) {
	if n.routes.words[p].Load()&(1<<routeBits-1) != routeUnreconciled {
		return 0, false
	}
	return bucket.Instant(n.stall.since.Load()), true
}

// StalledSince is UnreconciledSince, but also covers a stall that no Tick has recorded yet, during
// which Decides is false. A busy process runs requests while its Tick waits in the run queue. The
// caller must check IsDeciding. It is safe for concurrent use.
func StalledSince(n *Core, now bucket.Instant, p ring.Partition) (bucket.Instant, bool) {
	tickedAt := bucket.Instant(n.stall.tickedAt.Load()) // first, because a concurrent Tick advances it
	if n.IsLate(now) && n.Holds(p) {
		return tickedAt, true
	}
	return n.UnreconciledSince(p)
}

// IsStallReported reports whether ReportStall was called for this stall. It is safe for concurrent use.
func (n *Core) IsStallReported() bool { return n.stall.isReported.Load() }

// ReportStall adds the unreconciled partitions to Takeovers, so that the caller collects their
// charges and calls Open, which resumes serving before UnreconciledFor has passed.
func (n *Core) ReportStall() {
	if n.stall.until == 0 || n.stall.isReported.Swap(true) {
		return
	}
	for p := range n.parts {
		if q := &n.parts[p]; q.closure == afterStall {
			n.takeovers = append(n.takeovers, Takeover{ring.Partition(p), q.term})
		}
	}
}
