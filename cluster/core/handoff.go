package core

import (
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// This file moves a partition from its holder to the target that claimed (requested) it. The sender
// freezes the buckets and sends them, and the receiver serves them at the next term. A stale
// handoff comes from a node that may not serve the partition, so it transfers buckets but no
// ownership. A copy is cold after a cold start, a failover that lost buckets. Such a loss begins an
// era, a new range of terms, and with a journal a branch, whose spend is counted separately.

// chunks reassembles a partition's parcels.
type chunks struct {
	round uint64 // identifies the transfer: its claim round or sequence number
	from  ring.Member
	count int
	left  int      // parcels outstanding
	got   []uint64 // bitmap

	cold         bool           // the partition has lost buckets
	loss         bucket.Loss    // the version of the lost buckets, if isMerged
	ownMark      coldMark       // what the local copy lost or can restore; unset with a journal
	sentMark     coldMark       // the same for the incoming copy
	partial      bool           // the sender lacks some buckets
	last         bool           // the buckets are a holder's final state
	fullSeq      uint64         // for buckets from disk: the last full replica that they include
	began        bucket.Instant // arrival of their first parcel
	isMerged     bool           // local buckets exist, so the import is buffered
	filter       handoffFilter  // which outdated buckets to drop; any but keepsAll needs buffering
	contents                    // the buffer
	reservations reservationBuffer
}

func newChunks(pl *Parcel, from ring.Member) *chunks {
	return &chunks{round: pl.Round, from: from, count: pl.Chunks, left: pl.Chunks, got: make([]uint64, pl.Chunks/64+1)}
}

// add records parcel i, and reports whether it is new.
func (c *chunks) add(i int) bool {
	bit := uint64(1) << (i % 64)
	if c.got[i/64]&bit != 0 {
		return false
	}
	c.got[i/64] |= bit
	c.left--
	return true
}

// heldTerm returns the term at which the buckets' holder stopped serving, or 0 if they may be an older copy.
func (c *chunks) heldTerm(pl *Parcel) Term {
	switch {
	case !pl.Stale: // sent by the holder, for the next term
		return max(pl.Term, 1) - 1
	case c.last:
		return pl.Term
	}
	return 0
}

func (n *Core) sendHandoffs(now bucket.Instant, m *member) {
	if now < m.resumeAt || len(m.handoffs) == 0 {
		return
	}
	k := n.bulkPacker(now, m, Handoff)
	switch urgent := n.parts[m.handoffs[0]].state != holding; {
	case urgent: // unserved, so unthrottled
		n.backlog.moveAwaitedFirst(m.handoffs) // partitions with waiting requests
	case n.rings.self == noIndex: // this node has left the ring
		k.pacer, k.flatCost = &n.pacers.leaving, true
	default:
		k.pacer = &n.pacers.normal
	}
	drainQueue(m, &m.handoffs, k, func(p int) { n.packHandoff(now, m, p, k) })
}

// bulkPacker returns a packer that sends m full copies, in a Handoff or a Merge.
func (n *Core) bulkPacker(now bucket.Instant, m *member, kind Kind) *packer {
	send := func(parts []Parcel) { n.queueBulk(now, m, &Message{Kind: kind, Parts: parts}) }
	return &packer{maxParcels: n.sizes.messageParcels, send: send}
}

// packHandoff freezes p and packs it for m, unless the handoff is obsolete.
func (n *Core) packHandoff(now bucket.Instant, m *member, p int, k *packer) {
	q := &n.parts[p]
	if q.queuedFor == m {
		q.queuedFor = nil
	}
	if q.receiver != m || q.receiverRound == 0 || q.state == absent || q.parcelsOut > 0 {
		return
	}
	if q.state == holding && n.rings.targetOf(p) != m { // the view has changed since the claim
		q.receiver, q.receiverRound = nil, 0
		return
	}
	if q.state != sending { // a retry keeps its term, because an earlier attempt may have arrived
		q.sentStale, q.receiverTerm = q.state == stale, q.term
		if !q.sentStale { // stale buckets transfer no ownership, so need no term
			q.receiverTerm = q.term.next()
		}
	}
	wasHolding := q.state == holding
	n.stopHolding(p, sending)
	if wasHolding {
		n.recordCopy(now, p) // journaled as the receiver's first replica
	}
	// Include the local replica, unless it is a partial one that would make the copy incomplete.
	if q.sentStale && !q.hasPartOfLaterEra() {
		n.replicas.merge(now, p) // the receiver will not fetch it, and may use this node as its heir
	}
	first := handoffParcel(ring.Partition(p), q.receiverRound, q.sentStale)
	first.FromDisk = q.sentStale && q.isFromDisk
	first.Term = q.ownTerm
	if !q.sentStale {
		first.Term = q.receiverTerm
	}
	// hasSteps finds sliding windows, whose steps are their admissions over time. If this node was
	// fenced (stopped for lack of a quorum), the receiver must not count them twice.
	first.Fenced = q.sentStale && q.wasFenced && slices.ContainsFunc(n.Store.Export(now, p), hasSteps)
	first.LostTerm = q.coldStartIn(n.Store, p, q.ownTerm).lost
	if q.sentStale {
		first.StoppedFor = now.Sub(min(q.decidedUntil, now))
	}
	n.routes.publish(p)
	parcels := n.exportParcels(now, p, n.Store, first)
	parcels[0].markCold(now, n.Store)
	if q.sentStale && q.completeTerm < q.ownTerm {
		parcels[0].Cold, parcels[0].ColdFor, parcels[0].Incomplete = true, 0, true
	}
	if q.sentStale && q.hasAllOf(q.ownTerm) { // the holder's final state
		parcels = markLastOfHolder(parcels, first)
	}
	parcels = padRetry(parcels, first, int(q.parcelsSent))
	q.parcelsOut, q.parcelsSent = int32(len(parcels)), int32(len(parcels))
	k.add(parcels...)
}

// maxPadding limits padRetry. Counts then repeat, which is ambiguous only if all attempts in
// between were lost entirely.
const maxPadding = 64

// padRetry appends empty copies of first until a retry has more parcels than the last attempt. The
// receiver distinguishes attempts by parcel count. It must not mix them, because omitting refilled
// buckets shifts the others.
func padRetry(parcels []Parcel, first Parcel, last int) []Parcel {
	if len(parcels) == 1 || last >= len(parcels)+maxPadding {
		return parcels
	}
	for len(parcels) <= last {
		parcels = appendParcel(parcels, first)
	}
	return parcels
}

func (n *Core) queueBulk(now bucket.Instant, m *member, msg *Message) {
	m.bulk++
	if msg.hasChanges() {
		m.changing++
	}
	n.queueMessage(now, m, msg)
}

// onHandoff imports a handoff and reports each partition's outcome in r. It also reports an
// unexpectedly high term, or the sender would consider its retained replica outdated.
func (n *Core) onHandoff(now bucket.Instant, from *member, msg *Message, r *Reply) {
	from.handedAt = now
	n.backlog.touched = 0 // counts the buckets that this call copies or removes
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		n.dropSuperseded(now, msg.Parts[i:]) // a local stale copy that the handoff includes
		switch accepted, whole := n.receiveParcel(now, from, pl); {
		case whole:
			r.Taken = append(r.Taken, pl.Partition)
			if q := &n.parts[pl.Partition]; q.state == holding && q.term > pl.Term && q.formerHeir == from && q.heirSeq == handoffSeq {
				r.addRaisedTerm(pl.Partition, q.term)
			}
		case accepted:
			r.Partly = append(r.Partly, pl.Partition)
		case n.parts[pl.Partition].ownTerm < pl.Term: // sent for an older claim
			r.Never = append(r.Never, pl.Partition)
		}
	}
	// Places lists the partitions that requests are waiting for, so that they are sent first.
	r.Places = n.backlog.listAwaited(from)
	n.claimEarly(now)
}

