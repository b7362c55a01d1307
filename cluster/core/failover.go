package core

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// This file restarts orphans. Their target starts from the newest replica or from saved buckets. If
// no copy is complete and has reached the watermark, the partition starts cold.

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
		if q := &n.parts[p]; !c.unanswered && !c.elsewhere[i] && q.claim.round == round {
			q.othersMayHave = false
		}
	}
	// Retry later if a member was silent or has another view, or a restart still awaits holders.
	if c.inconclusive || !n.mayStartOrphans(now) || n.awaitsStragglers(now) {
		n.claimBackoff.delayClaims(now, &n.claim, &n.Config)
		return
	}
	n.claimBackoff = claimBackoff{}
	var fetch map[*member][]int
	for i, p := range c.wanted {
		q := &n.parts[p]
		if c.elsewhere[i] || !n.wantsPartition(p) || q.claim.round != round || q.term == 0 && !n.mayBootstrap(now) {
			continue
		}
		// An evacuated copy may have lost exactly the buckets that are frozen here.
		if q.saved.isJournaled && n.saved.stashFrozen(now, p, q.saved.term) {
			n.dropBuckets(p)
		}
		n.saved.stashReplica(now, p, q.floor.announced.term, &n.replicas) // the lost copy may lack it
		n.replicas.skipSuperseded(p, &c.replicas[i])
		m := n.nextReplica(p, c.replicas[i])
		if m == nil {
			c.orphans = append(c.orphans, i)
			continue
		}
		if fetch == nil {
			fetch = map[*member][]int{}
		}
		fetch[m] = append(fetch[m], p)
		q.claim.expect(now, m, n.Retry)
	}
	for _, m := range n.order {
		if ps := fetch[m]; len(ps) > 0 {
			n.sendFetch(now, m, round, ps)
		}
	}
	n.startOrphans(now)
}

// skipSuperseded excludes copies that a newer local one includes. best is the newest unmerged remote replica.
func (s *replicaStore) skipSuperseded(p int, best *replica) {
	q := &s.parts[p]
	saved := q.saved.describe()
	if q.saved.exists() && q.saved.isJournaled {
		q.claim.origin.add(q, saved, true)
	}
	if q.replica.exists() {
		q.claim.origin.add(q, q.replica.describe(), true)
	}
	if q.claim.origin.supersedes(q, *best) {
		*best = replica{}
	}
	if q.replica.exists() && q.claim.origin.supersedes(q, q.replica.describe()) {
		s.drop(p)
	}
	q.saved.setSuperseded(q.claim.origin.supersedes(q, saved))
}

// mayStartOrphans reports whether this node has a quorum and all missing members are fenced.
func (n *Core) mayStartOrphans(now bucket.Instant) bool {
	return !n.roster.OthersMayDecide(now) && n.voters.IsInView() && n.IsDeciding(now)
}

// startOrphans starts one step's worth of orphans, awaited ones first. Deferring the rest is safe:
// nobody else starts a partition while its target responds to claims, and a view change or fencing
// clears the list.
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
			if n.wantsPartition(p) && n.nextReplica(p, c.replicas[i]) == nil {
				n.startOrphan(now, p)
			}
			return true
		})
	}
}

// nextReplica returns the member to fetch p from, or nil. best is the newest remote replica.
// Outdated replicas are skipped, and dropped if local.
func (n *Core) nextReplica(p int, best replica) *member {
	q := &n.parts[p]
	if own := q.replica.describe(); q.replica.exists() && own.isOld(q.floor.announced) {
		n.replicas.drop(p)
	}
	if best.at == nil || best.isOld(q.floor.announced) || best.last.term < q.newestTerm() || q.hasAllOf(best.last.term) {
		return nil
	}
	if q.saved.includes(best) {
		return nil
	}
	q.claim.onFetch(best, q.floor.announced)
	return best.at
}

// hasAllOf reports whether this node has a holder's final state at term or later. Merging a replica
// of that term could only undo resets and refunds.
func (q *partition) hasAllOf(term Term) bool {
	return q.state != absent && q.frozen.heldTerm >= term
}

// mayBootstrap reports whether this node may start never-held partitions.
func (n *Core) mayBootstrap(now bucket.Instant) bool {
	return n.bootstrapped || n.Founder || now.Sub(n.viewAt) >= n.Found
}

// AllHeld reports whether every partition is known to have had a holder. If so, a partition whose
// holder nobody remembers is lost rather than new.
func (n *Core) AllHeld() bool {
	if n.allHeld || n.restart.isActive { // terms from disk do not prove a running cluster
		return n.allHeld
	}
	for p := range n.parts {
		if q := &n.parts[p]; q.term == 0 && q.floor.announced.term == 0 {
			return false
		}
	}
	n.allHeld = true
	return true
}

