package core

import (
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// While this node stands still, other nodes may admit requests by their shares. Its buckets are not charged for these until the
// nodes deliver their charges. So after a pause its partitions are in doubt for a short time.
//
// A node that is short of processor time has such pauses all the time, and must not answer each with a message to every member.
// Most limits are also too slow for a share to gain a token in a pause. So the owner decides on those, and collects the charges
// only if a request needs them.

// DoubtFor is how long after a pause the partitions are in doubt. Members that answer deliver their charges within that time.
const DoubtFor = timing.DoubtFor

// A doubt is the state of the partitions that are in doubt.
type doubt struct {
	parts  []partition
	routes *routeTable

	tickedAt   bucket.Instant // when the owner last announced its next Tick
	until      bucket.Instant // when the doubt ends; 0 if there is none
	hasParts   bool           // this node has held partitions during the doubt
	since      atomic.Int64   // the earliest Instant at which the first of the pauses may have begun
	isReported atomic.Bool    // Takeovers has had the partitions
}

// expectTick records that the owner will call Tick after the given time.
func (n *Core) expectTick(now bucket.Instant, rest time.Duration) {
	if n.Pause > 0 {
		n.doubt.tickedAt = now
		n.fence.tickBy.Store(int64(now) + int64(rest+n.Pause))
		n.fence.set(n.fence.until.Load())
	}
}

// updateDoubt puts all partitions of this node in doubt if its process was paused, and ends a doubt that has lasted long enough.
func (n *Core) updateDoubt(now bucket.Instant) {
	d := &n.doubt
	if n.IsLate(now) && len(n.order) > 0 {
		d.begin(now, d.tickedAt, n.held)
	} else if d.until != 0 && now >= d.until {
		d.end()
	}
}

// begin puts all partitions of this node in doubt. Other nodes may have taken it for lost since the given Instant. held is
// the number of these partitions.
func (d *doubt) begin(now, since bucket.Instant, held int) {
	if d.until == 0 || int64(since) < d.since.Load() {
		d.since.Store(int64(since))
	}
	d.until = now + bucket.Instant(DoubtFor)
	if held == 0 {
		return
	}
	d.hasParts = true
	for p := range d.parts {
		if q := &d.parts[p]; q.state == holding && !q.isClosed && !q.isInDoubt {
			q.isInDoubt = true
			d.routes.publish(p)
		}
	}
}

// end makes this node decide on all partitions that are in doubt.
func (d *doubt) end() {
	d.until = 0
	d.isReported.Store(false)
	if !d.hasParts {
		return
	}
	d.hasParts = false
	for p := range d.parts {
		if q := &d.parts[p]; q.isInDoubt {
			q.isInDoubt = false
			d.routes.publish(p)
		}
	}
}

// WasLate reports whether a Tick was late within the last DoubtFor. Then this node is probably short of processor time.
func (n *Core) WasLate() bool { return n.doubt.until != 0 }

// DoubtsSince reports whether this node holds p, and p is in doubt after a pause. Holds then returns false. The owner may still
// decide on a request if no share of its limit can have gained a token since the returned Instant. It is safe for concurrent use.
func (n *Core) DoubtsSince(p ring.Partition) (bucket.Instant, bool) {
	if n.routes.words[p].Load()&(1<<routeBits-1) != routeInDoubt {
		return 0, false
	}
	return bucket.Instant(n.doubt.since.Load()), true
}

// IsDoubtReported reports whether a call of ReportDoubt would do nothing, because there was one. It is safe for concurrent use.
func (n *Core) IsDoubtReported() bool { return n.doubt.isReported.Load() }

// ReportDoubt makes Takeovers return the partitions that are in doubt, so that the owner collects their charges. Open then ends the
// doubt early.
func (n *Core) ReportDoubt() {
	if n.doubt.until == 0 || n.doubt.isReported.Swap(true) {
		return
	}
	for p := range n.parts {
		if q := &n.parts[p]; q.isInDoubt {
			n.takeovers = append(n.takeovers, Takeover{ring.Partition(p), q.term})
		}
	}
}
