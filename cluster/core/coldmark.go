package core

import "github.com/noriahq/noria/bucket"

// When two copies of a partition merge, this file decides whether the result still lacks the
// buckets that a cold start lost.

// losses has the terms whose buckets a partition lost in cold starts.
type losses struct {
	own  Term // lost when this node became the holder, or 0
	last Term // the highest known, of any holder
}

func (l *losses) recordOwn(term Term) { l.own, l.last = term, max(l.last, term) }

func (l *losses) clearOwn() { l.own = 0 }

func (l *losses) learn(term Term) { l.last = max(l.last, term) }

// A coldMark records whether a copy of a partition is cold (has lost buckets), and which losses it
// can repair. Journaling nodes use bucket.Loss instead.
type coldMark struct {
	isCold    bool
	coldStart      // the lost buckets' term, and the time of the loss
	complete  Term // the term whose buckets the copy has in full, or 0
}

func (q *partition) coldMarkIn(store *bucket.Store, p int, term, complete Term) coldMark {
	since, isCold := store.Cold(p)
	return coldMark{isCold, coldStart{q.coldStartIn(store, p, term).lost, since}, complete}
}

func (q *partition) ownColdMark(store *bucket.Store, p int) coldMark {
	switch q.state {
	case absent:
		return coldMark{}
	case holding:
		return q.coldMarkIn(store, p, q.ownTerm, q.ownTerm)
	default:
		return q.coldMarkIn(store, p, q.ownTerm, q.frozen.completeTerm)
	}
}

// covers reports whether m's copy has the buckets that other's lost. A copy from a later era (after
// another loss) does only if it is not cold itself.
func (m coldMark) covers(other coldMark) bool {
	return other.isCold && other.lost > 0 && m.complete >= other.lost && (!m.isCold || m.complete.era() == other.lost.era())
}

// covering returns the merged mark if one copy covers the other.
func covering(own, other coldMark) (m coldMark, ok bool) {
	if own.covers(other) {
		return own, true
	}
	return other, other.covers(own)
}

// hasPartOfLaterEra reports whether q has complete frozen buckets and a partial replica from after
// a cold start. Merged, they would count as incomplete and could not end the cold start.
func (q *partition) hasPartOfLaterEra() bool {
	own := q.replica.describe()
	return q.frozen.completeTerm >= q.ownTerm && !own.isFull(q.floor.announced) && q.replica.term.era() > q.ownTerm.era()
}

// comparesLosses reports whether coldMarks apply. Merging clusters have unrelated terms.
func comparesLosses(c *Config, isMerging bool) bool { return c.Journal == nil && !isMerging }
