package core

import (
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Limits on handoffs and replicas. The size of a message is below the sum of maxMessageBytes, maxParcelBytes and the size of one
// entry. That is half of the 256 KiB that a transport accepts.
const (
	maxParcelEntries  = 256      // buckets, request IDs or reservations in a parcel
	maxParcelBytes    = 64 << 10 // a parcel that has reached this size gets no more entries
	maxMessageParcels = 256      // parcels in a message
	maxMessageBytes   = 48 << 10 // a message that has reached this size gets no more parcels
	maxBulk           = 4        // handoffs, whole replicas and merges under way to one member
)

// chunks records which parcels of a partition have arrived.
type chunks struct {
	round uint64
	from  ring.Member
	count int
	left  int      // how many parcels have not arrived
	got   []uint64 // one bit for each parcel

	cold     bool           // the partition has lost buckets before
	lacks    bucket.Loss    // that loss, if isMerged
	ownMark  coldMark       // of the buckets that a handoff meets, if comparesLosses
	sentMark coldMark       // of the handoff
	partial  bool           // the sender does not have all buckets
	last     bool           // the stale buckets are the last ones of their holder: see Parcel.LastOfHolder
	whole    uint64         // of saved buckets: see takeSavedParcel
	began    bucket.Instant // when their first parcel arrived
	isMerged bool           // the buckets meet others, and so are imported only when all have arrived
	filter   handoffFilter  // unless it is keepsAll, buckets and request IDs wait in the same way
	contents                // what waits; reservations always do
	ended    endedImport
}

func newChunks(pl *Parcel, from ring.Member) *chunks {
	return &chunks{round: pl.Round, from: from, count: pl.Chunks, left: pl.Chunks, got: make([]uint64, pl.Chunks/64+1)}
}

// add records that parcel i has arrived, and reports whether it is the first time.
func (c *chunks) add(i int) bool {
	bit := uint64(1) << (i % 64)
	if c.got[i/64]&bit != 0 {
		return false
	}
	c.got[i/64] |= bit
	c.left--
	return true
}

// heldTerm returns the term at which the holder of the arrived buckets stopped deciding. It returns 0 if they may be an older copy.
// pl is one of their parcels.
func (c *chunks) heldTerm(pl *Parcel) Term {
	switch {
	case !pl.Stale: // the holder itself has sent them, for the next term
		return max(pl.Term, 1) - 1
	case c.last:
		return pl.Term
	}
	return 0
}

// sendHandoffs sends m the next partitions that were promised to it, within the limits.
func (n *Core) sendHandoffs(now bucket.Instant, m *member) {
	if now < m.resumeAt || len(m.handoffs) == 0 {
		return
	}
	k := n.handoffPacker(now, m)
	switch urgent := n.parts[m.handoffs[0]].state != holding; {
	case urgent: // no pace, because no node decides on the partition and requests wait
		n.backlog.moveAwaitedFirst(m.handoffs)
	case n.rings.self == noIndex:
		k.pace, k.light = &n.paces.leaving, true
	default:
		k.pace = &n.paces.normal
	}
	drainQueue(m, &m.handoffs, k, func(p int) { n.packHandoff(now, m, p, k) })
}

// handoffPacker returns a packer whose messages are handoffs to m.
func (n *Core) handoffPacker(now bucket.Instant, m *member) *packer {
	return &packer{send: func(parts []Parcel) { n.queueBulk(now, m, &Message{Kind: Handoff, Parts: parts}) }}
}

// packHandoff stops deciding on p and packs it for m. It does nothing if m is not to get p any more.
func (n *Core) packHandoff(now bucket.Instant, m *member, p int, k *packer) {
	q := &n.parts[p]
	if q.queuedFor == m {
		q.queuedFor = nil
	}
	if q.receiver != m || q.receiverRound == 0 || q.state == away || q.parcelsOut > 0 {
		return
	}
	if q.state == holding && n.rings.targetOf(p) != m { // the view has changed since the promise, and m is not the target any more
		q.receiver, q.receiverRound = nil, 0
		return
	}
	if q.state != sending { // if the partition is sent again, its term stays, because it may have arrived already
		q.sentStale, q.receiverTerm = q.state == stale, q.term
		if !q.sentStale { // stale buckets do not make the receiver the holder, so they need no new term
			q.receiverTerm = q.term.next()
		}
	}
	wasHolding := q.state == holding
	n.stopHolding(p, sending)
	if wasHolding {
		n.recordCopy(now, p) // see isSentAsReplica
	}
	if q.sentStale && !q.hasPartOfLaterEra() {
		n.replicas.merge(now, p) // the receiver will not also fetch this node's replica, and may rely on this node as its heir
	}
	first := Parcel{Partition: ring.Partition(p), Round: q.receiverRound, Stale: q.sentStale, FromDisk: q.sentStale && q.isFromDisk}
	first.Term = q.ownTerm
	if !q.sentStale {
		first.Term = q.receiverTerm
	}
	first.Fenced = q.sentStale && q.wasFenced && slices.ContainsFunc(n.Store.Export(now, p), hasSteps)
	first.LostTerm = q.coldStartIn(n.Store, p, q.ownTerm).lost
	if q.sentStale {
		first.StoppedFor = now.Sub(min(q.decidedUntil, now))
	}
	n.routes.publish(p)
	parcels := n.cutParcels(now, p, n.Store, first)
	parcels[0].markCold(now, n.Store)
	if q.sentStale && q.completeTerm < q.ownTerm {
		parcels[0].Cold, parcels[0].ColdFor, parcels[0].Incomplete = true, 0, true
	}
	if q.sentStale && q.hasAllOf(q.ownTerm) {
		parcels = markLastOfHolder(parcels, first)
	}
	parcels = padRepeated(parcels, first, int(q.parcelsSent))
	q.parcelsOut, q.parcelsSent = int32(len(parcels)), int32(len(parcels))
	k.add(parcels...)
}

// maxPadding is the largest number of empty parcels that padRepeated adds. The numbers repeat after so many tries, which the
// receiver can confuse only if it has got no parcel of any of them.
const maxPadding = 64

// padRepeated adds empty parcels to a repeated handoff until it has more than the last try, which had the given number. Buckets
// that have refilled since are left out, so others have moved to earlier parcels. The receiver must not complete one try with
// parcels of another, and it tells tries apart by their numbers of parcels. The argument first is their template.
func padRepeated(parcels []Parcel, first Parcel, last int) []Parcel {
	if len(parcels) == 1 || last >= len(parcels)+maxPadding {
		return parcels
	}
	for len(parcels) <= last {
		parcels = appendParcel(parcels, first)
	}
	return parcels
}

// queueBulk queues a handoff, a merge, or a message with replicas or changes.
func (n *Core) queueBulk(now bucket.Instant, m *member, msg *Message) {
	m.bulk++
	if msg.hasChanges() {
		m.changing++
	}
	n.queueMessage(now, m, msg)
}

// onHandoff merges the parcels of a handoff, and records in r which partitions have arrived. If this node has become the holder
// at a higher term than the sender expects, r also has that term. Otherwise the sender would mistake the buckets that it keeps
// for an outdated replica.
func (n *Core) onHandoff(now bucket.Instant, from *member, msg *Message, r *Reply) {
	from.handedAt = now
	n.backlog.touched = 0
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		n.dropSuperseded(now, msg.Parts[i:])
		switch accepted, whole := n.takeParcel(now, from, pl); {
		case whole:
			r.Taken = append(r.Taken, pl.Partition)
			if q := &n.parts[pl.Partition]; q.state == holding && q.term > pl.Term && q.formerHeir == from && q.heirRound == firstWhole {
				r.Over = append(r.Over, Place{Partition: pl.Partition, Term: q.term})
			}
		case accepted:
			r.Partly = append(r.Partly, pl.Partition)
		case n.parts[pl.Partition].ownTerm < pl.Term: // the parcel answers an older claim, and this node will not accept it
			r.Never = append(r.Never, pl.Partition)
		}
	}
	r.Places = n.backlog.listAwaited(from)
	n.claimEarly(now)
}