// receiveParcel imports pl and, after the last parcel, makes this node the holder. It rejects
// parcels for any but the latest claim, since the partition may have moved on. Stale buckets, and
// duplicates of a term that this node already had, are merged without transferring ownership.
func (n *Core) receiveParcel(now bucket.Instant, from *member, pl *Parcel) (accepted, whole bool) {
	p := int(pl.Partition)
	q := &n.parts[p]
	if pl.claimRound() == q.acceptedRound && pl.claimRound() != 0 && uint32(from.route) == q.acceptedFrom {
		return true, true // duplicate
	}
	if !pl.Stale && q.ownTerm < pl.Term && pl.claimRound() == q.claimRound && !n.IsDeciding(now) {
		q.claimRound = 0 // fenced: void the claim so that the holder resumes
	}
	fresh := pl.claimRound() == q.claimRound && pl.claimRound() != 0 && n.rings.isTarget(p)
	if !fresh {
		return false, false
	}
	n.stashOlderEra(now, p, pl.Term) // sets aside local spend that the sender may lack
	if q.incoming == nil || q.incoming.round != pl.claimRound() || q.incoming.from != from.id || q.incoming.count != pl.Chunks {
		if q.incoming != nil && q.state == absent { // the earlier sender resumed, and may have refunded tokens
			n.Store.Drop(p)
		}
		q.incoming = newChunks(pl, from.id)
		q.incoming.isMerged, q.incoming.filter = q.state != absent && n.Store.HasBranch(p), filterFor(n, now, pl)
		if comparesLosses(&n.Config, n.agreement.IsMerging(now)) {
			q.incoming.ownMark, q.incoming.sentMark.lost = q.ownColdMark(n.Store, p), pl.LostTerm
		}
		q.lastLoss = max(q.lastLoss, pl.LostTerm)
	}
	if q.incoming.add(pl.Chunk) {
		n.importOrBuffer(now, pl)
		q.incoming.reservations.add(pl)
		switch {
		case pl.LastOfHolder:
			q.incoming.last = true
		case pl.Incomplete:
			q.incoming.partial = true
		case pl.Cold:
			sent := &q.incoming.sentMark
			q.incoming.cold, sent.isCold, sent.since = true, true, now-bucket.Instant(max(pl.ColdFor, 0))
			hasAll := q.incoming.isMerged && (q.state == holding || q.completeTerm >= pl.Term) || q.incoming.ownMark.covers(*sent)
			// The sender's loss applies here too, unless this node has the lost buckets or the sent
			// copy predates a local cold start. In that case dropsSentExempting discards the sent
			// buckets that would exempt their keys from it.
			if !hasAll && q.incoming.filter != dropsSentExempting {
				n.Store.SetCold(p, sent.since, true)
			}
		}
	}
	if q.incoming.left > 0 {
		if q.state == absent && q.savedTerm == 0 && !q.incoming.buffersStates() {
			q.incoming.reservations.importEnded(now, p, q.incoming, n.Store) // leaves less work for the last parcel
		}
		return true, false
	}
	q.incoming.reserved = q.incoming.reservations.inOrder()
	if q.incoming.buffersStates() {
		q.applyFilter(now, pl, &n.Config, q.hasFullFrom(from))
		q.incoming.mergeInto(now, p, n.Store)
	} else {
		_ = n.Store.ImportReserved(now, p, q.incoming.reserved)
	}
	q.incoming.loss = bucket.LossIn(q.incoming.states)
	q.incoming.contents = contents{}
	n.unmarkLost(from, pl)
	if !pl.Stale { // the holder's buckets may follow stale ones for the same claim
		q.acceptedRound, q.acceptedFrom = pl.claimRound(), uint32(from.route)
	}
	repeated := pl.Term <= q.ownTerm
	if pl.Stale || repeated {
		n.receiveStale(now, from, pl)
		n.recordArrival(now, p)
		return true, true
	}
	if q.replicaTerm > 0 {
		n.replicas.drop(p) // the handoff is newer
	}
	n.recordTerm(p, pl.Term-1)
	term := max(pl.Term, q.term.next())
	if n.lacksEra(p, pl.Term) { // a later era is known, but its buckets are not here
		term = n.newEra(now, q.term)
	}
	// Merge buckets loaded from disk. Without a journal, that can wait for a Tick once this call
	// has copied its budget of maxStepCopies buckets: the last holder also served without them.
	if n.backlog.touched < maxStepCopies || n.Journal != nil {
		n.mergeSaved(now, p, pl.Term)
	}
	q.lostTerm = 0
	n.becomeHolder(now, p, term)
	q.formerHeir, q.heirSeq = from, handoffSeq // the sender keeps a replica until the heir has one
	// Tell the other members that the sender keeps the replica, so they may release (drop) theirs.
	// The announcement tracks who has heard; handoffSeq is that replica's sequence number.
	q.announcement = announcement{keeper: from, fullSeq: handoffSeq}
	n.queueReleases(p)
	n.stats.countMove(TakenIn, from.id)
	q.othersMayHave = false
	return true, true
}

