package core

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
	"github.com/noriahq/noria/ring"
)

// This file fails over orphans, the partitions that no member has. Their target starts from the
// newest local or fetched copy: a replica, saved buckets (from disk, or set aside), or frozen ones
// (served earlier, and kept read-only).
//
// A copy is full if it has the last snapshot that the holder announced. It is complete if it has
// also reached the watermark, the version that covers all confirmed sync changes. A copyFloor has
// those two minimum versions. Without a complete copy, the partition starts cold: its usage is
// lost.

// concludeRound begins failover once all members have responded to a claim. A partition is an
// orphan if all share one view and none has it. This node first merges every replica of the last
// term, because an heir change leaves two, both possibly incomplete.
func (n *Core) concludeRound(now bucket.Instant) {
	c := &n.claim
	if c.round == 0 || len(c.waiting) > 0 {
		return
	}
	round := c.round
	c.round = 0
	for i, p := range c.wanted {
		if q := &n.parts[p]; !c.unanswered && !c.elsewhere[i] && q.claimRound == round {
			q.othersMayHave = false
		}
	}
	// Retry later if a member was silent or has another view, or a restart still awaits holders.
	if c.inconclusive || !n.mayStartOrphans(now) || n.awaitsStragglers(now) {
		n.claimBackoff.delayClaims(now, &n.claim, &n.Config)
		return
	}
	n.claimBackoff = claimBackoff{}
	n.distrustOutlivedCopies()
	var fetch map[*member][]int
	for i, p := range c.wanted {
		q := &n.parts[p]
		if c.elsewhere[i] || !n.wantsPartition(p) || q.claimRound != round || q.term == 0 && !n.mayBootstrap(now) {
			continue
		}
		n.stashOlderReplica(now, p, q.floor.get().announced.Term) // the lost copy may lack it
		next := n.nextFetch(now, p, c.reported[i])
		if next == nil {
			c.orphans = append(c.orphans, i)
			continue
		}
		if fetch == nil {
			fetch = map[*member][]int{}
		}
		fetch[next.at] = append(fetch[next.at], p)
		q.claim().edit().expect(now, next.at, n.Retry)
	}
	for _, m := range n.order {
		if ps := fetch[m]; len(ps) > 0 {
			n.sendFetch(now, m, round, ps)
		}
	}
	mustRepeat := len(c.orphans) > 0 && n.isPremature(now)
	c.hasShownFences = c.hasShownFences || c.asksAll
	if mustRepeat {
		c.claimAt = now
		n.beginRound(now)
		return
	}
	n.startOrphans(now)
}

// isPremature reports whether a missing member may have been serving when the round began. A member
// that replied early may then have acknowledged it again, before it was ever fenced. The round only
// proves that it was fenced before the next one.
func (n *Core) isPremature(now bucket.Instant) bool {
	updateRecovery(n, now) // notices holders that are absent without evidence of an exit
	return n.claim.beganEarly || n.roster.HasSilence() && !n.claim.hasShownFences
}

// mayStartOrphans reports whether this node has a quorum and all missing members are fenced.
func (n *Core) mayStartOrphans(now bucket.Instant) bool {
	return !n.roster.OthersMayDecide(now) && n.voters.IsInView() && n.IsDeciding(now)
}

// startOrphans starts orphans up to the limit per step (backlog.go), those with waiting requests
// first. Deferring the rest is safe: nobody else starts a partition while its target responds to
// claims, and a view change or fencing clears the list.
func (n *Core) startOrphans(now bucket.Instant) {
	c, b := &n.claim, &n.backlog
	if !n.mayStartOrphans(now) {
		c.orphans = nil
	}
	b.touched = 0
	updateRecovery(n, now)
	for _, onlyAwaited := range [...]bool{true, false} {
		c.orphans = slices.DeleteFunc(c.orphans, func(i int) bool {
			p := c.wanted[i]
			if b.touched >= maxStepCopies || onlyAwaited && !b.awaited.has(p) {
				return false
			}
			if n.wantsPartition(p) && n.nextFetch(now, p, c.reported[i]) == nil {
				n.startOrphan(now, p, c.reported[i])
			}
			return true
		})
	}
	if len(c.orphans) == 0 {
		n.branchHeld(now)
	}
}

// nextFetch returns the newest reported copy of p that a failover still needs, or nil. It drops an
// outdated local replica.
func (n *Core) nextFetch(now bucket.Instant, p int, reported []reportedCopy) (next *reportedCopy) {
	q, floor := &n.parts[p], n.floorOf(now, p)
	if r := q.replica.get(); r.Exists() && floor.IsOld(&r.description) {
		n.replicas.drop(p)
	}
	local := q.describeAll(now)
	compare := func(a, b description) copies.Relation {
		return floor.Compare(&partitionCopy{Description: a}, &partitionCopy{Description: b})
	}
	for i := range reported {
		r := &reported[i]
		switch {
		case r.Term() <= q.claim().get().mergedTerms[r.at.id], floor.IsOld(&r.description):
		case slices.ContainsFunc(local[:], func(o description) bool { return o.Term() > r.Term() || compare(o, r.description) == copies.Includes }):
		case slices.ContainsFunc(reported, func(o reportedCopy) bool { return compare(r.description, o.description) == copies.Included }):
		case next == nil || r.Newest().Compare(next.Newest()) > 0:
			next = r
		}
	}
	return next
}

