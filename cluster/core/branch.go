package core

import (
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

// A node with a journal begins a branch of a partition, in a new era, unless it has all spending so far and nobody else can go on
// with that: see bucket.Store.Branch. Other copies are then merged only as a whole, so that their spending is added.

// A minority records that a node may lack the majority of its fleet, although it decides. The others may then go on behind a cut, or
// restart from their files, and neither side knows of the other's spending.
type minority struct {
	isOn    bool
	dropped map[ring.Member]bool // missing holders that have lately stopped counting
	since   bucket.Instant       // when the last one did, or this node last lacked partitions after that
}

// minorityFences is how long a minority lasts after this node has got all its partitions, in units of Config.Fence. A holder that
// dies later has recorded the earlier deaths in its files, and so waits for this node at a restart.
const minorityFences = 4

// onExcused records that the voter id has stopped counting without an agreement. If this node would lack a majority among all holders that it
// has lately had, its partitions become orphans, and so begin branches.
func (n *Core) onExcused(now bucket.Instant, id ring.Member) {
	if n.Journal == nil {
		return
	}
	m := &n.minority
	maps.DeleteFunc(m.dropped, func(id ring.Member, _ bool) bool { return n.members[id] != nil })
	m.since = now
	if len(m.dropped) < quorum.MaxMissing {
		m.dropped[id] = true
	}
	if n.restart.isOn || 2*n.voters.Seen() <= n.Size()+len(m.dropped) {
		if !m.isOn && n.held > 0 {
			n.stopDeciding(now)
		}
		m.isOn = true
	}
}

// isMinority reports whether the orphans that this node starts now begin branches. That includes a restart which has waited long for a
// missing holder: another member has then given up on that holder a moment before this node does.
func (n *Core) isMinority(now bucket.Instant) bool {
	if n.restart.isOn && n.voters.Seen() < n.Size() && now.Sub(n.viewAt) > 2*n.Found {
		n.minority.isOn, n.minority.since = true, now
	}
	return n.minority.isOn
}

// expireMinority ends a minority when its time is over.
func (n *Core) expireMinority(now bucket.Instant) {
	switch m := &n.minority; {
	case len(m.dropped) == 0 && !m.isOn:
	case !n.IsDeciding(now) || n.Lacks():
		m.since = now
	case now.Sub(m.since) > minorityFences*n.Fence:
		m.isOn = false
		clear(m.dropped)
	}
}

// lacksEra reports whether this node has heard of a later era of p than that of its saved buckets, and of those at the given term. It
// must not go on in that era, because the buckets of that era would then pass for outdated.
func (n *Core) lacksEra(p int, term Term) bool {
	q := &n.parts[p]
	return n.Journal != nil && q.term.era() > max(term, q.savedTerm).era()
}

// ownEra returns the first era from the given one on that no other holder of the fleet chooses, also none that is missing. Both sides
// of a cut forget each other at the same time, and in one era the buckets of one side would pass for outdated.
func (n *Core) ownEra(era Term) Term {
	holders := slices.Concat(keysOf(n.members), idsOf(n.voters.Runs()), keysOf(n.minority.dropped), []ring.Member{n.Self})
	slices.Sort(holders)
	holders = slices.Compact(holders)
	count, rank := Term(len(holders)), Term(slices.Index(holders, n.Self))
	return era + (rank+count-era%count)%count
}

// beginBranch begins a branch of p, which this node is about to hold at the first term of an era. Two founders may begin the
// same era, so the number of the branch also depends on this node's name.
func (n *Core) beginBranch(now bucket.Instant, p int, term Term) {
	n.backlog.touched += n.Store.Len(p)
	_ = n.Store.Branch(now, p, uint64(term)+xxhash.Sum64String(string(n.Self))%(1<<eraBits)) // if the store is full, the larger debt counts
}

// setAside turns this node's buckets of p into saved ones if a holder has begun a later era, at the given term. It does the
// same with a replica that may be the last copy, and drops other replicas. That holder may lack these buckets. They must not be mixed
// with its own, because then they could not be added.
func (n *Core) setAside(now bucket.Instant, p int, term Term) {
	q := &n.parts[p]
	if n.Journal == nil {
		return
	}
	if term >= q.term && term.era() < q.watermark.term.era() { // the watermark is from the files of another fleet
		q.watermark = version{}
	}
	if q.state == holding && q.ownTerm.era() < term.era() { // on the other side of a cut; the new holder may not ask for p again
		n.stopHolding(p, stale)
		n.tally.countMove(GivenUp, "")
	}
	if q.state == stale && q.ownTerm.era() < term.era() {
		c := savedCopy{isJournaled: true}
		if q.completeTerm >= q.ownTerm {
			c.whole = lastWhole
		}
		n.saved.add(now, p, n.Store, q.ownTerm, c)
		n.stopHolding(p, away)
		n.Store.Drop(p)
		q.completeTerm, q.heldTerm, q.incoming = 0, 0, nil
	}
	if q.replicaTerm == 0 || q.replicaTerm.era() >= term.era() {
		return
	}
	if q.maybeLastCopy {
		n.saved.add(now, p, n.Replicas, q.replicaTerm, savedCopy{isJournaled: true, seq: q.replicaSeq, whole: q.replicaWhole})
	}
	n.replicas.drop(p)
}
