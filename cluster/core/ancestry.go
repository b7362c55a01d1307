package core

import (
	"slices"

	"github.com/noriahq/noria/bucket"
)

// This file decides whether one copy of a partition already includes another, so that no spend is
// lost or counted twice.
//
// A saved copy is discarded only if the holder's buckets descend from it. Terms show that within an
// era, but a disk may lose its last writes or be restored from a backup. So a failover from a
// single disk, while a voter is missing, branches into a new era and records its base version. A
// newer copy is added when it returns.

// An origin describes the copies from which a failover starts.
type origin struct {
	newest   version // reported in the last claim
	lastTerm Term    // among full, unreleased copies
	current  int     // how many of these have lastTerm
	included replica // the newest local one; for a holder's buckets, last has savedSeq
}

func (o *origin) onReported(v version) { o.newest = o.newest.later(v) }

// add records a copy of q. isHere means it is local or merged locally.
func (o *origin) add(q *partition, r replica, isHere bool) {
	if !r.isFull(q.floor.announced) || r.fullSeq == unknownSeq || r.last.term < o.lastTerm {
		return
	}
	if r.last.term > o.lastTerm {
		o.lastTerm, o.current = r.last.term, 0
	}
	o.current++
	if r.last.seq == finalSeq { // a holder's own buckets: use the last change that reached its disk
		r.last.seq = r.savedSeq
	}
	if isHere && r.last.compare(o.included.last) > 0 {
		o.included = r
	}
}

// supersedes reports whether a local copy includes r, so that merging r would undo resets and
// settlements. A later sequence number is no proof if r may be the former heir's, which
// acknowledges changes before the next heir gets them. The local copy may be the next heir's even
// if its full replica is older: a member that becomes the heir again gets changes before a new one.
func (o *origin) supersedes(q *partition, r replica) bool {
	if r.fullSeq == finalSeq || !r.isWithin(o.included.last) {
		return false
	}
	mayBeKeeper := r.isFull(q.floor.announced) && r.fullSeq != o.included.fullSeq && r.last.compare(q.floor.watermark) >= 0
	return o.included.fullSeq == finalSeq || r.last != o.included.last && !mayBeKeeper
}

// base returns the newest version that q fully includes.
func (q *partition) base() version {
	return q.claim.origin.included.last.later(version{term: q.frozen.completeTerm}).later(version{q.frozen.heldTerm, finalSeq})
}

// mayBeBehind reports whether a missing voter may have a newer copy.
func (q *partition) mayBeBehind(isVoterMissing bool) bool {
	return q.frozen.isFromDisk && isVoterMissing && (q.claim.origin.current < 2 || q.claim.origin.lastTerm < q.frozen.completeTerm)
}

// descendsFrom reports whether the store's copy of p, at term, includes v.
func descendsFrom(store *bucket.Store, p int, term Term, v version) bool {
	if v.term.era() == term.era() {
		return v.term < term
	}
	return slices.ContainsFunc(bucket.AncestryOf(store, p).All(), func(a bucket.Ancestor) bool {
		return Term(a.Term).era() == v.term.era() && v.compare(version{Term(a.Term), a.Round}) <= 0
	})
}

// addAncestor records that the copy includes v, from another era.
func addAncestor(now bucket.Instant, store *bucket.Store, p int, v version) {
	if store.HasBranch(p) { // on failure, included copies are merged again
		_ = bucket.AncestryOf(store, p).Add(now, bucket.Ancestor{Term: uint64(v.term), Round: min(v.seq, finalSeq)})
	}
}
