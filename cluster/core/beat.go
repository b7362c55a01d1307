package core

import (
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// sendBeats sends a beat to each member whose last beat from this node is at least the given interval old, unless other messages
// have taken its place.
func (n *Core) sendBeats(now bucket.Instant, interval time.Duration) {
	for _, m := range n.order {
		if now >= n.beatDue(m, interval) && m.inflight-m.bulk < maxInflight && !n.canSkipBeat(now, m) {
			n.sendBeat(now, m)
		}
	}
}

// sendBeat asks m whether it hears this node, and reports the missing voters. One beat in each Config.Call also reports the other
// missing members.
func (n *Core) sendBeat(now bucket.Instant, m *member) {
	msg := n.reporter.newBeat(now, m)
	m.beatAt = now
	if now-m.gatewaysAt >= bucket.Instant(n.Call) {
		m.gatewaysAt, msg.Gates = now, n.reporter.strays(now)
	}
	n.queueMessage(now, m, msg)
}

// beatDue returns when m gets its next beat at the given interval; 0 means at once. A member that has the same view and has not
// answered its last beat is slow or lost, and gets no more beats than at rest. Nor does any member that knows this node, while this
// node is short of processor time.
func (n *Core) beatDue(m *member, interval time.Duration) bucket.Instant {
	if interval > 0 && (m.heardAt < m.beatAt && m.epoch == n.epoch || n.WasLate() && m.epoch != 0) {
		interval = max(interval, n.steadyBeat())
	}
	return m.beatAt + bucket.Instant(interval)
}

// nextBeat returns when the next beat is due, or the given Instant if that is earlier.
func (n *Core) nextBeat(now, latest bucket.Instant) bucket.Instant {
	interval := n.beatInterval(now)
	for _, m := range n.order {
		latest = min(latest, n.beatDue(m, interval))
	}
	return latest
}

// canSkipBeat reports whether m has answered another message since its last beat, as recently as it would answer beats at rest.
// Any answer moves the fence. But only beats report missing members, so one is sent in each Config.Call, and all are sent while
// there is news.
func (n *Core) canSkipBeat(now bucket.Instant, m *member) bool {
	return m.heardAt > m.beatAt && now.Sub(m.heardAt) < n.Fence/timing.HeartbeatsPerFence && now.Sub(m.beatAt) < n.Call && m.epoch == n.epoch &&
		!n.hasNews(now) && n.agreement.IsSteady(m.id)
}

// hasNews reports whether a member is missing, or the members have changed within the last two fences.
func (n *Core) hasNews(now bucket.Instant) bool {
	recent := now - bucket.Instant(2*n.Fence)
	return n.viewAt > recent || n.roster.HasNews(recent)
}

// togetherMost is the largest number of other members for which the nodes synchronize their beats. In a larger fleet, each node
// would have to answer too many others at once.
const togetherMost = 16

// beatInterval returns the interval at which this node sends beats. Load alone does not shorten it. Holders tell from the beats of
// a leaving gateway whether it has left or is cut off.
func (n *Core) beatInterval(now bucket.Instant) time.Duration {
	if n.Gateway && !n.leaving && (n.Size() == 0 || n.voters.IsInView()) { // otherwise its voter set may be outdated
		return n.Call
	}
	if n.Gateway || n.fence.quiet || n.IsAdmitted() && n.seesOneView() && !n.hasNews(now) {
		return n.steadyBeat()
	}
	return n.Beat
}

// steadyBeat returns the interval of beats while the members do not change. The fence outlasts three lost beats in a row.
func (n *Core) steadyBeat() time.Duration { return max(n.Fence/timing.HeartbeatsPerFence, n.Beat) }

// maxInflight bounds the cost of a silent member: if that many messages to it have no answer, this node sends it no more beats.
// Bulk messages do not count: they have their own bound, and may wait for the member's disk.
const maxInflight = 16

// Hears reports whether the member id has sent or answered a message recently: its next beat is less than Config.Fence
// overdue. Gateways do not hear each other.
func (n *Core) Hears(now bucket.Instant, id ring.Member) bool {
	var at bucket.Instant
	interval := n.Call
	switch m := n.members[id]; {
	case m != nil && m.hasSpoken && n.Gateway:
		at = m.heardAt
	case m != nil && m.hasSpoken:
		at, interval = max(m.heardAt, m.answeredAt), n.steadyBeat()
	default:
		_, at, _ = n.roster.Gateway(id)
	}
	return now.Sub(at) < interval+n.Fence
}
