package core

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/bucket"
)

// A saved copy is discarded only if the holder's buckets descend from it. Within an era the terms show
// that. But a disk may have lost its last writes, or may have been restored from a backup. So an orphan
// that starts from one disk, while a voter with the other copy may be missing, begins an era and a
// branch, and records the version that it started from. A newer copy is added when it returns.

// An origin describes the copies from which an orphan starts.
type origin struct {
	newest   version // of those that members have reported in the last claim
	lastTerm Term    // of all whole ones that are not released
	current  int     // how many of these have lastTerm
	included replica // the newest of these that is here; for a holder's buckets, last has savedSeq
}

// add records a copy of q. isHere is true if it is this node's, or has been merged here.
func (o *origin) add(q *partition, r replica, isHere bool) {
	if !r.isWhole(q.namedVersion) || r.whole == anyWhole || r.last.term < o.lastTerm {
		return
	}
	if r.last.term > o.lastTerm {
		o.lastTerm, o.current = r.last.term, 0
	}
	o.current++
	if r.last.round == lastWhole {
		r.last.round = r.savedSeq
	}
	if isHere && r.last.compare(o.included.last) > 0 {
		o.included = r
	}
}

// supersedes reports whether a copy of q that is here has all that r has. Then r must not be merged,
// because its larger debts would undo resets and settlements. A later message does not prove that while
// r may be the former heir's, which confirms changes before the next heir gets them.
func (o *origin) supersedes(q *partition, r replica) bool {
	if r.whole == lastWhole || !r.isWithin(o.included.last) {
		return false
	}
	mayBeKeeper := r.isWhole(q.namedVersion) && r.whole < o.included.whole && r.last.compare(q.watermark) >= 0
	return o.included.whole == lastWhole || r.last != o.included.last && !mayBeKeeper
}

// base returns the newest version that the orphan q includes completely.
func (q *partition) base() version {
	return q.origin.included.last.later(version{term: q.completeTerm}).later(version{q.heldTerm, lastWhole})
}

// mayBeBehind reports whether a missing voter may have a newer copy of the orphan q.
func (q *partition) mayBeBehind(isVoterMissing bool) bool {
	return q.isFromDisk && isVoterMissing && (q.origin.current < 2 || q.origin.lastTerm < q.completeTerm)
}

// savedVersion returns the version of the saved buckets of q. Those of an older snapshot may have any
// change of their term.
func (q *partition) savedVersion() version {
	return version{q.savedTerm, cmp.Or(q.saved.seq, lastWhole)}
}

// descendsFrom reports whether a store's copy of p, which has the given term, includes version v.
func descendsFrom(store *bucket.Store, p int, term Term, v version) bool {
	if v.term.era() == term.era() {
		return v.term < term
	}
	return slices.ContainsFunc(bucket.AncestryOf(store, p).All(), func(a bucket.Ancestor) bool {
		return Term(a.Term).era() == v.term.era() && v.compare(version{Term(a.Term), a.Round}) <= 0
	})
}

// addAncestor records that a store's copy of p includes version v of another era.
func addAncestor(now bucket.Instant, store *bucket.Store, p int, v version) {
	if store.HasBranch(p) { // if the store is full, included copies are merged again
		_ = bucket.AncestryOf(store, p).Add(now, bucket.Ancestor{Term: uint64(v.term), Round: min(v.round, lastWhole)})
	}
}
