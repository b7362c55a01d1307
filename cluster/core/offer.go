package core

import (
	"cmp"
	"maps"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// After a restart, a node may have saved buckets of partitions that others hold. It sends each
// holder an offer: a Merge message with only their version. If the holder lacks that version, the
// buckets follow.

// maxOffers limits the partitions offered per message.
const maxOffers = 4096

// offerRetries times Config.Retry is the wait after a rejected offer.
const offerRetries = 2

// offerSaved offers buckets loaded from disk to their current holders. Many are outdated, so they
// are sent only on request.
func (n *Core) offerSaved(now bucket.Instant) {
	n.backlog.hasMerges = false
	if n.saved.unmerged == 0 {
		return
	}
	for p := range n.parts {
		q := &n.parts[p]
		switch {
		case !q.saved.exists() || q.saved.offeredTo != nil: // nothing saved, or already offered
		case q.state == holding:
			n.mergeHeld(now, p)
		case q.state == absent && !n.rings.isTarget(p):
			m, _ := n.routes.holderOf(p)
			if m != nil && !m.gone && now >= m.offerAt {
				q.saved.offerTo(m)
				m.offers = append(m.offers, p)
			}
		}
	}
	for _, m := range n.order {
		n.sendOffers(now, m)
		n.sendSaved(now, m)
	}
}

func (n *Core) sendOffers(now bucket.Instant, m *member) {
	for m.hasRoom() && len(m.offers) > 0 {
		next := m.offers[:min(len(m.offers), maxOffers)]
		m.offers = m.offers[len(next):]
		msg := &Message{Kind: Merge}
		for _, p := range next {
			if q := &n.parts[p]; q.saved.exists() && q.saved.offeredTo == m {
				offer := versionedParcel(ring.Partition(p), version{q.saved.term, q.saved.seq})
				offer.Stale = q.saved.isJournaled && q.saved.fullSeq != finalSeq // a replica
				offer.isMixed = q.saved.isMixed
				msg.Parts = append(msg.Parts, offer)
			}
		}
		if len(msg.Parts) > 0 {
			n.queueBulk(now, m, msg)
		}
	}
}

func (n *Core) sendSaved(now bucket.Instant, m *member) {
	if len(m.saved) == 0 {
		return
	}
	k := n.bulkPacker(now, m, Merge)
	k.pacer = &n.pacers.normal
	drainQueue(m, &m.saved, k, func(p int) {
		q := &n.parts[p]
		if !q.saved.exists() || q.saved.offeredTo != m {
			return
		}
		n.seq++
		header := versionedParcel(ring.Partition(p), version{q.saved.term, n.seq})
		header.isMixed = q.saved.isMixed
		parcels := n.exportParcels(now, p, n.Saved, header)
		parcels[0].markCold(now, n.Saved)
		if until := q.saved.decidedUntil; until != 0 {
			parcels[0].StoppedFor = max(now.Sub(until), 1)
		}
		// The holder decides by Whole whether the copy restores lost buckets.
		if _, isUnknown := n.Saved.Unknown(p); isUnknown || !parcels[0].Cold {
			parcels[0].Whole = q.saved.fullVersion().seq
		}
		parcels[0].Incomplete = !parcels[0].Cold && parcels[0].Whole == 0
		parcels = packTransfer(m, Merge, parcels, header, 0)
		q.saved.onSent(n.seq, len(parcels))
		k.add(parcels...)
	})
}

// onMerge responds to offers, and merges saved buckets into held partitions.
func (n *Core) onMerge(now bucket.Instant, from *member, msg *Message, r *Reply) {
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		p := int(pl.Partition)
		q := &n.parts[p]
		switch {
		case q.state != holding || !n.IsDeciding(now):
			at := Place{Partition: pl.Partition, Term: q.term}
			if q.state == absent && q.term > 0 {
				at.Holder = q.holder.name()
			}
			r.redirects = append(r.redirects, at)
			continue
		case pl.isWithin(n.Store, q.term):
		case pl.Chunks == 0:
			r.wantedOffers = append(r.wantedOffers, pl.Partition)
			continue
		default:
			n.receiveSavedParcel(now, from, p, pl)
		}
		r.Taken = append(r.Taken, pl.Partition)
	}
}

// isWithin reports whether the holder's buckets, at term, include the copy that p offers or carries.
func (p *Parcel) isWithin(store *bucket.Store, term Term) bool {
	switch {
	case p.isMixed:
		return false
	case isOutdated(p.Term, term), p.Stale && p.Term == term: // the latter is a replica of those buckets
		return true
	}
	return p.Chunks == 0 && descendsFrom(store, int(p.Partition), term, version{p.Term, cmp.Or(p.seq(), finalSeq)})
}

// reassemblyTimeout far exceeds the sender's timeout.
const reassemblyTimeout = time.Minute

type returningKey struct {
	sender    Run
	partition int
}

