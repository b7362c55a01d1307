package core

import (
	"math"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
)

// A fence publishes the deadline until which this node may serve. Responses from a quorum extend
// it. Serving a request also wakes an idle tick loop.
type fence struct {
	config *Config

	until     atomic.Int64 // an Instant; see set
	wakeArmed atomic.Bool  // the next request must call Config.Wake
	tickBy    atomic.Int64 // a later Tick indicates a stall
	fastUntil atomic.Int64 // min(until, tickBy), or 0 while wakeArmed
	idle      bool         // the tick loop has slowed down for lack of work
	quiet     bool         // heartbeats use the steady interval
}

func (f *fence) isDeciding(now bucket.Instant) bool { return int64(now) < f.until.Load() }

func (f *fence) isLate(now bucket.Instant) bool { return int64(now) >= f.tickBy.Load() }

// wakeIfArmed is safe for concurrent use.
func (f *fence) wakeIfArmed() {
	if f.wakeArmed.Load() {
		f.wakeOnce()
	}
}

// decidesSlow is the slow path of Core.Decides.
func (f *fence) decidesSlow(now bucket.Instant) bool {
	f.wakeIfArmed()
	return f.isDeciding(now) && !f.isLate(now)
}

// set publishes the deadline, and recomputes fastUntil.
func (f *fence) set(until int64) {
	f.until.Store(until)
	if f.wakeArmed.Load() {
		until = 0
	}
	f.fastUntil.Store(min(until, f.tickBy.Load()))
}

// wakeOnce calls Config.Wake once per idle period.
func (f *fence) wakeOnce() {
	if f.wakeArmed.Swap(false) {
		f.config.Wake()
	}
}

// onChange wakes the tick loop, so that a bucket's change is replicated within Config.Tick. It is
// safe for concurrent use.
func (f *fence) onChange() {
	if f.config.Wake != nil {
		f.config.Wake()
	}
}

func (f *fence) endIdle() {
	if f.idle {
		f.idle, f.quiet = false, false
		f.wakeArmed.Store(false)
		f.config.Wake()
	}
}

// A sharedView is the last past view that this node shared with a member.
type sharedView struct {
	epoch  uint64 // hash of the view
	leftAt bucket.Instant
}

// awaitFence delays failover after m leaves the view, because failure detection may be wrong. m
// stops serving within Config.Fence of this node's last response to it.
//
// The wait is longer if m may have handed partitions to members that this node has yet to see. A
// different view suggests that, as does a recent message from a non-member, since new members
// contact all nodes. A node that never heard from m leaves that question to those that did.
func (n *Core) awaitFence(now bucket.Instant, m *member) {
	if n.Gateway {
		return
	}
	drift := n.Fence / 32 // bounds clock drift
	// Failed members disappear one by one. If m's view was this node's when m fell silent, or just before, it
	// implies no unseen members.
	isJustBehind := m.epoch == m.shared.epoch && max(m.respondedAt, m.ackedAt).Sub(m.shared.leftAt) < n.Fence/2
	sawOthers := m.epoch != n.epoch && m.epoch != 0 && !isJustBehind || m.hasContact && now-n.nonMemberAt < bucket.Instant(2*n.Heartbeat)
	until := m.respondedAt + bucket.Instant(n.Fence+drift)
	if sawOthers {
		until = max(until, min(now, until)+bucket.Instant(n.Fence)) // m hands nothing off once fenced
	}
	n.roster.AwaitFence(m.id, until, sawOthers)
}

// updateFence advances consensus on who votes, recomputes the deadline and enforces it. A voter
// change never shortens the deadline, because the members that granted it wait for it.
func (n *Core) updateFence(now bucket.Instant) {
	if n.rings.table == nil {
		return
	}
	n.checkFence(now)
	n.agreement.Advance(now, quorum.Local{
		IsDrained: n.leaving && !n.Gateway && n.Drained(), IsSettled: n.bootstrapped && !n.restart.isActive && n.viewsAgree(),
		IsSealed: n.sealed, HasCopies: n.saved.unmerged > 0, ViewsAgree: sharesView(n.order, n.epoch),
		MayExtend: !n.Gateway,
	})
	n.shutdown.Watch(now)
	for _, id := range n.roster.TakeExcluded() { // voters dropped without consensus
		n.onExcluded(now, id)
	}
	n.counted.Store(int64(n.roster.ShareCount())) // the nodes that split a limit while degraded
	n.recordHolders()
	if n.Gateway {
		return
	}
	for _, m := range n.order {
		if n.agreement.IsDue(m.id) && m.inflight-m.bulk < 2*maxInflight {
			n.sendHeartbeat(now, m)
		}
	}
	if n.sealed { // stopped permanently, for shutdown
		n.stopDeciding(now)
		return
	}
	until := int64(math.MaxInt64)
	// at is when a quorum last heard this node, or Always if it is a quorum alone.
	if at := n.voters.ConfirmedAt(nil); at != quorum.Always {
		length := int64(n.roster.Fences().Own())
		until = max(int64(at)+length, min(n.fence.until.Load(), int64(now)+length))
	}
	if until <= int64(now) {
		n.onFenceExpired(now)
		return
	}
	if !n.tryResume(now) { // it keeps its partitions without serving, and may have been replaced
		return
	}
	n.fence.set(until)
	wasStopped := n.stopped
	n.stopped = false
	if wasStopped { // stale partitions are unserved until claimed
		n.claimBackoff, n.claim.claimAt = claimBackoff{}, min(n.claim.claimAt, now)
		n.claim.distrustReplies()
	}
	if wasStopped && (!n.IsAdmitted() || n.stats.counts.Fenced == 0) {
		n.claimAll(now) // earlier claims were query-only
	}
}

// checkFence enforces the deadline. It must precede handling any message or view change.
func (n *Core) checkFence(now bucket.Instant) {
	n.noticeBlindSpot(now)
	if !n.IsDeciding(now) {
		n.onFenceExpired(now)
	}
}

// stopDeciding fences this node and marks its partitions stale: it keeps their buckets, but gives
// up ownership.
func (n *Core) stopDeciding(now bucket.Instant) {
	n.fence.set(min(int64(now), n.fence.until.Load()))
	if n.held == 0 && n.stopped && !n.suspension.isActive {
		return
	}
	n.suspension.isActive = false
	if !n.stopped {
		n.journalPending(now)
		n.stats.counts.Fenced++
	}
	n.stopped = true
	for p := range n.parts {
		switch q := &n.parts[p]; q.state {
		case holding:
			n.stopHolding(p, stale)
			n.stats.countMove(Fenced, "")
		case sending: // the handoff must not transfer ownership
			n.makeStale(p)
		case absent, stale:
			q.receipt.update((*handoffReceipt).abandon)
		}
	}
}
