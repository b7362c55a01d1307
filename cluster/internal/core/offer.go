package core

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// After a restart, a node may have saved buckets, loaded from disk, of partitions that others hold.
// It sends each holder an offer: a Merge message with only their versions. Unless the holder
// includes them, the buckets follow.

// maxOffers limits the partitions offered per message. Each takes up to 80 bytes.
const maxOffers = 2048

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
		case !q.saved().get().Exists() || q.saved().get().offeredTo != nil: // nothing saved, or already offered
		case q.state == holding && n.backlog.touched >= maxStepCopies:
			n.backlog.hasMerges = true
		case q.state == holding:
			n.mergeSaved(now, p)
		case q.state != sending && !n.rings.isTarget(p): // the target may not request them before the next view
			m, _ := n.routes.holderOf(p)
			if m != nil && !m.gone && now >= m.offerAt {
				q.saved().edit().offerTo(m)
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
			if q := &n.parts[p]; q.saved().get().Exists() && q.saved().get().offeredTo == m {
				msg.Parts = append(msg.Parts, newOffer(now, ring.Partition(p), q.saved().edit()))
			}
		}
		if len(msg.Parts) > 0 {
			n.queueBulk(now, m, msg)
		}
	}
}

// newOffer returns the parcel that offers c.
func newOffer(now bucket.Instant, p ring.Partition, c *savedCopy) Parcel {
	offer := versionedParcel(p, versionAt(c.Term(), lastSeqOf(&c.description)))
	offer.describe(now, c.description)
	return offer
}

func (n *Core) sendSaved(now bucket.Instant, m *member) {
	if len(m.saved) == 0 {
		return
	}
	k := n.bulkPacker(now, m, Merge)
	k.pacer = &n.pacers.normal
	drainQueue(m, &m.saved, k, func(p int) {
		q := &n.parts[p]
		if !q.saved().get().Exists() || q.saved().get().offeredTo != m {
			return
		}
		n.seq++
		parcels := n.exportTransfer(now, inSaved, Merge, Parcel{Partition: ring.Partition(p), Round: n.seq})
		q.saved().edit().onSent(n.seq, len(parcels))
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
			at := PartitionInfo{Partition: pl.Partition, Term: q.term}
			if q.state == absent && q.term > 0 {
				at.Holder = q.holder.name()
			}
			r.redirects = append(r.redirects, at)
			continue
		case pl.Chunks > 0:
			if a := n.assemblies.add(now, Incarnation{ID: from.id, Boot: from.boot}, pl); a != nil {
				n.mergeCopy(now, p, inStore, a.whole(Merge))
			}
		case !n.includes(now, p, new(pl.describedCopy(now, Merge))):
			r.wantedOffers = append(r.wantedOffers, pl.Partition)
			continue
		case !q.replication.get().hasFullReplica() && n.rings.heirOf(p) != nil && !from.draining:
			continue // it may be the only other full copy, so let the sender keep it and offer it again
		}
		r.Taken = append(r.Taken, pl.Partition)
	}
}

func (n *Core) onMergeReply(now bucket.Instant, m *member, msg *Message, r *Reply) {
	if r == nil {
		r = &Reply{}
		m.offerAt = now + bucket.Instant(20*n.Retry)
	}
	taken, wanted, redirects := setOf(r.Taken), setOf(r.wantedOffers), map[ring.Partition]PartitionInfo{}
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
		case !q.saved().get().Exists() || q.saved().get().offeredTo != m || q.saved().get().transferSeq != seq:
		case taken[pl.Partition] && pl.Chunks == 0:
			n.endOffer(now, p)
		case taken[pl.Partition]:
			if q.saved().edit().onAcked() {
				n.endOffer(now, p)
			}
		case wanted[pl.Partition]:
			m.saved = append(m.saved, p)
		default: // m is not the holder, at least yet
			q.saved().edit().offerTo(nil)
			m.offerAt = max(m.offerAt, now+bucket.Instant(offerRetries*n.Retry))
			if at := redirects[pl.Partition]; at.Holder != "" {
				n.RecordRedirect(pl.Partition, at.Holder, at.Term)
			}
		}
	}
}

// endOffer drops saved buckets that the holder has. Any local replica replaces them on disk.
func (n *Core) endOffer(now bucket.Instant, p int) {
	q := &n.parts[p]
	wasKept := q.saved().get().mayExceed(q.newestTerm())
	if wasKept && n.Journal != nil { // after a restart, terms alone would not show this
		n.recorder.record(Parcel{Partition: ring.Partition(p), Term: q.saved().get().Term(), Stale: true})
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
