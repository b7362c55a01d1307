package core

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// concludeRound starts orphans once all members have answered the claim. A partition is an orphan if all members have the same
// view and each answers that it does not have the partition. This node first merges all replicas of the last term. While the heir
// changes, two members have a replica, and both may be incomplete.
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
	if c.inconclusive || !n.mayStartOrphans(now) || n.awaitsLatecomers(now) {
		n.stall.delayClaims(now, &n.claim, &n.Config)
		return
	}
	n.stall = stall{}
	var fetch map[*member][]int
	for i, p := range c.wanted {
		q := &n.parts[p]
		if c.elsewhere[i] || !n.wantsPartition(p) || q.claimRound != round || q.term == 0 && !n.mayFound(now) {
			continue
		}
		if n.Journal != nil {
			n.replicas.skipSuperseded(p, &c.replicas[i])
		}
		m := n.nextReplica(p, c.replicas[i])
		if m == nil {
			c.orphans = append(c.orphans, i)
			continue
		}
		if fetch == nil {
			fetch = map[*member][]int{}
		}
		fetch[m] = append(fetch[m], p)
		q.promisedBy, q.promisedUntil = m, now+bucket.Instant(promiseRetries*n.Retry)
	}
	for _, m := range n.order {
		if ps := fetch[m]; len(ps) > 0 {
			n.sendFetch(now, m, round, ps)
		}
	}
	n.startOrphans(now)
}

// skipSuperseded excludes the copies of the orphan p that add nothing to a newer one here. best is the newest replica at another member
// that is not merged yet.
func (s *replicaStore) skipSuperseded(p int, best *replica) {
	q := &s.parts[p]
	saved := q.savedReplica()
	if q.savedTerm > 0 && q.saved.isJournaled {
		q.origin.add(q, saved, true)
	}
	if q.replicaTerm > 0 {
		q.origin.add(q, q.ownReplica(), true)
	}
	if q.origin.supersedes(q, *best) {
		*best = replica{}
	}
	if q.replicaTerm > 0 && q.origin.supersedes(q, q.ownReplica()) {
		s.drop(p)
	}
	q.saved.isSuperseded = q.savedTerm > 0 && q.origin.supersedes(q, saved)
}

// mayStartOrphans reports whether this node decides, and no member that it does not see may do so.
func (n *Core) mayStartOrphans(now bucket.Instant) bool {
	return !n.roster.OthersMayDecide(now) && n.voters.IsInView() && n.IsDeciding(now)
}

