package core

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// This file lets a node without work tick less often.

// NextTick returns how long to wait for the next Tick; call it right after Tick. The result is
// Config.Tick while there is work, and a fraction of that during a failover or merge backlog. When
// idle it is the time to the next heartbeat, at most Config.GatewayHeartbeat. If work arrives
// sooner, the Core calls Config.Wake, and Tick must follow within Config.Tick.
func (n *Core) NextTick(now bucket.Instant) time.Duration {
	rest := n.idleFor(now)
	n.expectTick(now, rest)
	if len(n.claim.orphans) > 0 || n.backlog.hasMerges || n.backlog.hasBranches || n.forks.isDue {
		return rest / orphanSteps // several short Ticks per interval
	}
	return rest
}

func (n *Core) idleFor(now bucket.Instant) time.Duration {
	n.fence.quiet = false
	if n.Wake == nil || n.hasWork(now) {
		n.fence.idle = false
		n.fence.wakeArmed.Store(false)
		n.fence.set(n.fence.until.Load())
		return n.Config.Tick
	}
	n.fence.idle = true
	if (len(n.order) > 0 || n.Journal != nil) && !n.fence.wakeArmed.Swap(true) {
		n.fence.fastUntil.Store(0) // sends requests to the slow path, which checks wakeArmed
		// Steady calls of Decides thus keep the Ticks regular, and so reveal a stall between two calls.
		return n.Config.Tick
	}
	n.fence.quiet = n.viewsAgree()
	next := now + bucket.Instant(n.GatewayHeartbeat)
	if !n.Gateway {
		next = min(next, bucket.Instant(n.fence.until.Load()))
	}
	return max(n.nextHeartbeat(now, next).Sub(now), n.Config.Tick)
}

// viewsAgree reports whether all members are known to share this node's view. Until then they rely
// on frequent messages: see awaitFence.
func (n *Core) viewsAgree() bool {
	return !slices.ContainsFunc(n.order, func(m *member) bool { return m.epoch != n.epoch })
}

// afterMessage wakes an idle Core. If isChanges, the message had only changes, which were all
// confirmed, so it wakes the Core only if there is other work.
func (n *Core) afterMessage(now bucket.Instant, isChanges bool) {
	if n.fence.idle && (!isChanges || n.hasWork(now)) {
		n.fence.endIdle()
	}
}

// hasWork ignores heartbeats, and changes that wake the Core themselves.
func (n *Core) hasWork(now bucket.Instant) bool {
	if n.Gateway {
		return n.rings.table == nil
	}
	c := &n.claim // this node's request for the partitions that it should hold
	if n.rings.table == nil || c.round != 0 || !n.nothingToClaim || n.saved.unmerged > 0 || n.forks.isDue ||
		n.replicas.discarded > 0 || n.stall.until != 0 || len(n.feed.changes) > 0 && n.hasChurn(now) {
		return true
	}
	if n.rings.self == noIndex || !n.IsDeciding(now) { // out of the ring, or without a quorum
		return true
	}
	for _, m := range n.order {
		if m.draining || m.hasPendingMessages() {
			return true
		}
	}
	return false
}

// hasPendingMessages covers queued and in-flight messages other than heartbeats and sent changes.
func (m *member) hasPendingMessages() bool {
	return m.bulk-m.changing+len(m.handoffs)+len(m.replicas)+len(m.fetches.order)+len(m.offers)+len(m.saved)+len(m.releases)+len(m.changes) > 0
}

// WakeIfIdle wakes an idle Core before work that needs a Tick. It is cheap and safe for concurrent use.
func (n *Core) WakeIfIdle() { n.fence.wakeIfArmed() }
