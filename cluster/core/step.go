package core

import (
	"github.com/noriahq/noria/bucket"
)

// Tick does the periodic work. The owner calls it every Config.Tick, unless Rest allows for a longer pause.
func (n *Core) Tick(now bucket.Instant) {
	if n.rings.table == nil {
		return
	}
	n.checkFence(now)
	n.roster.Expire(now)
	n.expireMinority(now)
	n.returning.expire(now)
	n.updateFence(now)
	n.updateDoubt(now)
	if n.Gateway { // it has no partitions, and so no work but beats
		n.sendBeats(now, n.beatInterval(now))
		return
	}
	n.scheduleRechecks(now)
	n.workOffBacklog(now)
	n.claimEarly(now)
	if c := &n.claim; c.round == 0 && len(c.orphans) == 0 && now >= min(c.claimAt, c.recheckAt) && !n.nothingToClaim {
		n.beginRound(now)
	}
	if n.lapse.isOn { // no buckets leave this node until it knows whether they are stale
		n.sendBeats(now, n.beatInterval(now))
		return
	}
	n.replicateChanges(now)
	n.paces.refill(now, &n.Config)
	n.sendBeats(now, n.beatInterval(now))
	n.turn++
	each := func(do func(now bucket.Instant, m *member)) {
		for i := range n.order { // begin with another member at each Tick
			do(now, n.order[(i+n.turn)%len(n.order)])
		}
	}
	each(n.sendFetched)
	each(n.sendHandoffs) // before whole replicas, because handoffs matter more and both use the same pace
	n.offerSaved(now)
	each(n.sendReplicas)
	each(n.sendReleases)
}

// sendQueued sends m as much of its queues as the limits allow.
func (n *Core) sendQueued(now bucket.Instant, m *member) {
	if n.lapse.isOn {
		return
	}
	n.sendFetched(now, m)
	n.sendHandoffs(now, m)
	n.sendSaved(now, m)
	n.sendReplicas(now, m)
}
