package core

import (
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// This file is the sending side of a handoff. The sender freezes (stops serving) the buckets and
// sends them to the target that claimed them, which serves them at the next term (receive.go). A
// stale handoff comes from a node that may have lost ownership, and transfers only the buckets.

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
	unmarkQueued(q.handoffMark(), m)
	if !q.outgoing().get().isDue(m) || q.state == absent {
		return
	}
	if q.state == holding && n.rings.targetOf(p) != m { // the view has changed since the claim
		q.outgoing().edit().cancel()
		return
	}
	if q.state != sending {
		q.outgoing().edit().begin(q.term, q.state == stale)
	}
	wasHolding := q.state == holding
	n.stopHolding(p, sending)
	if wasHolding {
		q.frozen().edit().onSent(q.outgoing().get().term)
		n.recordCopy(now, p) // journaled as the receiver's first replica
	}
	if q.outgoing().get().isStale && q.replica.get().Exists() && !q.replica.get().isFrom(m) && !q.hasPartOfLaterEra() {
		// The receiver will not fetch another holder's replica, and may use this node as its heir.
		n.mergeCopy(now, p, inStore, n.exportLocal(now, p, inReplicas))
	}
	if q.outgoing().get().isStale && n.needsSaved(now, p) { // nor will it fetch the saved buckets, which stay
		n.mergeCopy(now, p, inStore, n.exportLocal(now, p, inSaved))
	}
	n.routes.publish(p)
	header := handoffParcel(ring.Partition(p), q.outgoing().get().round, q.outgoing().get().isStale)
	header.attempt = q.outgoing().get().attempt + 1
	parcels := n.exportTransfer(now, inStore, Handoff, header)
	q.outgoing().edit().onSent(&parcels[0])
	k.add(parcels...)
}

// needsSaved reports whether p's saved buckets (from disk, or set aside) have every confirmed
// change of the term, and its frozen ones do not.
func (n *Core) needsSaved(now bucket.Instant, p int) bool {
	floor, frozen, saved := n.floorOf(now, p), n.parts[p].frozen().get(), n.parts[p].saved().get()
	return saved.isJournaled && saved.Term() == frozen.Term() && floor.IsComplete(&saved.description) && !floor.IsComplete(&frozen.description)
}

// hasPartOfLaterEra reports whether q has all buckets frozen, and a partial replica from a holder
// that started without them, which begins a later era (range of terms). The frozen buckets then
// travel alone, so that the receiver recognizes them as the lost copy.
func (q *partition) hasPartOfLaterEra() bool {
	return q.frozen().get().FullSeq() > 0 && q.replica.get().FullSeq() == 0 && q.replica.get().Term().era() > q.frozen().get().Term().era()
}

func (n *Core) queueBulk(now bucket.Instant, m *member, msg *Message) {
	m.bulk++
	if msg.hasChanges() {
		m.changing++
	}
	n.queueMessage(now, m, msg)
}

// completeHandoff records that the receiver has p at term.
func (n *Core) completeHandoff(now bucket.Instant, p int, term Term) {
	q := &n.parts[p]
	if !q.outgoing().get().isStale {
		q.receipt.edit().issue(q.outgoing().get())
		n.stats.countMove(HandedOver, q.outgoing().get().receiver.id)
	}
	n.keepAsReplica(now, p, q.outgoing().get().receiver, term)
}

// onHandoffReply completes, retries or aborts a handoff. r is nil if there was no reply.
func (n *Core) onHandoffReply(now bucket.Instant, m *member, msg *Message, r *Reply) {
	if r != nil {
		n.backlog.learnAwaited(r.awaited)
	}
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		p := int(pl.Partition)
		q := &n.parts[p]
		if r != nil && pl.Stale && q.state == absent && pl.Term == q.replica.get().Term() && slices.Contains(r.Taken, pl.Partition) {
			if !n.rings.isNewer(m) { // otherwise m may crash next, so the replica is needed until its release
				q.replica.edit().onFetched()
			}
		}
		if q.state != sending || q.outgoing().get().receiver != m || q.outgoing().get().round != pl.claimRound() {
			continue
		}
		switch {
		case !q.outgoing().get().isLastAttempt(pl) && (r == nil || slices.Contains(r.Partial, pl.Partition)): // a later attempt is in flight
		case r == nil: // outcome unknown: resend
			q.outgoing().edit().onLost()
			n.queueHandoff(m, p)
		case slices.Contains(r.Taken, pl.Partition):
			term := pl.Term
			if raised := placeOf(r.raisedTerms, pl.Partition); raised != nil {
				term = raised.Term
			}
			n.completeHandoff(now, p, term)
		case slices.Contains(r.Partial, pl.Partition):
			if q.outgoing().edit().onAcked() { // a delayed parcel made m discard part of this attempt
				n.queueHandoff(m, p)
			}
		case slices.Contains(r.Rejected, pl.Partition) && !q.outgoing().get().isStale && q.term == q.ownTerm:
			// No attempt arrived, since m never had their shared term. None can arrive later, since
			// m has voided their claims.
			before := q.replication.get()
			n.becomeHolder(now, p, q.outgoing().get().term) // others may know this term and reject an older one
			q.replication.edit().resume(before)
		default: // p may have arrived, and even moved on
			q.holder = m
			n.makeStale(p)
		}
	}
}
