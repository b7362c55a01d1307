package core

import "github.com/noriahq/noria/bucket"

// Tick does the periodic work. Call it every Config.Tick, or as NextTick allows.
func (n *Core) Tick(now bucket.Instant) {
	if n.rings.table == nil {
		return
	}
	n.checkFence(now)     // stops serving if no quorum has responded in time
	n.roster.Expire(now)  // missing members
	n.expireMinority(now) // precautions against a split brain
	n.assemblies.expire(now)
	n.updateFence(now)
	n.confirmMinority(now)
	updateRecovery(n, now)
	n.detectStall(now)
	n.expireRoutes(now)
	if n.Gateway { // holds no partitions
		n.sendHeartbeats(now, n.heartbeatInterval(now))
		return
	}
	n.scheduleRechecks(now)
	n.processBacklog(now)
	n.claimEarly(now)
	if c := &n.claim; c.round == 0 && len(c.orphans) == 0 && now >= min(c.claimAt, c.recheckAt) && !n.nothingToClaim {
		n.beginRound(now)
	}
	if n.suspension.isActive { // quorum lost: send no buckets while they may be stale
		n.sendHeartbeats(now, n.heartbeatInterval(now))
		return
	}
	n.replicateChanges(now)
	n.pacers.refill(now, &n.Config)
	n.sendHeartbeats(now, n.heartbeatInterval(now))
	n.ticks++
	each := func(do func(now bucket.Instant, m *member)) {
		for i := range n.order { // rotate for fairness
			do(now, n.order[(i+n.ticks)%len(n.order)])
		}
	}
	each(n.sendFetched)  // replicas requested for a failover
	each(n.sendHandoffs) // takes priority over full replicas, which share the pacer
	n.offerSaved(now)    // asks holders whether they need buckets loaded from disk
	each(n.sendReplicas)
	each(n.sendReleases) // lets members drop replicas
}

func (n *Core) sendQueued(now bucket.Instant, m *member) {
	if n.suspension.isActive {
		return
	}
	n.sendFetched(now, m)
	n.sendHandoffs(now, m)
	n.sendSaved(now, m)
	n.sendReplicas(now, m)
}
