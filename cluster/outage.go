package cluster

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
)

// An outage is a time in which a node has no holder for any key. At a holder it lasts until more than half of the holders hear
// the node. At a gateway it lasts until the node sees more than half of them.
type outage struct {
	since     atomic.Int64 // the Instant at which the outage began, plus 1; 0 if there is none
	majority  atomic.Int64 // the number of holders that count; more than half of them are needed
	isJoining atomic.Bool  // this node waits for its admission
	isHalved  atomic.Bool  // this node sees exactly half of the holders, so the other half beyond the cut does not decide either

	// isCertain is true if this node knows that it has no majority, so that checks need not wait. It is false at a node that stood
	// still and is about to get its majority back.
	isCertain atomic.Bool
}

const (
	// certainAfter is how long an outage lasts before a node is certain of it. A fleet that is starved of processors for a
	// moment gets its majority back within that time.
	certainAfter = time.Second

	// silentFor is how long a member has to be silent before an outage counts it as unreachable.
	silentFor = messageWait / 2
)

// updateOutage records whether an outage has begun or ended. The caller holds coreMu.
func (d *driver) updateOutage(c *core.Core, now bucket.Instant) {
	o, v := &d.outage, d.view.Load()
	decides := c.IsDeciding(now)
	if d.isGateway() {
		decides = v == nil || 2*len(v.voters(c)) > c.Size() || c.Size() == 0 && len(v.holders()) > 0
	}
	o.isJoining.Store(!c.IsAdmitted())
	o.majority.Store(int64(c.Size()))
	o.isHalved.Store(!decides && c.Halved(now))
	if decides {
		o.since.Store(0)
	} else {
		o.since.CompareAndSwap(0, int64(now)+1)
	}
	start, isOut := o.start()
	isCertain := isOut && v != nil && now.Sub(start) >= certainAfter && v.lacksMajority(c, now)
	if o.isCertain.Swap(isCertain) != isCertain {
		d.waiters.wake()
	}
}

// lacksMajority reports whether at most half of the members that count are reachable.
func (v *view) lacksMajority(c *core.Core, now bucket.Instant) bool {
	if c.Size() == 0 && !c.IsAdmitted() { // no member has answered this node yet
		// Candidates count: if all holders have crashed, they are about to hold too.
		mayHold := slices.DeleteFunc(slices.Clone(v.members), func(m *member) bool { return m.Gateway && !m.Candidate })
		return countReachable(mayHold, now) <= 1
	}
	return 2*countReachable(v.voters(c), now) <= c.Size()
}

// voters returns the holders that count for the majority at c.
func (v *view) voters(c *core.Core) []*member {
	return slices.DeleteFunc(v.holders(), func(m *member) bool { return c.IsJoining(m.ID) })
}

// countReachable returns how many of the members have not been silent for silentFor.
func countReachable(members []*member, now bucket.Instant) (count int) {
	for _, m := range members {
		if now.Sub(m.lostSince(now)) < silentFor {
			count++
		}
	}
	return count
}

// start returns when the outage began, and whether there is one.
func (o *outage) start() (bucket.Instant, bool) {
	at := o.since.Load()
	return bucket.Instant(at - 1), at != 0
}