// takeParcel merges a parcel into the buckets of this node. It refuses a parcel that does not answer this node's last claim,
// because that may be a late copy of a partition that has moved on since. A parcel with a term that this node has already had may
// also be a late copy: its sender did not learn that the first copy arrived, and sent it again. takeParcel merges such a parcel,
// but does not make this node the holder.
func (n *Core) takeParcel(now bucket.Instant, from *member, pl *Parcel) (accepted, whole bool) {
	p := int(pl.Partition)
	q := &n.parts[p]
	if pl.Round == q.acceptedRound && pl.Round != 0 && uint32(from.route) == q.acceptedFrom {
		return true, true // the partition has arrived before
	}
	if !pl.Stale && q.ownTerm < pl.Term && pl.Round == q.claimRound && !n.IsDeciding(now) {
		q.claimRound = 0 // this node could not decide on p, so it voids the claim, and the holder resumes
	}
	fresh := pl.Round == q.claimRound && pl.Round != 0 && n.rings.isTarget(p)
	if !fresh {
		return false, false
	}
	n.setAside(now, p, pl.Term)
	if q.incoming == nil || q.incoming.round != pl.Round || q.incoming.from != from.id || q.incoming.count != pl.Chunks {
		if q.incoming != nil && q.state == away { // the sender of the earlier parcels decided again, and may have taken tokens back since
			n.Store.Drop(p)
		}
		q.incoming = newChunks(pl, from.id)
		q.incoming.isMerged, q.incoming.filter = q.state != away && n.Store.HasBranch(p), filterFor(n, now, pl)
		if comparesLosses(&n.Config, n.agreement.IsMerging(now)) {
			q.incoming.ownMark, q.incoming.sentMark.lost = q.ownColdMark(n.Store, p), pl.LostTerm
		}
		q.lastLoss = max(q.lastLoss, pl.LostTerm)
	}
	if q.incoming.add(pl.Chunk) {
		n.importOrCollect(now, pl)
		q.incoming.reserved = append(q.incoming.reserved, pl.Reserved...)
		switch {
		case pl.LastOfHolder:
			q.incoming.last = true
		case pl.Incomplete:
			q.incoming.partial = true
		case pl.Cold:
			sent := &q.incoming.sentMark
			q.incoming.cold, sent.isCold, sent.since = true, true, now-bucket.Instant(max(pl.ColdFor, 0))
			hasAll := q.incoming.isMerged && (q.state == holding || q.completeTerm >= pl.Term) || q.incoming.ownMark.covers(*sent)
			if !hasAll && q.incoming.filter != dropsSentExempting {
				n.Store.SetCold(p, sent.since, true)
			}
		}
	}
	if q.incoming.left > 0 {
		if q.state == away && q.savedTerm == 0 && !q.incoming.collectsStates() {
			q.incoming.importEnded(now, pl, n.Store)
		}
		return true, false
	}
	if q.incoming.collectsStates() {
		q.applyFilter(now, pl, &n.Config, q.hasWholeFrom(from))
		q.incoming.mergeInto(now, p, n.Store)
	} else {
		_ = n.Store.ImportReserved(now, p, q.incoming.reserved)
	}
	q.incoming.lacks = bucket.LossIn(q.incoming.states)
	q.incoming.contents = contents{}
	n.unmarkLost(from, pl)
	if !pl.Stale { // after stale buckets, the holder's buckets may still arrive in answer to the same claim
		q.acceptedRound, q.acceptedFrom = pl.Round, uint32(from.route)
	}
	repeated := pl.Term <= q.ownTerm
	if pl.Stale || repeated {
		n.takeStale(now, from, pl)
		n.recordArrival(now, p)
		return true, true
	}
	if q.replicaTerm > 0 {
		n.replicas.drop(p) // the buckets that have arrived are newer
	}
	n.recordTerm(p, pl.Term-1)
	term := max(pl.Term, q.term.next())
	if n.lacksEra(p, pl.Term) {
		term = n.newEra(now, q.term)
	}
	if n.backlog.touched < maxStepCopies || n.Journal != nil { // otherwise mergeHeld does it; the last holder has decided without them too
		n.mergeSaved(now, p, pl.Term)
	}
	q.lostTerm = 0
	n.becomeHolder(now, p, term)
	q.formerHeir, q.heirRound = from, firstWhole // the sender keeps its buckets as a replica until the heir has one
	q.announcement = announcement{keeper: from, whole: firstWhole}
	n.queueReleases(p)
	n.tally.countMove(TakenIn, from.id)
	q.othersMayHave = false
	return true, true
}

