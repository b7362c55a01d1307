package core

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
)

// Two holders of a partition are rivals if neither continues the other's buckets, as in a split brain
// or when separately bootstrapped clusters merge. They may have the same term and the same heir.
//
// A replica follows only one of them. Their sequence numbers are unrelated, and a mixture would
// attribute one's spend to the other's branch (its separately counted history: see branch.go), so a
// merge would count it twice. The latest sender displaces its rival. The heir rejects the rival's
// next changes with their own term, which asks for a full replica.

// hasRival reports whether a holder other than m has last replicated q, or announced its replica,
// at term.
func (q *partition) hasRival(m *member, term Term) bool {
	if r := q.replica.get(); r.Exists() {
		return r.Term() == term && q.hasReplicaOfOther(m, term)
	}
	floor := q.floor.get()
	return floor.announced.Term == term && floor.announcedBy != nil && floor.announcedBy.id != m.id
}

// hasReplicaOfOther reports whether there is a replica that m, a holder at term, has not sent. That
// includes the final buckets of that term, which this node keeps after handing them to m.
func (q *partition) hasReplicaOfOther(m *member, term Term) bool {
	r := q.replica.get()
	return r.Exists() && (!r.isFrom(m) || r.Last == versionAt(term, copies.Final))
}

// displaceRival removes the replica of p, which is from another member, unless a holder's buckets at
// term continue it. Their branch is 0 if unknown, and isFull tells a full copy from changes.
func (n *Core) displaceRival(now bucket.Instant, p int, term Term, branch uint64, isFull bool) {
	r := n.parts[p].replica.get()
	isRival := branch != 0 && branch != n.Replicas.BranchOf(p) || isFull && r.Term() == term
	switch {
	case !isRival, r.Term() > term:
	case r.isOrphaned():
		n.stashReplica(now, p)
	default: // a holder that merged it could continue on the branch that the rival still spends from
		n.replicas.drop(p)
	}
}