// buffersStates reports whether the import waits for all parcels, so that a holder never serves
// from the spend that a cold start assumed.
func (c *chunks) buffersStates() bool {
	return c.isMerged || c.filter != keepsAll || c.sentMark.lost > 0 && c.ownMark.complete > 0
}

func (n *Core) importOrBuffer(now bucket.Instant, pl *Parcel) {
	p := int(pl.Partition)
	c := n.parts[p].incoming
	if c.buffersStates() {
		c.states = append(c.states, pl.States...)
	} else {
		_ = n.Store.Import(now, p, pl.States) // skips states that are invalid or do not fit
	}
	if c.filter != keepsAll {
		c.ids = append(c.ids, pl.IDs...)
	} else {
		_ = n.Store.ImportIDs(now, p, pl.IDs)
	}
}

// hasFullFrom reports whether m's handoff has all buckets of q.
func (q *partition) hasFullFrom(m *member) bool { return q.partialFrom != m && !q.incoming.partial }

// receiveStale completes a handoff that transfers buckets but not ownership. pl is its last parcel.
func (n *Core) receiveStale(now bucket.Instant, from *member, pl *Parcel) {
	p, term := int(pl.Partition), pl.Term
	q := &n.parts[p]
	// A complete copy may restore buckets that a failover lost, which onReturned checks.
	whole, held := q.hasFullFrom(from), q.incoming.heldTerm(pl)
	switch {
	case q.incoming.cold:
		q.lostTerm = 0 // an earlier holder also lost buckets
		if whole && q.state == holding {
			n.onReturned(p, returnedCopy{version{term, unknownSeq}, true, q.incoming.loss})
		}
	case whole:
		n.onReturned(p, returnedCopy{full: version{term, unknownSeq}})
	}
	// Clearing promisedBy, the member whose handoff was expected, lets this node claim p again.
	q.promisedBy, q.incoming, q.partialFrom, q.heirHadAll = nil, nil, nil, false
	if q.state == holding {
		// If isClosed, p has just failed over and is not served yet, so it keeps its term.
		// Otherwise advance it if both sides of a split brain used it, or the other side's copies
		// would look newer.
		if pl.Stale && held >= q.term && !q.isClosed {
			n.becomeHolder(now, p, held.next())
		} else {
			n.recordCopy(now, p)
		}
		if n.Store.HasBranch(p) {
			n.queueReplica(p) // the branch history may have changed
		}
		return
	}
	if q.state == absent || term >= q.ownTerm {
		q.wasFenced = pl.Fenced && (q.state == absent || q.wasFenced)
	}
	if until := pl.decidedUntil(now); q.state == absent || until > q.decidedUntil {
		q.decidedUntil = until
	}
	if whole {
		q.completeTerm, q.heldTerm = max(q.completeTerm, term), max(q.heldTerm, held)
	}
	if q.state == sending { // the target again, with its own handoff's outcome unknown
		n.makeStale(p)
	}
	if q.mergedTerms == nil {
		q.mergedTerms = map[ring.Member]Term{}
	}
	q.mergedTerms[from.id] = term
	q.state, q.ownTerm, q.isFromDisk = stale, max(q.ownTerm, term), q.isFromDisk || pl.FromDisk
	n.recordTerm(p, term)
	n.nothingToClaim = false
	n.routes.publish(p)
}

