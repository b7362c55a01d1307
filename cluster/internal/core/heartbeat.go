package core

import (
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// A node stops serving Config.Fence after a quorum last responded, so heartbeats keep it serving.

func (n *Core) sendHeartbeats(now bucket.Instant, interval time.Duration) {
	for _, m := range n.order {
		if now >= n.heartbeatDue(m, interval) && m.inflight-m.bulk < maxInflight && !n.canSkipHeartbeat(now, m) {
			n.sendHeartbeat(now, m)
		}
	}
}

// sendHeartbeat reports missing voters to m, and other missing members once per
// Config.GatewayHeartbeat.
func (n *Core) sendHeartbeat(now bucket.Instant, m *member) {
	msg := n.reporter.newHeartbeat(now, m)
	m.heartbeatAt = now
	if !n.Gateway {
		msg.mergeState = n.ownMergeState()
	}
	if now-m.gatewaysAt >= bucket.Instant(n.GatewayHeartbeat) {
		m.gatewaysAt, msg.MissingNonVoters = now, n.reporter.missingNonVoters(now)
	}
	n.queueMessage(now, m, msg)
}

// heartbeatDue returns when m's next heartbeat is due; an interval of 0 means immediately. The
// steady rate is the maximum if m shares the view but is unresponsive, or if m knows this node and
// this node is CPU-starved or its round trips are slow.
func (n *Core) heartbeatDue(m *member, interval time.Duration) bucket.Instant {
	if interval > 0 && (m.ackedAt < m.heartbeatAt && m.epoch == n.epoch || (n.WasLate() || SlowRoundTrip(n) > 0) && m.epoch != 0) {
		interval = max(interval, n.steadyHeartbeat())
	}
	return m.heartbeatAt + bucket.Instant(interval)
}

// nextHeartbeat returns when the next heartbeat is due, capped at latest.
func (n *Core) nextHeartbeat(now, latest bucket.Instant) bucket.Instant {
	interval := n.heartbeatInterval(now)
	for _, m := range n.order {
		due := n.heartbeatDue(m, interval)
		if n.canSkipHeartbeat(now, m) {
			due = max(due, min(m.ackedAt+bucket.Instant(n.Fence/timing.HeartbeatsPerFence), m.heartbeatAt+bucket.Instant(n.GatewayHeartbeat)))
		}
		latest = min(latest, due)
	}
	return latest
}

// canSkipHeartbeat reports whether another recent response from m has extended the fencing
// deadline. Only heartbeats report missing members, so one is still sent per
// Config.GatewayHeartbeat, and none is skipped during churn.
func (n *Core) canSkipHeartbeat(now bucket.Instant, m *member) bool {
	return m.ackedAt > m.heartbeatAt && now.Sub(m.ackedAt) < n.Fence/timing.HeartbeatsPerFence &&
		now.Sub(m.heartbeatAt) < n.GatewayHeartbeat && m.epoch == n.epoch &&
		!n.hasChurn(now) && n.agreement.IsSteady(m.id)
}

// hasChurn reports whether a member is missing or membership changed recently.
func (n *Core) hasChurn(now bucket.Instant) bool {
	recent := now - bucket.Instant(2*n.Fence)
	return n.viewAt > recent || n.roster.HasChurn(recent)
}

// maxAlignedPeers is the most peers with which heartbeats are aligned. More would cause response bursts.
const maxAlignedPeers = 16

// SlowRoundTrip returns an upper bound of the time in which a quorum responds to n, or 0 if that
// is too short to extend the fence. It requires exclusive access to n.
func SlowRoundTrip(n *Core) time.Duration { return n.roster.Fences().SlowRoundTrip() }

// heartbeatInterval does not depend on the request rate. A draining gateway sends more often, so
// that holders can distinguish its exit from a network partition.
func (n *Core) heartbeatInterval(now bucket.Instant) time.Duration {
	if n.Gateway && !n.leaving && (n.Size() == 0 || n.voters.IsInView()) { // otherwise its voter set may be outdated
		return max(n.gatewayHeartbeat(), SlowRoundTrip(n))
	}
	if n.Gateway {
		return max(n.steadyHeartbeat(), SlowRoundTrip(n))
	}
	// quiet means idle with converged views, and IsAdmitted that this node votes.
	if n.fence.quiet || n.IsAdmitted() && n.viewsAgree() && !n.hasChurn(now) {
		return n.steadyHeartbeat()
	}
	return n.Heartbeat
}

// minPollGap is the mean time between the heartbeats that a holder gets from all polling gateways.
// The holder may lack its quorum because it is overloaded.
const minPollGap = time.Millisecond

// gatewayHeartbeat returns a gateway's usual interval, or a shorter one while it polls.
func (n *Core) gatewayHeartbeat() time.Duration {
	if !n.isPolling {
		return n.GatewayHeartbeat
	}
	return min(max(n.steadyHeartbeat(), time.Duration(n.Counted())*minPollGap), n.GatewayHeartbeat)
}

// SetPolling sets whether this gateway waits for a holder to report that it decides. It then sends
// heartbeats more often.
func (n *Core) SetPolling(isPolling bool) {
	if isPolling && !n.isPolling {
		n.fence.endIdle()
	}
	n.isPolling = isPolling
}

// GatewayTimeout returns the longest time that a gateway expects between two responses of the holder id.
func (n *Core) GatewayTimeout(id ring.Member) time.Duration {
	return n.GatewayHeartbeat + n.roster.Fences().TimeoutOf(id)
}

// steadyHeartbeat returns the interval under stable membership. It tolerates three consecutive
// losses. It grows with an extended fence, so that heartbeats add less load to slow nodes.
func (n *Core) steadyHeartbeat() time.Duration {
	slow := min(SlowRoundTrip(n), n.roster.Fences().Own()/timing.HeartbeatsPerFence, n.GatewayHeartbeat)
	return max(n.Fence/timing.HeartbeatsPerFence, n.Heartbeat, slow)
}

// maxInflight limits outstanding messages to a silent member before heartbeats stop. Bulk messages,
// those with buckets, may wait for its disk, and have their own limit.
const maxInflight = 16

// IsResponsive reports whether id's next heartbeat is less than a fence overdue. Any message or
// response counts. Gateways have no contact with each other. A holder that has announced its exit
// counts as unresponsive, so that it leaves the view with gossip even if it still responds.
func (n *Core) IsResponsive(now bucket.Instant, id ring.Member) bool {
	return ResponsiveFor(n, now, id) > 0
}

// ResponsiveFor returns how long id stays responsive without further contact. It is negative once
// that time has passed. It requires exclusive access to n.
func ResponsiveFor(n *Core, now bucket.Instant, id ring.Member) time.Duration {
	var at bucket.Instant
	interval := n.GatewayHeartbeat
	switch m := n.members[id]; {
	case m != nil && n.agreement.IsStopping(id):
		at = quorum.Never
	case m != nil && m.hasContact && n.Gateway:
		at = m.heardAt
	case m != nil && m.hasContact:
		at, interval = m.heardAt, n.steadyHeartbeat()
	default:
		_, at, _ = n.roster.Gateway(id)
	}
	return interval + n.roster.Fences().TimeoutOf(id) - now.Sub(at)
}

// expireContacts keeps the members that are already silent from counting as responsive again,
// should a new view extend the timeouts. That would restart the wait for a lost host.
func (n *Core) expireContacts(now bucket.Instant) {
	n.noticeBlindSpot(now) // it needs to know who was responsive before a stall
	for _, m := range n.order {
		if !n.IsResponsive(now, m.id) {
			m.heardAt = quorum.Never
		}
	}
}