// HearAllHeld records another member's AllHeld. A new node needs it before serving, because it
// learns only about the partitions that it claims.
func (n *Core) HearAllHeld() {
	n.allHeld = true
	n.cancelRestart()
}

// newestTerm returns the highest term of the local buckets and replica, or 0.
func (q *partition) newestTerm() Term {
	if q.state != absent {
		return max(q.replica.term, q.ownTerm)
	}
	return q.replica.term
}

// startOrphan makes this node the holder of p, using its local copies. If they may lack spend, it
// starts an era and a branch.
func (n *Core) startOrphan(now bucket.Instant, p int) {
	q := &n.parts[p]
	isCurrent := q.reachesWatermark()
	n.recordTerm(p, q.floor.watermark.term)
	if isCurrent && q.hasAbortedImport() { // leftovers of an unfinished handoff
		n.Store.Drop(p)
	}
	replica := n.replicas.merge(now, p)
	if replica {
		n.replicas.drop(p)
	}
	localTerm := Term(0) // the term of the local buckets, or 0
	if replica || q.state != absent {
		localTerm = q.ownTerm
	}
	localTerm = n.adoptSaved(now, p, localTerm)
	isCurrent = isCurrent && !q.lacksHandoff()
	complete := isCurrent && q.frozen.completeTerm > 0 && !q.frozen.isOlderThan(q.floor.announced)
	if complete && q.saved.term == localTerm && q.saved.isJournaled && !q.saved.isMixed { // a released replica
		n.saved.drop(p)
	}
	q.losses.clearOwn()
	how, since, cold := Promoted, now, false
	isPartial := false
	switch wasHeld := q.term > 0 || n.allHeld; {
	case UpgradeOf(n).isPartial(q, wasHeld): // from pre-journal snapshots, of which one is missing
		how, isPartial = Founded, true
	case q.saved.exists() && (complete || !wasHeld):
		if !replica && !q.saved.isJournaled {
			since, cold = n.Saved.Cold(p)
		}
	case !wasHeld:
		how, cold = Founded, n.saved.isLost
	case !complete:
		how = Cold
		n.markLost(now, p)
	}
	isExact := replica || complete && !q.claim.isInexact && !q.mayBeBehind(n.voters.Seen() < n.Size())
	_, isUnknown := n.Store.Unknown(p)
	mayBeOnDisk := isUnknown && n.Journal != nil // the lost copy may be only on the last holder's disk
	isBranch := mayBeOnDisk || n.isMinority(now) || how != Promoted || complete && !isExact
	term := n.orphanTerm(now, q, how, isExact && !isBranch && !n.lacksEra(p, localTerm))
	if isBranch {
		n.beginBranch(now, p, term)
	}
	if complete && term.era() != q.frozen.completeTerm.era() {
		addAncestor(now, n.Store, p, q.base()) // so that included copies are not merged again
	}
	if isBranch && how == Founded {
		n.clusterID = cmp.Or(n.clusterID, term)
	}
	if isBranch && (how == Cold || how == Founded && cold) {
		n.markUnknown(now, p)
	}
	if isPartial {
		UpgradeOf(n).markUnknown(now, p)
	}
	n.mergeSaved(now, p, localTerm)
	if cold {
		n.Store.SetCold(p, since, true)
	}
	n.stats.countMove(how, "")
	if n.AwaitCharges && how != Founded {
		n.closePartition(p, term)
	}
	n.becomeHolder(now, p, term)
}

// orphanTerm returns q's starting term. isExact means it starts from a replica or a current journaled copy.
func (n *Core) orphanTerm(now bucket.Instant, q *partition, how How, isExact bool) Term {
	switch term := max(q.term, q.saved.term); {
	case how == Founded && term == 0 && !n.saved.outlastsRuns: // no copy from an earlier cluster can turn up
		return 1
	case how == Cold, !isExact:
		return n.newEra(now, term)
	default:
		return term.next()
	}
}

// closePartition keeps p unserved until Open: see Takeovers.
func (n *Core) closePartition(p int, term Term) {
	n.parts[p].closure = afterFailover
	n.takeovers = append(n.takeovers, Takeover{ring.Partition(p), term})
	n.routes.publish(p)
}

// A Takeover is a partition held at Term but not yet served, after a failover or a stall: see ReportDoubt.
type Takeover struct {
	Partition ring.Partition
	Term      Term
}

// Takeovers returns the takeovers since the last call. They require Config.AwaitCharges or
// Config.Pause. Holds is false for them until Open, so that the caller can first collect the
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
		case q.term != t.Term:
		case q.closure == afterFailover:
			q.closure = notClosed
			n.routes.publish(int(t.Partition))
		case q.closure == afterStall && n.IsDoubtReported():
			n.stall.end()
		}
	}
}
