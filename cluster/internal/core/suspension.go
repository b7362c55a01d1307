package core

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

// A suspension is a grace period in which a fenced node keeps its partitions without serving them
// (rule 14 in doc.go). CPU starvation can fence healthy nodes, and reclaiming and re-replicating
// every partition would fence more.
type suspension struct {
	isActive bool
	since    bucket.Instant

	departures uint64 // at the start; changes whenever a voter stops counting
}

// maxSuspension is in units of the fence.
const maxSuspension = 4

// onFenceExpired stops serving, by suspension if possible.
func (n *Core) onFenceExpired(now bucket.Instant) {
	l := &n.suspension
	if !n.stopped && n.held > 0 {
		*l = suspension{isActive: true, since: min(now, bucket.Instant(n.fence.until.Load())), departures: n.roster.Departures()}
		n.stopped = true
		n.stats.counts.Fenced++
		n.fence.set(int64(l.since))
		n.journalPending(now)
		for _, m := range n.order {
			m.isWitness = m.remoteSession != 0
		}
	}
	if !n.mayStaySuspended(now) {
		n.stopDeciding(now) // gives up the partitions
	}
}

// mayStaySuspended reports whether this node may still resume. After departures, a quorum need not
// overlap one that has replaced this node.
func (n *Core) mayStaySuspended(now bucket.Instant) bool {
	l := &n.suspension
	return l.isActive && l.departures == n.roster.Departures() && n.voters.IsInView() &&
		now.Sub(l.since) < maxSuspension*n.roster.Fences().Timeout() &&
		n.SteppedDown() != n.Self // its partitions move anyway, and clients must follow
}

// tryResume resumes if a quorum of witnesses, members that never dropped this node, responds. It
// returns false while still suspended.
func (n *Core) tryResume(now bucket.Instant) bool {
	if !n.suspension.isActive {
		return true
	}
	if !n.mayStaySuspended(now) {
		n.stopDeciding(now)
		return true
	}
	heardAt := n.voters.ConfirmedAt(func(id ring.Member) bool { return n.members[id].isWitness })
	if heardAt == quorum.Never { // too few witnesses for a quorum
		n.stopDeciding(now)
		return true
	}
	fence := bucket.Instant(n.roster.Fences().Own())
	if heardAt <= now-fence {
		return false
	}
	n.suspension.isActive = false
	if n.StallAfter > 0 { // others may have admitted degraded requests
		n.stall.begin(now, n.suspension.since-fence, n.held)
	}
	return true
}

// learnSession aborts the suspension if a witness has had a view without this node.
func (n *Core) learnSession(now bucket.Instant, m *member, r *Reply) {
	if n.suspension.isActive && m.isWitness && r.SessionID != m.remoteSession {
		n.stopDeciding(now)
	}
	m.remoteSession = r.SessionID
}