// A returningCopy is another node's saved copy while its parcels arrive.
type returningCopy struct {
	chunks
	contents
	reservations reservationBuffer

	began   bucket.Instant // arrival of the first parcel
	cold    bool
	fullSeq uint64 // of the last full replica that it includes

	coldSince    bucket.Instant
	decidedUntil bucket.Instant // as in savedCopy
}

type returningCopies map[returningKey]*returningCopy

// add returns pl's copy, or nil if pl is late or a duplicate. It removes complete copies from r.
func (r returningCopies) add(now bucket.Instant, from *member, pl *Parcel) *returningCopy {
	key := returningKey{Run{ID: from.id, Boot: from.boot}, int(pl.Partition)}
	c := r[key]
	if c == nil || c.round < pl.seq() {
		c = &returningCopy{chunks: newChunks(pl), began: now}
		r[key] = c
	}
	if c.round != pl.seq() || c.count != pl.Chunks || !c.add(pl.Chunk) {
		return nil
	}
	if pl.Whole != 0 || pl.Chunk == 0 && !pl.Cold && !pl.Incomplete {
		c.fullSeq = cmp.Or(pl.Whole, unknownSeq)
	}
	if pl.StoppedFor > 0 {
		c.decidedUntil = pl.decidedUntil(now)
	}
	if pl.Cold {
		c.cold, c.coldSince = true, now-bucket.Instant(max(pl.ColdFor, 0))
	}
	c.states = append(c.states, pl.States...)
	c.reservations.add(pl)
	if c.left == 0 {
		c.reserved = c.reservations.inOrder()
		delete(r, key)
	}
	return c
}

func (r returningCopies) expire(now bucket.Instant) {
	maps.DeleteFunc(r, func(_ returningKey, c *returningCopy) bool { return now.Sub(c.began) > reassemblyTimeout })
}

// receiveSavedParcel buffers pl, and merges the copy once complete. A first parcel that is not Cold
// has Whole or Incomplete, unless an older release saved it.
func (n *Core) receiveSavedParcel(now bucket.Instant, from *member, p int, pl *Parcel) {
	c := n.returning.add(now, from, pl)
	if c == nil {
		return
	}
	_ = n.Store.ImportIDs(now, p, pl.IDs)
	if c.left > 0 {
		return
	}
	if predatesLoss(n, now, p, version{pl.Term, c.fullSeq}) && !wasServedSinceLoss(n.Store, p, c.decidedUntil) {
		c.outdate()
	}
	_ = n.Store.Restore(now, p, c.states, c.reserved)
	n.onReturned(p, returnedCopy{version{pl.Term, c.fullSeq}, c.cold, bucket.LossIn(c.states)})
	if c.fullSeq > 0 && c.fullSeq != unknownSeq {
		addAncestor(now, n.Store, p, version{term: pl.Term}) // so that this copy is not merged again
	}
	n.recordCopy(now, p) // the sender drops its copy after the reply
	n.queueReplica(p)    // only a full replica carries imported request IDs
}

func (n *Core) onMergeReply(now bucket.Instant, m *member, msg *Message, r *Reply) {
	if r == nil {
		r = &Reply{}
		m.offerAt = now + bucket.Instant(20*n.Retry)
	}
	taken, wanted, redirects := setOf(r.Taken), setOf(r.wantedOffers), map[ring.Partition]Place{}
	for _, at := range r.redirects {
		redirects[at.Partition] = at
	}
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		p := int(pl.Partition)
		q := &n.parts[p]
		seq := pl.seq()
		if pl.Chunks == 0 { // an offer
			seq = 0
		}
		switch {
		case !q.saved.exists() || q.saved.offeredTo != m || q.saved.transferSeq != seq:
		case taken[pl.Partition] && pl.Chunks == 0:
			n.endOffer(now, p)
		case taken[pl.Partition]:
			if q.saved.onAcked() {
				n.endOffer(now, p)
			}
		case wanted[pl.Partition]:
			m.saved = append(m.saved, p)
		default: // m is not the holder, at least yet
			q.saved.offerTo(nil)
			m.offerAt = max(m.offerAt, now+bucket.Instant(offerRetries*n.Retry))
			if at := redirects[pl.Partition]; at.Holder != "" {
				n.Learn(pl.Partition, at.Holder, at.Term)
			}
		}
	}
}

// endOffer drops saved buckets that the holder has. Any local replica replaces them on disk.
func (n *Core) endOffer(now bucket.Instant, p int) {
	q := &n.parts[p]
	wasKept := q.saved.mayExceed(q.newestTerm())
	if wasKept && n.Journal != nil { // after a restart, terms alone would not show this
		n.recorder.record(Parcel{Partition: ring.Partition(p), Term: q.saved.term, Stale: true})
	}
	n.saved.drop(p)
	if wasKept {
		n.recordCopy(now, p)
	}
}

func setOf(ps []ring.Partition) map[ring.Partition]bool {
	set := make(map[ring.Partition]bool, len(ps))
	for _, p := range ps {
		set[p] = true
	}
	return set
}