// startOrphans starts as many orphans of the last round as one step may, first those for which requests wait. The others start in
// later steps, as if the last answer had arrived only then. That is safe: no member starts a partition while its target answers
// claims, and the list is cleared when the view changes or this node stops deciding.
func (n *Core) startOrphans(now bucket.Instant) {
	c, b := &n.claim, &n.backlog
	if !n.mayStartOrphans(now) {
		c.orphans = nil
	}
	b.touched = 0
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

// nextReplica returns the member whose replica of the orphan p this node has to merge next, or nil if there is none. The argument
// best is the newest replica at another member. A replica that missed changes is not merged. If this node's own replica missed
// changes, nextReplica drops it.
func (n *Core) nextReplica(p int, best replica) *member {
	q := &n.parts[p]
	if own := q.ownReplica(); q.replicaTerm > 0 && own.isOld(q.namedVersion) {
		n.replicas.drop(p)
	}
	if best.at == nil || best.isOld(q.namedVersion) || best.last.term < q.newestTerm() || q.hasAllOf(best.last.term) {
		return nil
	}
	if q.hasBetterSaved(best) {
		return nil
	}
	q.isInexact = q.isInexact || best.whole == anyWhole
	q.partialFrom = nil
	if !best.isWhole(q.namedVersion) {
		q.partialFrom = best.at
	}
	return best.at
}

// hasAllOf reports whether this node has the last buckets of a holder of q, at the given term or a later one. A replica of that
// term must not be merged into them. It has nothing to add, and if it is older than a reset or a refund, its larger debt would
// undo that.
func (q *partition) hasAllOf(term Term) bool {
	return q.state != away && q.heldTerm >= term
}

// mayFound reports whether this node may already start partitions that have never had a holder.
func (n *Core) mayFound(now bucket.Instant) bool {
	return n.founded || n.Founder || now.Sub(n.viewAt) >= n.Found
}

// AllHeld reports whether every partition has had a holder, as far as this node knows. If so, and no member knows a holder of a
// partition, that partition is lost: all nodes that knew the holder are gone.
func (n *Core) AllHeld() bool {
	if n.allHeld || n.restart.isOn { // terms from the files do not show that the fleet runs
		return n.allHeld
	}
	for p := range n.parts {
		if q := &n.parts[p]; q.term == 0 && q.namedVersion.term == 0 {
			return false
		}
	}
	n.allHeld = true
	return true
}

// HearAllHeld records that another member reports AllHeld, so that AllHeld returns true here too. A new node must be told that
// before it first decides, because it learns the holders only of the partitions that it claims.
func (n *Core) HearAllHeld() {
	n.allHeld = true
	n.cancelRestart()
}

// newestTerm returns the term of the newest buckets of q on this node, including its replica, or 0 if there are none.
func (q *partition) newestTerm() Term {
	if q.state != away {
		return max(q.replicaTerm, q.ownTerm)
	}
	return q.replicaTerm
}

// startOrphan makes this node the holder of p, with the buckets that it has.
func (n *Core) startOrphan(now bucket.Instant, p int) {
	q := &n.parts[p]
	isCurrent := q.reachesWatermark()
	n.recordTerm(p, q.watermark.term)
	if isCurrent && q.hasAbandonedEnds() {
		n.Store.Drop(p)
	}
	replica := n.replicas.merge(now, p)
	if replica {
		n.replicas.drop(p)
	}
	had := Term(0) // the term at which their last holder had these buckets, 0 if unknown
	if replica || q.state != away {
		had = q.ownTerm
	}
	had = n.adoptSaved(now, p, had)
	isCurrent = isCurrent && !q.lacksHandoff()
	complete := isCurrent && q.completeTerm > 0 && q.completeTerm >= q.namedVersion.term
	if complete && q.savedTerm == had && q.saved.isJournaled { // a replica that its holder had released
		n.saved.drop(p)
	}
	q.lostTerm = 0
	how, since, cold := Promoted, now, false
	isPartial := false
	switch ever := q.term > 0 || n.allHeld; {
	case UpgradeOf(n).isPartial(q, ever):
		how, isPartial = Founded, true
	case q.savedTerm > 0 && (complete || !ever):
		if !replica && !q.saved.isJournaled {
			since, cold = n.Saved.Cold(p)
		}
	case !ever:
		how, cold = Founded, n.saved.isLost
	case !complete:
		how = Cold
		n.markLost(now, p)
	}
	isExact := replica || complete && n.Journal != nil && !q.isInexact && !q.mayBeBehind(n.voters.Seen() < n.Size())
	_, isUnknown := n.Store.Unknown(p) // the lost copy may have returned to the last holder, and be only on its disk
	isBranch := n.Journal != nil && (isUnknown || n.isMinority(now) || how != Promoted || complete && !isExact)
	term := n.orphanTerm(now, q, how, isExact && !isBranch && !n.lacksEra(p, had))
	if isBranch {
		n.beginBranch(now, p, term)
	}
	if complete && term.era() != q.completeTerm.era() {
		addAncestor(now, n.Store, p, q.base())
	}
	if isBranch && how == Founded {
		n.fleet = cmp.Or(n.fleet, term)
	}
	if isBranch && (how == Cold || how == Founded && cold) {
		n.markUnknown(now, p)
	}
	if isPartial {
		UpgradeOf(n).markUnknown(now, p)
	}
	n.mergeSaved(now, p, had)
	if cold {
		n.Store.SetCold(p, since, true)
	}
	n.tally.countMove(how, "")
	if n.AwaitCharges && how != Founded {
		n.closePartition(p, term)
	}
	n.becomeHolder(now, p, term)
}

// orphanTerm returns the term at which the orphan q starts. isExact is true if it starts from a replica, or from a copy that a
// journal has kept as current.
func (n *Core) orphanTerm(now bucket.Instant, q *partition, how How, isExact bool) Term {
	switch term := max(q.term, q.savedTerm); {
	case how == Cold && n.Epoch.IsZero(): // a node behind a cut may know a later term, and its old buckets must not replace the new ones
		return max(min((term.era()+1)<<eraBits, maxTerm), term.next())
	case how == Cold, !isExact:
		return n.newEra(now, term)
	default:
		return term.next()
	}
}

// closePartition closes p, which this node holds at term or is about to hold.
func (n *Core) closePartition(p int, term Term) {
	n.parts[p].isClosed = true
	n.takeovers = append(n.takeovers, Takeover{ring.Partition(p), term})
	n.routes.publish(p)
}

// A Takeover is a partition that this node holds at Term but does not decide on yet. Either it has taken the partition over from
// a lost holder, or it had stood still: see ReportDoubt.
type Takeover struct {
	Partition ring.Partition
	Term      Term
}

// Takeovers returns the takeovers since the last call. They occur only with Config.AwaitCharges or Config.Pause. These
// partitions are closed until the owner calls Open: this node is their holder, but Holds returns false. Other nodes may have
// admitted requests while there was no holder. So the owner first collects their charges.
func (n *Core) Takeovers() []Takeover {
	all := n.takeovers
	n.takeovers = nil
	return all
}

// Open makes this node decide on the given partitions, which Takeovers returned. It skips those that this node does not
// hold any more.
func (n *Core) Open(all []Takeover) {
	for _, t := range all {
		switch q := &n.parts[t.Partition]; {
		case q.term != t.Term:
		case q.isClosed:
			q.isClosed = false
			n.routes.publish(int(t.Partition))
		case q.isInDoubt && n.IsDoubtReported():
			n.doubt.end()
		}
	}
}
