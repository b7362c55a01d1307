package core

import (
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// A branch is a stretch of a partition's history whose spend is counted separately, because another
// node may be spending from the same buckets.
//
// A node branches a partition's history unless it has all spend so far and no other node can
// continue from it. A branch also starts an era, a new range of terms that is not taken to include
// the earlier ones, unless a quorum has all that was replicated to it: see startOrphan. Other
// copies then merge atomically, so that their spend is summed: see store.Store.Branch.

// A minority records that this node may be serving without a true quorum. The others may then spend
// independently, across a network partition or after a restart.
type minority struct {
	isActive bool
	dropped  map[ring.Member]bool // missing holders recently excluded from the quorum
	since    bucket.Instant       // the last exclusion, or when this node last lacked partitions
	term     Term                 // at which held partitions continue on a new branch, or 0

	// A voter has disappeared at missingAt, and no quorum has responded since: see onMissing.
	isUnconfirmed bool
	missingAt     bucket.Instant

	// separated has the holders that earlier minorities dropped. They may still be serving, and
	// split again.
	separated      []ring.Member
	separatedUntil bucket.Instant

	holders   []ring.Member // cache of uniqueEra
	holdersAt bucket.Instant
}

// minorityFences times Config.Fence is how long a minority lasts once this node has all its
// partitions. A holder that dies later has journaled the earlier deaths, and waits for this node on
// restart.
const minorityFences = 4

// onExcluded handles a voter's exclusion without consensus.
func (n *Core) onExcluded(now bucket.Instant, id ring.Member) {
	m := &n.minority
	m.since = now
	if inView := n.members[id]; inView != nil { // other members have excluded it first
		n.forks.onDeparture(now, inView, n.ForgetAfter)
	}
	n.undropReturned(id)
	if len(m.dropped) < quorum.MaxMissing {
		m.dropped[id] = true
	}
	if n.compareSides() {
		n.beginMinorityEra(now)
	}
}

// onMissing handles a voter that has disappeared without evidence of its exit. It may be with the
// dropped ones, whose side may then lead: see forks.go. The new era waits until a quorum responds.
// If this node is only cut off, its outdated buckets would otherwise outrank their successor's.
func (n *Core) onMissing(now bucket.Instant) {
	if n.saved.isPersistent || n.Gateway {
		return
	}
	n.undropReturned("")
	if m := &n.minority; len(m.dropped) > 0 && n.compareSides() {
		m.isUnconfirmed, m.missingAt = true, now
	}
}

// confirmMinority completes onMissing.
func (n *Core) confirmMinority(now bucket.Instant) {
	if m := &n.minority; m.isUnconfirmed && n.IsDeciding(now) && n.voters.ConfirmedAt(nil) >= m.missingAt {
		m.isUnconfirmed = false
		if n.compareSides() {
			n.beginMinorityEra(now)
		}
	}
}

// undropReturned removes id and the dropped members that vote again. A member that has returned, even
// if only to be excluded again, shows that this is another split.
func (n *Core) undropReturned(id ring.Member) {
	m := &n.minority
	for was := range m.dropped {
		if was == id || n.members[was] != nil && n.voters.Votes(was) {
			delete(m.dropped, was)
			m.term = 0
		}
	}
}

// compareSides prepares for a split brain. Without a quorum of the recent voters, this node branches
// the partitions that it starts. The result says whether the others may be a quorum, which would start
// this node's partitions without a branch. Even half of the voters can be one, of a smaller set. One of
// a pair has lost its quorum with the other, and branches as it starts its own partitions again.
func (n *Core) compareSides() (othersMayBeQuorum bool) {
	m := &n.minority
	// Seen counts the voters that are present, and Size all voters.
	others := n.Size() - n.voters.Seen()
	for id := range m.dropped {
		if !n.voters.Votes(id) { // or it has returned and disappeared again
			others++
		}
	}
	m.isActive = m.isActive || n.restart.isActive || n.voters.Seen() <= others
	return others > n.voters.Seen() || others == n.voters.Seen() && others > 1
}

// beginMinorityEra branches the held partitions, once per split. A needless branch would use up one of
// a quota's few per-branch spend records (store.Lineage.Shares).
func (n *Core) beginMinorityEra(now bucket.Instant) {
	if m := &n.minority; m.term == 0 {
		for p := range n.parts {
			m.term = max(m.term, n.parts[p].term)
		}
		m.term = n.newEra(now, m.term)
		n.branchHeld(now)
	}
}

// branchHeld branches the held partitions that still need it in a minority, up to the limit per
// step (backlog.go).
func (n *Core) branchHeld(now bucket.Instant) {
	b := &n.backlog
	if !b.hasBranches && n.minority.term == 0 {
		return
	}
	b.touched = 0
	side := n.otherSide(now)
	for p := 0; p < len(n.parts) && b.touched < maxStepCopies; p++ {
		switch q := &n.parts[p]; {
		case q.state != holding:
		case q.branchBase().get().Term > 0:
			b.touched += partitionOverhead
			n.beginFork(now, p, q.ownTerm, side)
			n.copyIn(now, p, inStore).AddAncestor(now, q.branchBase().get())
			q.branchBase().clear()
			n.recordCopy(now, p)
			n.queueReplica(p)
		case q.term < n.minority.term && q.closure != afterFailover:
			b.touched += partitionOverhead
			n.beginFork(now, p, n.minority.term, side)
			n.continueInEra(now, p, n.minority.term)
		}
	}
	b.hasBranches = b.touched >= maxStepCopies
}

// continueInEra moves the held partition p to the first term of an era. It includes its own replicas.
func (n *Core) continueInEra(now bucket.Instant, p int, term Term) {
	q := &n.parts[p]
	n.copyIn(now, p, inStore).AddAncestor(now, versionAt(q.ownTerm, q.replication.get().changeSeq))
	n.becomeHolder(now, p, term)
}

// isMinority reports whether partitions started at now must branch. That includes a restart that
// has waited long for a holder, since another member may time it out first.
func (n *Core) isMinority(now bucket.Instant) bool {
	// BootstrapWait is how long a restart normally waits for missing holders.
	if n.restart.isActive && n.voters.Seen() < n.Size() && now.Sub(n.viewAt) > 2*n.BootstrapWait {
		n.minority.isActive, n.minority.since = true, now
	}
	return n.minority.isActive
}

func (n *Core) expireMinority(now bucket.Instant) {
	switch m := &n.minority; {
	case len(m.dropped) == 0 && !m.isActive:
	case !n.IsDeciding(now) || n.LacksPartitions(): // not serving, or still missing partitions
		m.since = now
	case now.Sub(m.since) > minorityFences*n.Fence:
		if m.isActive {
			m.separate(now)
		}
		m.isActive, m.term = false, 0
		clear(m.dropped)
	}
}

// separate adds the dropped holders to the separated ones.
func (m *minority) separate(now bucket.Instant) {
	all := slices.Concat(sortedKeys(m.dropped), m.separatedAt(now))
	m.separated, m.separatedUntil = all[:min(len(all), quorum.MaxMissing)], now+bucket.Instant(timing.ForgetAfter)
}

func (m *minority) separatedAt(now bucket.Instant) []ring.Member {
	if now >= m.separatedUntil {
		return nil
	}
	return m.separated
}

// lacksEra reports whether p has a known era later than both term and its saved buckets. Continuing
// in that era would make its real buckets look outdated.
func (n *Core) lacksEra(p int, term Term) bool {
	q := &n.parts[p]
	return q.term.era() > max(term, q.saved().get().Term()).era()
}

// eraChoices is the number of candidate eras from which a node's name selects one. That makes a
// collision unlikely if the others know different holders.
const eraChoices = 64

// uniqueEra returns an era at or after era that no other holder, even a missing one, would choose.
// Both sides of a network partition time out simultaneously, and a shared era would make one side
// look outdated.
func (n *Core) uniqueEra(now bucket.Instant, era Term) Term {
	m := &n.minority
	if m.holders == nil || m.holdersAt != now { // one step starts thousands of partitions
		m.holders = slices.Concat(sortedKeys(n.members), idsOf(n.voters.Incarnations()), sortedKeys(m.dropped), m.separatedAt(now), []ring.Member{n.Self})
		slices.Sort(m.holders)
		m.holders, m.holdersAt = slices.Compact(m.holders), now
	}
	count, rank := Term(len(m.holders)), Term(slices.Index(m.holders, n.Self))
	return era + (rank+count-era%count)%count + count*Term(xxhash.Sum64String(string(n.Self))%eraChoices)
}

// beginBranch branches p at a new term. The branch ID hashes the node name, because
// two bootstrapping nodes may share an era.
func (n *Core) beginBranch(now bucket.Instant, p int, term Term) {
	n.backlog.touched += n.Store.Len(p)
	id := uint64(term) + xxhash.Sum64String(string(n.Self))%(1<<copies.EraBits)
	// A merged copy may have come from an era that is ahead of this node's. The store ignores a lower ID.
	if last := store.ForksOf(n.Store, p).LastBranch(now); last >= id {
		id = last + 1 + id%(1<<copies.EraBits-1) // depends on both the node and the era
	}
	_ = n.Store.Branch(now, p, id) // on failure, merges take the maximum
}

// stashOlderEra moves local buckets of p from eras before term's to the saved store, which keeps
// copies until a holder has merged them, as well as a replica that may be the last copy. Other such
// replicas are dropped. The new holder may lack this spend, which can be summed only if kept
// separate.
func (n *Core) stashOlderEra(now bucket.Instant, p int, term Term) {
	q := &n.parts[p]
	if term >= q.term {
		q.floor.update(func(f *versionFloor) { f.dropForeignWatermark(term) })
	}
	if q.state == holding && q.ownTerm.era() < term.era() { // split brain; the new holder may never claim p again
		n.stopHolding(p, stale)
		q.frozen().edit().onDeposed(n.IsDeciding(now))
		n.stats.countMove(GivenUp, "")
	}
	if q.state == stale && q.frozen().get().Term().era() < term.era() {
		c := n.exportLocal(now, p, inStore)
		n.dropBuckets(p)
		n.mergeCopy(now, p, inSaved, c)
	}
	n.stashOlderReplica(now, p, term)
}

// stashOlderReplica is stashOlderEra for the replica. After a stall, this node may not know yet that
// the replica's holder is gone.
func (n *Core) stashOlderReplica(now bucket.Instant, p int, term Term) {
	switch r := n.parts[p].replica.get(); {
	case !r.Exists() || r.Term().era() >= term.era():
	case r.maybeLastCopy || r.from != nil && now.Sub(r.from.ackedAt) > n.Fence:
		n.stashReplica(now, p)
	default:
		n.replicas.drop(p)
	}
}