// describeAll describes the local copies that a failover can start from, by place.
func (q *partition) describeAll(now bucket.Instant) (all [3]description) {
	all[inStore], all[inReplicas] = q.describeOwn(now), q.replica.get().description
	if q.saved().get().isJournaled {
		all[inSaved] = q.saved().get().description
	}
	return all
}

// mayBootstrap reports whether this node may start never-held partitions.
func (n *Core) mayBootstrap(now bucket.Instant) bool {
	return n.bootstrapped || n.MayBootstrap || now.Sub(n.viewAt) >= n.BootstrapWait
}

// AllHeld reports whether every partition is known to have had a holder. If so, a partition whose
// holder nobody remembers is lost rather than new.
func (n *Core) AllHeld() bool {
	if n.allHeld || n.restart.isActive { // terms from disk do not prove a running cluster
		return n.allHeld
	}
	for p := range n.parts {
		if q := &n.parts[p]; q.term == 0 && q.floor.get().announced.Term == 0 {
			return false
		}
	}
	n.allHeld = true
	return true
}

// ObserveAllHeld records another member's AllHeld. A new node needs it before serving, because it
// learns only about the partitions that it claims.
func (n *Core) ObserveAllHeld() {
	n.allHeld = true
	n.cancelRestart()
}

// newestTerm returns the highest term of the frozen buckets and the replica, or 0.
func (q *partition) newestTerm() Term { return max(q.frozen().get().Term(), q.replica.get().Term()) }

// startOrphan makes this node the holder of p, using its local copies. If they may lack spend that
// another copy has, it prepares for a later merge in two ways.
//
// It starts a new era, a range of terms. Within an era, a higher term implies all that was
// replicated at lower ones, so the other copy would be discarded as outdated.
//
// It also starts a branch (branch.go), which counts further quota spend separately, so that the
// merge can sum the spend of both copies.
func (n *Core) startOrphan(now bucket.Instant, p int, reported []reportedCopy) {
	q, floor := &n.parts[p], n.floorOf(now, p)
	n.recordTerm(p, q.floor.get().watermark.get().Term)
	local, hasLeftovers := q.describeAll(now), q.replica.get().hasLeftovers()
	n.mergeCurrent(now, p)
	own := q.describeOwn(now)
	isComplete := floor.IsComplete(&own)
	how, isPartial := Promoted, false
	switch wasHeld := q.term > 0 || n.allHeld; {
	case UpgradeOf(n).isPartial(q, wasHeld): // upgrading from a release without journals, and a holder's snapshot is missing
		how, isPartial = Founded, true
	case !wasHeld && !q.saved().get().Exists():
		how = Founded
	case wasHeld && !isComplete:
		how = Cold
	}
	// Buckets older than the lost copy would exempt their keys from the cold start, so Outdate
	// drops their rates. That includes a full copy, which in a cold start lacks later sync changes.
	isOutdated := floor.IsFull(&own) || hasLeftovers || q.state != absent && own.Full.Compare(floor.Announced) < 0
	if how == Cold && isOutdated && !floor.IsMerging {
		n.copyIn(now, p, inStore).Outdate(now)
	}
	// isExact means that the copy's last change is known, and no missing disk can have a newer one.
	isExact := isComplete && own.Last.Seq > 0 && !(own.IsFromDisk && n.mayBeBehind(floor, own.Full.Term, local[inReplicas:], reported))
	_, isUnknown := n.Store.Unknown(p)
	mayBeOnDisk := isUnknown && n.Journal != nil // the lost copy may be only on the last holder's disk
	isBranch, isMinority := mayBeOnDisk || how != Promoted || isComplete && !isExact, n.isMinority(now)
	term := n.orphanTerm(now, q, how, isExact && !isBranch && !isMinority && !n.lacksEra(p, own.Term()))
	// Voters that were dropped without consensus may still be serving. This side may then be a
	// minority. Even if it is a quorum, two dropped voters may have confirmed changes as holder and
	// heir. A quorum then branches too, but stays in its era, so that a successor that misses this
	// failover still outranks it.
	mayDiverge := isMinority || len(n.minority.dropped) > 1
	if isBranch || mayDiverge && n.Journal != nil {
		n.beginBranch(now, p, term)
	} else if mayDiverge { // usually just a crash, so branch later: it would make the failover several times as slow
		q.branchBase().set(own.Base())
		n.backlog.hasBranches = true
	}
	// Terms of different eras do not show which copy includes which, so record that explicitly.
	if isComplete && term.era() != own.Full.Term.era() && q.branchBase().get().Term == 0 {
		n.copyIn(now, p, inStore).AddAncestor(now, own.Base())
	}
	if how == Founded {
		n.clusterID = cmp.Or(n.clusterID, term)
	}
	if how == Cold || how == Founded && !isPartial && n.saved.isLost {
		n.startCold(now, p)
	}
	n.mergeSaved(now, p)
	if isPartial {
		UpgradeOf(n).markUnknown(now, p)
	}
	n.stats.countMove(how, "")
	if n.AwaitCharges && how != Founded {
		n.closePartition(p, term)
	}
	before := n.resumableReplication(q, term)
	n.becomeHolder(now, p, term)
	q.replication.edit().resume(before)
}

