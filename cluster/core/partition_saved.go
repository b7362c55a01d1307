package core

import (
	"cmp"

	"github.com/noriahq/noria/bucket"
)

// A savedCopy describes a partition's saved buckets, which are in Config.Saved: an earlier run
// wrote them to disk, or they diverged from the holder's. It lasts until the holder has merged them
// or does not need them. A term of 0 means none.
type savedCopy struct {
	term         Term
	seq, fullSeq uint64 // as in localReplica; fullSeq is finalSeq for a holder's own buckets
	isJournaled  bool   // false for a pre-journal snapshot
	isDamaged    bool   // the journal has a gap
	isMixed      bool   // it also has a copy of an earlier era, so its version does not show what it includes
	isSuperseded bool   // a merged copy includes it

	// decidedUntil is when a former holder's buckets were last served, or 0 if unknown. In a split
	// brain, that is after the other side's loss, so they are not outdated.
	decidedUntil bucket.Instant

	unacked     int32   // parcels of the transfer
	offeredTo   *member // the holder that was asked whether it needs them
	transferSeq uint64  // 0 while only offered
}

func (c *savedCopy) reset() { *c = savedCopy{} }

func (c *savedCopy) exists() bool { return c.term > 0 }

func (c *savedCopy) describe() replica {
	r := replica{last: version{c.term, c.seq}, fullSeq: c.fullSeq}
	if r.fullSeq == finalSeq { // a holder's buckets include every version that it announced
		r.last.seq, r.savedSeq = finalSeq, c.seq
	}
	return r
}

// stored is describe as records and evacuations have it.
func (c *savedCopy) stored() replica {
	return replica{last: version{c.term, c.seq}, fullSeq: c.fullSeq}
}

// version assumes that a pre-journal snapshot may have any change of its term.
func (c *savedCopy) version() version { return version{c.term, cmp.Or(c.seq, finalSeq)} }

// isWithin reports whether the store's copy of p, at term, includes c.
func (c *savedCopy) isWithin(store *bucket.Store, p int, term Term) bool {
	return !c.isMixed && descendsFrom(store, p, term, c.version())
}

// fullVersion returns the last full replica that c includes. A pre-journal snapshot counts as its
// holder's final state.
func (c *savedCopy) fullVersion() version {
	if !c.isJournaled {
		return version{c.term, finalSeq}
	}
	return version{c.term, c.fullSeq}
}

// mayExceed reports whether there are saved buckets that a copy at term may lack. They stay on disk
// until merged.
func (c *savedCopy) mayExceed(term Term) bool {
	return c.exists() && (c.term > term || c.term.era() != term.era() || c.isMixed)
}

// includes reports whether c has all of r. Merging an heir's copy into its holder's would undo the
// last settlements.
func (c *savedCopy) includes(r replica) bool {
	switch {
	case !c.exists() || !c.isJournaled:
		return false
	case c.term != r.last.term:
		return c.term > r.last.term
	}
	return c.fullSeq == finalSeq && c.seq >= r.last.seq
}

// load records a parcel from disk. completesCopy means that it is the last of a full copy without gaps.
func (c *savedCopy) load(pl *Parcel, isJournaled, completesCopy bool) {
	c.term, c.isJournaled = max(c.term, pl.Term, 1), isJournaled
	if pl.Chunks == 0 {
		c.seq = max(c.seq, pl.seq())
	} else if completesCopy {
		c.fullSeq = pl.seq()
	}
}

// add records that the buckets of r were merged in, which calls for a new offer.
func (c *savedCopy) add(r replica, isMixed bool) {
	isMixed = isMixed || c.isMixed || c.exists() && c.term.era() != r.last.term.era()
	switch {
	case r.last.term > c.term:
		*c = savedCopy{term: r.last.term, seq: r.last.seq, fullSeq: r.fullSeq, isJournaled: true}
	case r.last.term == c.term:
		*c = savedCopy{term: c.term, seq: max(c.seq, r.last.seq), fullSeq: max(c.fullSeq, r.fullSeq), isJournaled: true}
	}
	c.isMixed = isMixed
	c.offerTo(nil)
}

func (c *savedCopy) onServed(until bucket.Instant) { c.decidedUntil = max(c.decidedUntil, until) }

func (c *savedCopy) markDamaged() { c.fullSeq, c.isDamaged = 0, true }

func (c *savedCopy) setSuperseded(is bool) { c.isSuperseded = c.exists() && !c.isMixed && is }

// offerTo begins an offer to m, or withdraws it if m is nil.
func (c *savedCopy) offerTo(m *member) { c.offeredTo, c.transferSeq, c.unacked = m, 0, 0 }

func (c *savedCopy) onSent(seq uint64, parcels int) { c.transferSeq, c.unacked = seq, int32(parcels) }

// onAcked counts one parcel, and reports whether it was the transfer's last.
func (c *savedCopy) onAcked() bool {
	c.unacked--
	return c.unacked == 0
}