// collectsStates reports whether the buckets are imported only when all have arrived. A holder must not decide on the assumed
// spend of a cold copy meanwhile.
func (c *chunks) collectsStates() bool {
	return c.isMerged || c.filter != keepsAll || c.sentMark.lost > 0 && c.ownMark.complete > 0
}

// importOrCollect imports the buckets and request IDs of pl, unless they have to wait for the rest of their handoff.
func (n *Core) importOrCollect(now bucket.Instant, pl *Parcel) {
	p := int(pl.Partition)
	c := n.parts[p].incoming
	if c.collectsStates() {
		c.states = append(c.states, pl.States...)
	} else {
		_ = n.Store.Import(now, p, pl.States) // if the store is full, or a state is invalid, the others are still imported
	}
	if c.filter != keepsAll {
		c.ids = append(c.ids, pl.IDs...)
	} else {
		_ = n.Store.ImportIDs(now, p, pl.IDs)
	}
}

// hasWholeFrom reports whether the handoff that has arrived from m has all buckets of q.
func (q *partition) hasWholeFrom(m *member) bool { return q.partialFrom != m && !q.incoming.partial }

// takeStale records that stale buckets have arrived, with pl as their last parcel. They are merged, but do not make this node the
// holder. If nobody holds the partition, it is still an orphan.
func (n *Core) takeStale(now bucket.Instant, from *member, pl *Parcel) {
	p, term := int(pl.Partition), pl.Term
	q := &n.parts[p]
	whole, held := q.hasWholeFrom(from), q.incoming.heldTerm(pl)
	switch {
	case q.incoming.cold:
		q.lostTerm = 0 // an earlier holder had lost buckets too
		if whole && q.state == holding {
			n.onReturned(p, returnedCopy{version{term, anyWhole}, true, q.incoming.lacks})
		}
	case whole:
		n.onReturned(p, returnedCopy{whole: version{term, anyWhole}})
	}
	q.promisedBy, q.incoming, q.partialFrom, q.heirHadAll = nil, nil, nil, false
	if q.state == holding {
		if pl.Stale && held >= q.term && !q.isClosed { // the other side of a cut has used this term too, and its copies would pass for newer
			n.becomeHolder(now, p, held.next())
		} else {
			n.recordCopy(now, p)
		}
		if n.Store.HasBranch(p) {
			n.queueReplica(p) // the lineage may have changed
		}
		return
	}
	if q.state == away || term >= q.ownTerm {
		q.wasFenced = pl.Fenced && (q.state == away || q.wasFenced)
	}
	if until := pl.decidedUntil(now); q.state == away || until > q.decidedUntil {
		q.decidedUntil = until
	}
	if whole {
		q.completeTerm, q.heldTerm = max(q.completeTerm, term), max(q.heldTerm, held)
	}
	if q.state == sending { // this node has become the target again, and does not know whether p had arrived elsewhere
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

// completeHandoff records that p has arrived at its receiver, which has it at the given term.
func (n *Core) completeHandoff(now bucket.Instant, p int, term Term) {
	q := &n.parts[p]
	if !q.sentStale {
		q.wasHandedOver = true
		if n.Journal != nil {
			q.notice = newHandoffNotice(q.receiver, q.receiverTerm)
		}
		n.tally.countMove(HandedOver, q.receiver.id)
	}
	n.keepAsReplica(now, p, q.receiver, term)
}

// onHandoffReply records m's reply to a handoff. r is nil if there was none.
func (n *Core) onHandoffReply(now bucket.Instant, m *member, msg *Message, r *Reply) {
	if r != nil {
		n.backlog.learnAwaited(r.Places)
	}
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		p := int(pl.Partition)
		q := &n.parts[p]
		if r != nil && pl.Stale && q.state == away && pl.Term == q.replicaTerm && slices.Contains(r.Taken, pl.Partition) {
			q.maybeLastCopy = false // m now has everything that is in the replica here
		}
		if q.state != sending || q.receiver != m || q.receiverRound != pl.Round {
			continue
		}
		switch {
		case pl.Chunks != int(q.parcelsSent) && (r == nil || slices.Contains(r.Partly, pl.Partition)): // a later try is under way
		case r == nil: // send the parcels again, although they may have arrived
			q.parcelsOut = 0
			n.queueHandoff(m, p)
		case slices.Contains(r.Taken, pl.Partition):
			term := pl.Term
			if i := slices.IndexFunc(r.Over, func(at Place) bool { return at.Partition == pl.Partition }); i >= 0 {
				term = r.Over[i].Term
			}
			n.completeHandoff(now, p, term)
		case slices.Contains(r.Partly, pl.Partition):
			q.parcelsOut--
			if q.parcelsOut == 0 { // a late parcel of an earlier try has made m drop some of this one
				n.queueHandoff(m, p)
			}
		case slices.Contains(r.Never, pl.Partition) && !q.sentStale && q.term == q.ownTerm:
			// No earlier try has arrived either: m has never had the term that all tries share. And none can still arrive,
			// because they answer this claim or older ones, which m has voided.
			n.becomeHolder(now, p, q.receiverTerm) // other nodes may have heard of this term, and would not accept a holder with an older one
		default: // the partition may have arrived, and may even have moved on
			q.holder = m
			n.makeStale(p)
		}
	}
}