// completeHandoff records that the receiver has p at term.
func (n *Core) completeHandoff(now bucket.Instant, p int, term Term) {
	q := &n.parts[p]
	if !q.sentStale {
		q.wasHandedOver = true
		if n.Journal != nil {
			// The notice is the sender's counterpart of the receiver's announcement: it tracks who
			// knows of the handoff. Requests that wait for replication succeed once a quorum does.
			q.notice = newHandoffNotice(q.receiver, q.receiverTerm)
		}
		n.stats.countMove(HandedOver, q.receiver.id)
	}
	n.keepAsReplica(now, p, q.receiver, term)
}

// onHandoffReply completes, retries or aborts a handoff. r is nil if there was no reply.
func (n *Core) onHandoffReply(now bucket.Instant, m *member, msg *Message, r *Reply) {
	if r != nil {
		n.backlog.learnAwaited(r.Places) // partitions that m's requests are waiting for
	}
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		p := int(pl.Partition)
		q := &n.parts[p]
		if r != nil && pl.Stale && q.state == absent && pl.Term == q.replicaTerm && slices.Contains(r.Taken, pl.Partition) {
			q.maybeLastCopy = false // m has the replica's contents
		}
		if q.state != sending || q.receiver != m || q.receiverRound != pl.claimRound() {
			continue
		}
		switch {
		case pl.Chunks != int(q.parcelsSent) && (r == nil || slices.Contains(r.Partly, pl.Partition)): // a later attempt is in flight
		case r == nil: // outcome unknown: resend
			q.parcelsOut = 0
			n.queueHandoff(m, p)
		case slices.Contains(r.Taken, pl.Partition):
			term := pl.Term
			if raised, ok := r.raisedTerm(pl.Partition); ok {
				term = raised
			}
			n.completeHandoff(now, p, term)
		case slices.Contains(r.Partly, pl.Partition):
			q.parcelsOut--
			if q.parcelsOut == 0 { // a delayed parcel made m discard part of this attempt
				n.queueHandoff(m, p)
			}
		case slices.Contains(r.Never, pl.Partition) && !q.sentStale && q.term == q.ownTerm:
			// No attempt arrived, since m never had their shared term. None can arrive later, since
			// m has voided their claims.
			n.becomeHolder(now, p, q.receiverTerm) // others may know this term and reject an older one
		default: // p may have arrived, and even moved on
			q.holder = m
			n.makeStale(p)
		}
	}
}
