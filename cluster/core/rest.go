package core

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// Rest returns how long the owner may wait before the next Tick. While there is work, that is Config.Tick. Otherwise it is the
// time until the next beat is due, at most Config.Call. Call it right after Tick. If there is work sooner, the Core calls
// Config.Wake once. The owner then has to call Tick within Config.Tick.
//
// While orphans wait for their start, or saved buckets for their merge, the result is only a fraction of Config.Tick.
func (n *Core) Rest(now bucket.Instant) time.Duration {
	rest := n.restFor(now)
	n.expectTick(now, rest)
	if len(n.claim.orphans) > 0 || n.backlog.hasMerges {
		return rest / orphanSteps
	}
	return rest
}

// restFor computes the result of Rest.
func (n *Core) restFor(now bucket.Instant) time.Duration {
	n.fence.quiet = false
	if n.Wake == nil || n.hasWork(now) {
		n.fence.resting = false
		n.fence.watches.Store(false)
		n.fence.set(n.fence.until.Load())
		return n.Config.Tick
	}
	n.fence.resting = true
	if (len(n.order) > 0 || n.Journal != nil) && !n.fence.watches.Swap(true) {
		n.fence.quick.Store(0)
		// Another goroutine may have called Decides just before watches was set, and may still change a bucket. So there is one
		// more normal Tick, which finds that change.
		return n.Config.Tick
	}
	n.fence.quiet = n.seesOneView()
	next := now + bucket.Instant(n.Call)
	if !n.Gateway {
		next = min(next, bucket.Instant(n.fence.until.Load()))
	}
	return max(n.nextBeat(now, next).Sub(now), n.Config.Tick)
}

// IsQuiet reports whether nothing happens, there are other members, and each has answered its last beat. It is false if there
// are gateways, because these get no beats. Call it after Rest.
//
// Deprecated: Nodes probe at the same rate whether or not the fleet is quiet.
func (n *Core) IsQuiet(now bucket.Instant) bool {
	if !n.fence.quiet || n.Gateway || len(n.order) == 0 || n.roster.HasGateways() {
		return false
	}
	since := now - bucket.Instant(n.steadyBeat()*3/2)
	return !slices.ContainsFunc(n.order, func(m *member) bool { return m.heardAt < since })
}

// seesOneView reports whether all other members have the same view as this node, as far as it knows. If a member does not see
// this node yet, it relies on frequent messages from this node: see awaitFence.
func (n *Core) seesOneView() bool {
	return !slices.ContainsFunc(n.order, func(m *member) bool { return m.epoch != n.epoch })
}

// hasWork reports whether the next Tick may have work other than sending beats.
func (n *Core) hasWork(now bucket.Instant) bool {
	if n.Gateway {
		return n.rings.table == nil
	}
	c := &n.claim
	if n.rings.table == nil || c.round != 0 || !n.nothingToClaim || len(n.feed.changes) > 0 || n.saved.unmerged > 0 || n.replicas.discarded > 0 || n.doubt.until != 0 {
		return true
	}
	if n.rings.self == noIndex || !n.IsDeciding(now) {
		return true
	}
	for _, m := range n.order {
		if m.draining || m.isAwaitingMessages() {
			return true
		}
	}
	return false
}

// isAwaitingMessages reports whether messages other than beats wait for m, or are under way to it.
func (m *member) isAwaitingMessages() bool {
	return m.bulk+len(m.handoffs)+len(m.replicas)+len(m.fetches.order)+len(m.offers)+len(m.saved)+len(m.releases)+len(m.changes) > 0
}

// Stir makes the owner call Tick soon if the Core rests. The caller is about to change a bucket, or has other work for ticks. It is
// safe for concurrent use, and cheap.
func (n *Core) Stir() { n.fence.stir() }
