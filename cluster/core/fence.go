package core

import (
	"math"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core/internal/quorum"
)

// awaitFence records that m may still decide although it has disappeared from the view, because the membership may be wrong. m
// stops deciding no later than Config.Fence after this node's last answer to it.
//
// If m saw members that this node does not see, it may have handed partitions to them, and this node must learn of these members
// first. m may not have reported its view yet. But new members send messages to all nodes. So if a node outside of the view has
// sent a message recently, this node also assumes that m saw others.
func (n *Core) awaitFence(now bucket.Instant, m *member) {
	if n.Gateway {
		return
	}
	drift := n.Fence / 32 // more than the difference of two clocks after that time
	sawOthers := m.epoch != n.epoch && m.epoch != 0 || now-n.strangerAt < bucket.Instant(2*n.Beat)
	until := m.answeredAt + bucket.Instant(n.Fence+drift)
	if sawOthers {
		until = max(until, min(now, until)+bucket.Instant(n.Fence)) // m has handed nothing over after its fence
	}
	n.roster.Linger(m.id, until, sawOthers)
}

// updateFence advances the agreement on voters, computes when this node must stop deciding, and stops it if that time has come.
//
// A change of the voters does not shorten the fence, because the members that have granted it wait for its end.
func (n *Core) updateFence(now bucket.Instant) {
	if n.table == nil {
		return
	}
	n.checkFence(now)
	n.agreement.Advance(now, quorum.Local{IsDrained: n.leaving && !n.Gateway && n.Drained(), IsSettled: n.founded && !n.restart.isOn && n.seesOneView()})
	for _, id := range n.roster.TakeExcused() {
		n.onExcused(now, id)
	}
	n.counted.Store(int64(n.roster.Answering()))
	n.recordHolders()
	if n.Gateway {
		return // a gateway never decides
	}
	for _, m := range n.order {
		if n.agreement.IsDue(m.id) && m.inflight < 2*maxInflight {
			n.sendBeat(now, m)
		}
	}
	if n.sealed {
		n.stopDeciding(now)
		return
	}
	until := int64(math.MaxInt64)
	if at := n.voters.ConfirmedAt(nil); at != quorum.Always {
		until = max(int64(at)+int64(n.Fence), min(n.fence.Load(), int64(now)+int64(n.Fence)))
	}
	if until <= int64(now) {
		n.endFence(now)
		return
	}
	if !n.resumeFromLapse(now) {
		return
	}
	n.setFence(until)
	wasStopped := n.stopped
	n.stopped = false
	if wasStopped { // partitions may be stale, and then no node decides on them
		n.stall, n.claim.claimAt = stall{}, min(n.claim.claimAt, now)
	}
	if wasStopped && (!n.IsAdmitted() || n.counts.Fenced == 0) {
		n.claimAll(now) // its claims so far were only questions
	}
}

// setFence sets the Instant at which this node stops deciding.
func (n *Core) setFence(until int64) {
	n.fence.Store(until)
	if n.watches.Load() {
		until = 0
	}
	n.quickFence.Store(min(until, n.tickBy.Load()))
}

// checkFence makes this node stop deciding if its fence has ended. It must run before this node handles a message or a change of
// the view.
func (n *Core) checkFence(now bucket.Instant) {
	if !n.IsDeciding(now) {
		n.endFence(now)
	}
}

// stopDeciding makes this node stop deciding. Other nodes may hold its partitions from then on.
func (n *Core) stopDeciding(now bucket.Instant) {
	n.setFence(min(int64(now), n.fence.Load()))
	if n.held == 0 && n.stopped && !n.lapse.isOn {
		return
	}
	n.lapse.isOn = false
	if !n.stopped {
		n.counts.Fenced++
	}
	n.stopped = true
	for p := range n.parts {
		switch q := &n.parts[p]; q.state {
		case holding:
			n.stopHolding(p, stale)
			n.countMove(Fenced, "")
		case sending: // these buckets must not make a receiver the holder any more
			n.makeStale(p)
		case away, stale:
		}
	}
}
