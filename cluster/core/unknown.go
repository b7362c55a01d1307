package core

import (
	"cmp"
	"math"

	"github.com/noriahq/noria/bucket"
)

// A node with a journal marks a lost partition as unknown: see bucket.Store.SetUnknown. Copies from before the loss are added to it,
// and the first one that is whole and new enough ends that state.

// markUnknown marks p, which starts at the given term without all its buckets.
func (n *Core) markUnknown(now bucket.Instant, p int, from Term) {
	q := &n.parts[p]
	loss := bucket.Loss{Term: uint64(max(q.term, q.namedVersion.term)), From: uint64(from)}
	if loss.Term == uint64(q.namedVersion.term) {
		loss.Round = q.namedVersion.round
	}
	n.backlog.touched += n.Store.Len(p)
	_ = n.Store.SetUnknown(now, p, loss) // if the store is full, p is only cold
}

// isApart reports whether a copy of p at the given term shares no spending with the buckets here, except for their bases.
func (n *Core) isApart(p int, term Term) bool {
	if loss, isUnknown := n.Store.Unknown(p); isUnknown {
		return term.era() < Term(loss.From).era()
	}
	return term.era() < n.fleet.era() && n.parts[p].term.era() >= n.fleet.era()
}

// mergeStates merges states of a copy of p at the given term. If the store is full, or a state is invalid, the other states are
// still merged.
func (n *Core) mergeStates(now bucket.Instant, p int, term Term, states []bucket.State) {
	if n.isApart(p, term) {
		_ = n.Store.Restore(now, p, states)
	} else {
		_ = n.Store.Import(now, p, states)
	}
}

// mergeReserved is mergeStates for the reservations of that copy.
func (n *Core) mergeReserved(now bucket.Instant, p int, term Term, all []bucket.Reserved) {
	if n.isApart(p, term) {
		_ = n.Store.RestoreReserved(now, p, all)
	} else {
		n.importReserved(now, n.Store, p, all)
	}
}

// anyWhole stands for the number of a whole replica that is not known.
const anyWhole = math.MaxUint64

// onReturned ends the unknown state of p if a copy that has been merged is the lost one. The argument has the copy's term, and
// its replica.whole. onReturned reports whether p was unknown.
func (n *Core) onReturned(now bucket.Instant, p int, whole version) (wasUnknown bool) {
	loss, isUnknown := n.Store.Unknown(p)
	if isUnknown && whole.round > 0 && n.isApart(p, whole.term) && whole.compare(version{Term(loss.Term), loss.Round}) >= 0 {
		n.setKnown(p)
		_ = n.Store.SetReturned(now, p, uint64(whole.term)) // if the store is full, a second copy is merged by the larger debt
	}
	return isUnknown
}

// recordReturning records that pl, a parcel of another node's saved buckets of p, is merged. Unless the first parcel is Cold, its
// ColdFor is replica.whole, or incomplete, or 0 from an older release. Only one sender's parcels are tracked at a time.
func (n *Core) recordReturning(now bucket.Instant, from *member, p int, pl *Parcel) {
	q := &n.parts[p]
	if _, isUnknown := n.Store.Unknown(p); !isUnknown {
		return
	}
	c := q.returning
	if c == nil || n.members[c.from] == nil || c.from == from.id && (c.round != pl.Round || c.count != pl.Chunks) || pl.Chunks == 1 {
		c = newChunks(pl, from.id)
	}
	if q.returning = c; c.from != from.id {
		return
	}
	if c.add(pl.Chunk); pl.Chunk == 0 && !pl.Cold && pl.ColdFor >= 0 {
		c.whole = cmp.Or(uint64(pl.ColdFor), anyWhole)
	}
	if c.left == 0 {
		q.returning = nil
		n.onReturned(now, p, version{pl.Term, c.whole})
	}
}

// hasHad reports whether the buckets of p here, at the second term, include saved buckets of the first term. Merging those again
// would undo the settlements since.
func (n *Core) hasHad(p int, saved, term Term) bool {
	returned := Term(n.Store.Returned(p))
	return isOutdated(saved, term) || saved <= returned && saved.era() == returned.era()
}

func (n *Core) setKnown(p int) {
	n.Store.SetKnown(p)
	if n.parts[p].lostTerm = 0; n.parts[p].state == holding {
		n.queueReplica(p) // the heir's replica has the same mark
	}
}

// BeginAnew gives up the lost buckets of the unknown partitions that this node holds, and returns their number. Their keys go on
// from the known spending.
func (n *Core) BeginAnew(now bucket.Instant) int {
	n.endRest()
	parts := n.Store.UnknownPartitions()
	for _, p := range parts {
		n.setKnown(p)
		n.recordCopy(now, p)
	}
	return len(parts)
}

// setAside turns this node's stale buckets of p into saved ones if a holder has begun a later era, at the given term. It does the
// same with a replica that may be the last copy. That holder may lack them. They must neither be dropped nor be mixed with its
// buckets, because then they could not be added.
func (n *Core) setAside(now bucket.Instant, p int, term Term) {
	q := &n.parts[p]
	if n.Journal == nil {
		return
	}
	if q.state == stale && q.ownTerm.era() < term.era() {
		c := savedCopy{isJournaled: true}
		if q.completeTerm >= q.ownTerm {
			c.whole = lastWhole
		}
		n.addSaved(now, p, n.Store, q.ownTerm, c)
		n.stopHolding(p, away)
		n.Store.Drop(p)
		q.completeTerm, q.heldTerm, q.incoming = 0, 0, nil
	}
	if q.maybeLastCopy && q.replicaTerm > 0 && q.replicaTerm.era() < term.era() {
		n.addSaved(now, p, n.Replicas, q.replicaTerm, savedCopy{isJournaled: true, seq: q.replicaSeq, whole: q.replicaWhole})
		n.dropReplica(p)
	}
}

// addSaved merges a copy of p into the saved buckets.
func (n *Core) addSaved(now bucket.Instant, p int, from *bucket.Store, term Term, c savedCopy) {
	q := &n.parts[p]
	if n.Saved == nil {
		n.Saved = n.NewSaved()
	}
	if q.savedTerm == 0 {
		n.unsaved++
		n.Saved.Drop(p) // dropSaved has left earlier buckets there
	}
	n.importCopy(now, p, from, n.Saved)
	if term >= q.savedTerm {
		q.savedTerm, q.saved = term, c
	}
	q.savedFor = nil
}

// importCopy merges all of p in one store into another. If that is full, the other buckets are still imported.
func (n *Core) importCopy(now bucket.Instant, p int, from, to *bucket.Store) {
	n.backlog.touched += from.Len(p)
	if since, cold := from.Cold(p); cold {
		to.SetCold(p, since, true)
	}
	_ = to.Import(now, p, from.Export(now, p))
	_ = to.ImportIDs(now, p, from.ExportIDs(now, p))
	n.importReserved(now, to, p, from.ExportReserved(now, p))
}
