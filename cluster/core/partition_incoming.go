package core

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// An incomingHandoff is the receiver's side of one attempt of a handoff, from its first parcel to its last.
type incomingHandoff struct {
	from    ring.Member
	attempt uint32
	chunks  chunks

	isMerged bool          // local buckets on a branch exist, so both must merge atomically
	filter   handoffFilter // which outdated buckets to drop

	isCold    bool           // the incoming copy has lost buckets
	coldSince bucket.Instant // the time of that loss
	isPartial bool           // the sender lacks some buckets
	isFinal   bool           // the buckets are a holder's final state

	buffer       contents
	reservations reservationBuffer
}

// newIncomingHandoff decides how the handoff that pl belongs to merges with the local buckets.
func newIncomingHandoff(n *Core, now bucket.Instant, from *member, pl *Parcel) *incomingHandoff {
	p := int(pl.Partition)
	q := &n.parts[p]
	return &incomingHandoff{
		from: from.id, attempt: pl.attempt, chunks: newChunks(pl),
		isMerged: q.state != absent && n.Store.HasBranch(p), filter: filterFor(n, now, pl),
	}
}

// expects reports whether pl belongs to h, which may be nil.
func (h *incomingHandoff) expects(from *member, pl *Parcel) bool {
	return h != nil && h.from == from.id && h.chunks.round == pl.claimRound() && h.attempt == pl.attempt && h.chunks.count == pl.Chunks
}

// buffersStates reports whether the import waits for all parcels, so that a holder never serves
// from the spend that a cold start assumed.
func (h *incomingHandoff) buffersStates() bool {
	return h.isMerged || h.filter != keepsAll
}

// add imports or buffers pl, unless it is a duplicate. It reports whether pl shows that the
// incoming copy is cold.
func (h *incomingHandoff) add(now bucket.Instant, pl *Parcel, to *bucket.Store) (isCold bool) {
	if !h.chunks.add(pl.Chunk) {
		return false
	}
	if h.buffersStates() {
		h.buffer.states = append(h.buffer.states, pl.States...)
	} else {
		_ = to.Import(now, int(pl.Partition), pl.States) // skips states that are invalid or do not fit
	}
	if h.filter != keepsAll {
		h.buffer.ids = append(h.buffer.ids, pl.IDs...)
	} else {
		_ = to.ImportIDs(now, int(pl.Partition), pl.IDs)
	}
	h.reservations.add(pl)
	h.isFinal, h.isPartial = h.isFinal || pl.LastOfHolder, h.isPartial || pl.Incomplete
	if !pl.Cold || pl.Incomplete {
		return false
	}
	h.isCold, h.coldSince = true, now-bucket.Instant(max(pl.ColdFor, 0))
	return true
}

// importEnded leaves less work for the last parcel. The node must have no other buckets of p.
func (h *incomingHandoff) importEnded(now bucket.Instant, p int, to *bucket.Store) {
	if !h.buffersStates() {
		h.reservations.importEnded(now, p, &h.chunks, to)
	}
}

// finish imports what is buffered, after the last parcel.
func (h *incomingHandoff) finish(now bucket.Instant, q *partition, pl *Parcel, own *bucket.Store, isWhole bool) {
	p := int(pl.Partition)
	h.buffer.reserved = h.reservations.inOrder()
	if !h.buffersStates() {
		_ = own.ImportReserved(now, p, h.buffer.reserved)
		return
	}
	switch sent := &h.buffer; {
	case h.filter == outdatesSent:
		sent.outdate()
	case h.filter == outdatesOwn && h.isCold && q.isOutdatedBy(q.coldStartIn(own, p, pl.Term)):
		outdateStored(now, p, own)
	case h.filter == dropsSentSteps:
		sent.dropSteps(own.Export(now, p))
	case h.filter == dropsOwnSteps && isWhole:
		dropStoredSteps(now, p, own, sent.states)
	}
	h.buffer.mergeInto(now, p, own)
}

// heldTerm returns the term at which the buckets' holder stopped serving, or 0 if they may be an older copy.
func (h *incomingHandoff) heldTerm(pl *Parcel) Term {
	if pl.Stale && !h.isFinal {
		return 0
	}
	return pl.sentTerm()
}

// A handoffID identifies a handoff at its receiver. After a split brain, two holders respond to one claim.
type handoffID struct {
	round  uint64 // of the claim
	sender uint64 // its member.route
}
