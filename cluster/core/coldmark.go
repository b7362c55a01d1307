package core

import "github.com/noriahq/noria/bucket"

// A coldMark says whether a copy of a partition has lost buckets, and which losses of other copies it
// makes up for. A node with a journal uses bucket.Loss instead.
type coldMark struct {
	isCold bool
	coldStart
	complete Term // the copy has all buckets of that term; 0 if it lacks some
}

// coldMarkIn returns the mark of a store's copy of q, which is partition p.
func (q *partition) coldMarkIn(store *bucket.Store, p int, term, complete Term) coldMark {
	since, isCold := store.Cold(p)
	return coldMark{isCold, coldStart{q.coldStartIn(store, p, term).lost, since}, complete}
}

// ownColdMark returns the mark of this node's buckets of q, which is partition p.
func (q *partition) ownColdMark(store *bucket.Store, p int) coldMark {
	switch q.state {
	case away:
		return coldMark{}
	case holding:
		return q.coldMarkIn(store, p, q.ownTerm, q.ownTerm)
	default:
		return q.coldMarkIn(store, p, q.ownTerm, q.completeTerm)
	}
}

// covers reports whether m's copy has the buckets that other's has lost. A later era proves that only
// if it is not cold itself.
func (m coldMark) covers(other coldMark) bool {
	return other.isCold && other.lost > 0 && m.complete >= other.lost && (!m.isCold || m.complete.era() == other.lost.era())
}

// covering returns the mark of the merge of two copies, if one of them covers the other.
func covering(own, other coldMark) (m coldMark, ok bool) {
	if own.covers(other) {
		return own, true
	}
	return other, other.covers(own)
}

// hasPartOfLaterEra reports whether q has complete frozen buckets, and a partial replica from after a cold
// start. Their merge would count as incomplete, and so could not end that cold start.
func (q *partition) hasPartOfLaterEra() bool {
	own := q.ownReplica()
	return q.completeTerm >= q.ownTerm && !own.isWhole(q.namedVersion) && q.replicaTerm.era() > q.ownTerm.era()
}

// comparesLosses reports whether coldMarks apply. The terms of separately founded clusters are unrelated.
func comparesLosses(c *Config, isMerging bool) bool { return c.Journal == nil && !isMerging }