// resumableReplication returns the replication from before a fence, if no other node has held q since, and
// its buckets continue unchanged at term. The heir may have left the view in between.
func (n *Core) resumableReplication(q *partition, term Term) replication {
	r := q.replication.get()
	was := cmp.Or(r.heir, r.formerHeir, r.missingHeir)
	if was == nil || !q.frozen().get().isOwn || q.term != q.ownTerm || term.era() != q.term.era() {
		return replication{}
	}
	heir := n.members[was.id]
	if heir == nil || heir.boot != was.boot {
		return replication{}
	}
	return replication{heir: heir, heirSeq: r.heirSeq, heirMissedSome: r.heirMissedSome}
}

// mergeCurrent merges the replica of p into Config.Store, and the saved buckets unless they are older.
func (n *Core) mergeCurrent(now bucket.Instant, p int) {
	q, floor := &n.parts[p], n.floorOf(now, p)
	if r := q.replica.get(); r.Exists() {
		// An unfinished handoff may have left ended reservations. With the replica's higher usage, the
		// retry of a settlement would be ignored.
		if q.state == absent && q.incoming().get() != nil && floor.IsComplete(&r.description) {
			n.Store.Drop(p)
		}
		n.mergeCopy(now, p, inStore, n.exportLocal(now, p, inReplicas))
		n.replicas.drop(p)
	}
	if c := q.saved().get(); c.mayComplete(q.frozen().get().description, floor) {
		n.recordTerm(p, c.Term())
		n.mergeSaved(now, p)
	}
}

// mayBeBehind reports whether a missing voter may have a newer copy than the one from disk that a
// failover starts from. A disk may lose its last writes or be restored from a backup, so it takes
// two full copies of the term to rule that out.
func (n *Core) mayBeBehind(floor copyFloor, term Term, local []description, reported []reportedCopy) bool {
	for _, r := range reported {
		local = append(local, r.description)
	}
	full := slices.DeleteFunc(local, func(d description) bool { return !floor.IsFull(&d) || d.Full.Term < term })
	return n.voters.Seen() < n.Size() && len(full) < 2
}

// orphanTerm returns q's starting term. isExact means it starts from a replica or a current journaled copy.
func (n *Core) orphanTerm(now bucket.Instant, q *partition, how MoveCause, isExact bool) Term {
	switch term := max(q.term, q.saved().get().Term()); {
	case how == Founded && term == 0 && !n.saved.isPersistent: // no copy from an earlier cluster can turn up
		return 1
	case how == Cold, !isExact:
		return n.newEra(now, term)
	default:
		return min(term+failoverStride, maxTerm)
	}
}

// failoverStride skips the terms of handoffs that the quorum has missed. Nodes that are cut off can
// hand off among themselves until their fences end. With an equal or higher term, such a node's copy
// would later seem to include all that the quorum has spent.
const failoverStride = 8

// closePartition keeps p unserved until Open, so that requests that other nodes admitted while
// degraded can be charged first.
func (n *Core) closePartition(p int, term Term) {
	n.parts[p].closure = afterFailover
	n.takeovers = append(n.takeovers, Takeover{ring.Partition(p), term})
	n.routes.publish(p)
}

// A Takeover is a partition held at Term but not yet served, after a failover or a stall: see
// ReportStall.
type Takeover struct {
	Partition ring.Partition
	Term      Term
}

// Takeovers returns the takeovers since the last call. They require Config.AwaitCharges or
// Config.StallAfter. Holds is false for them until Open, so that the caller can first collect the
// charges that other nodes admitted while degraded.
func (n *Core) Takeovers() []Takeover {
	all := n.takeovers
	n.takeovers = nil
	return all
}

// Open starts serving the given takeovers, if this node still holds them.
func (n *Core) Open(all []Takeover) {
	for _, t := range all {
		switch q := &n.parts[t.Partition]; {
		case q.ownTerm != t.Term:
		case q.closure == afterFailover:
			q.closure = notClosed
			n.routes.publish(int(t.Partition))
		case q.closure == afterStall && n.IsStallReported():
			n.stall.end()
		}
	}
}
