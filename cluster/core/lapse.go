package core

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

// A lapse is a time after the end of its fence in which a node keeps its partitions, without deciding on them: see rule 14.
//
// In a fleet that is short of processor time, fences end although no member is lost. If all partitions became stale then, each
// would be claimed, started and replicated again, and that work would end the next fences.
type lapse struct {
	isOn  bool
	since bucket.Instant

	departures uint64 // of the roster at that time
}

// maxLapse is the longest lapse, in units of Config.Fence.
const maxLapse = 4

// endFence makes this node stop deciding, because its fence has ended. It begins a lapse if it can.
func (n *Core) endFence(now bucket.Instant) {
	l := &n.lapse
	if !n.stopped && n.held > 0 {
		*l = lapse{isOn: true, since: min(now, bucket.Instant(n.fence.until.Load())), departures: n.roster.Departures()}
		n.stopped = true
		markFenced(n.parts, true)
		n.tally.counts.Fenced++
		n.fence.set(int64(l.since))
		for _, m := range n.order {
			m.isWitness = m.meeting != 0
		}
	}
	if !n.mayKeepLapse(now) {
		n.stopDeciding(now)
	}
}

// mayKeepLapse reports whether there is a lapse from which this node may still resume. If members stop counting, a majority of the
// rest need not overlap with one that has replaced this node.
func (n *Core) mayKeepLapse(now bucket.Instant) bool {
	l := &n.lapse
	return l.isOn && l.departures == n.roster.Departures() && now.Sub(l.since) < maxLapse*n.Fence && n.voters.IsInView() &&
		n.SteppedDown() != n.Self // its partitions move anyway, and its clients must reach their new holders
}

// resumeFromLapse ends a lapse if a majority of witnesses hears this node, and reports whether there is no lapse any more.
func (n *Core) resumeFromLapse(now bucket.Instant) bool {
	if !n.lapse.isOn {
		return true
	}
	if !n.mayKeepLapse(now) {
		n.stopDeciding(now)
		return true
	}
	heardAt := n.voters.ConfirmedAt(func(id ring.Member) bool { return n.members[id].isWitness })
	if heardAt == quorum.Never { // the witnesses are no quorum, so waiting is of no use
		n.stopDeciding(now)
		return true
	}
	if heardAt <= now-bucket.Instant(n.Fence) {
		return false
	}
	n.lapse.isOn = false
	markFenced(n.parts, false)
	if n.Pause > 0 { // other nodes may have admitted requests by their shares
		n.doubt.begin(now, n.lapse.since-bucket.Instant(n.Fence), n.held)
	}
	return true
}

// learnMeeting records the meeting that m names in its reply r. If a witness has had a view without this node, the lapse is over.
func (n *Core) learnMeeting(now bucket.Instant, m *member, r *Reply) {
	if n.lapse.isOn && m.isWitness && r.Meeting != m.meeting {
		n.stopDeciding(now)
	}
	m.meeting = r.Meeting
}
