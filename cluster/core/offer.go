package core

import (
	"cmp"
	"maps"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// maxOffers is the largest number of partitions that one message offers.
const maxOffers = 4096

// offerRetries is how long this node waits before it makes offers again to a member that refused one, in units of
// Config.Retry.
const offerRetries = 2

// offerSaved offers saved buckets to the holders of their partitions. This node sends the buckets only if the holder asks for
// them, because many are outdated.
func (n *Core) offerSaved(now bucket.Instant) {
	n.backlog.hasMerges = false
	if n.saved.unmerged == 0 {
		return
	}
	for p := range n.parts {
		q := &n.parts[p]
		switch {
		case q.savedTerm == 0 || q.savedFor != nil:
		case q.state == holding:
			n.mergeHeld(now, p)
		case q.state == away && !n.rings.isTarget(p):
			m, _ := n.routes.holderOf(p)
			if m != nil && !m.gone && now >= m.offerAt {
				q.savedFor, q.savedRound = m, 0
				m.offers = append(m.offers, p)
			}
		}
	}
	for _, m := range n.order {
		n.sendOffers(now, m)
		n.sendSaved(now, m)
	}
}

// sendOffers sends m its queued offers.
func (n *Core) sendOffers(now bucket.Instant, m *member) {
	for m.hasRoom() && len(m.offers) > 0 {
		next := m.offers[:min(len(m.offers), maxOffers)]
		m.offers = m.offers[len(next):]
		msg := &Message{Kind: Merge}
		for _, p := range next {
			if q := &n.parts[p]; q.savedTerm > 0 && q.savedFor == m {
				isReplica := q.saved.isJournaled && q.saved.whole != lastWhole
				msg.Parts = append(msg.Parts, Parcel{Partition: ring.Partition(p), Term: q.savedTerm, Round: q.saved.seq, Stale: isReplica})
			}
		}
		if len(msg.Parts) > 0 {
			n.queueBulk(now, m, msg)
		}
	}
}

// sendSaved sends m the next saved buckets for which it has asked, within the limits.
func (n *Core) sendSaved(now bucket.Instant, m *member) {
	if len(m.saved) == 0 {
		return
	}
	k := &packer{pace: &n.paces.normal, send: func(parts []Parcel) { n.queueBulk(now, m, &Message{Kind: Merge, Parts: parts}) }}
	drainQueue(m, &m.saved, k, func(p int) {
		q := &n.parts[p]
		if q.savedTerm == 0 || q.savedFor != m {
			return
		}
		n.seq++
		parcels := n.cutParcels(now, p, n.Saved, Parcel{Partition: ring.Partition(p), Term: q.savedTerm, Round: n.seq})
		parcels[0].markCold(now, n.Saved)
		if !parcels[0].Cold {
			parcels[0].Whole, parcels[0].Incomplete = q.savedWhole(), q.savedWhole() == 0 // see takeSavedParcel
		} else if _, isUnknown := n.Saved.Unknown(p); isUnknown {
			parcels = appendParcel(parcels, Parcel{Partition: ring.Partition(p), Term: q.savedTerm, Round: n.seq, Whole: q.savedWhole()})
		}
		q.savedRound, q.savedLeft = n.seq, int32(len(parcels))
		k.add(parcels...)
	})
}

// onMerge replies to offers of saved buckets. If the buckets themselves arrive, it merges them into the partitions that this node
// holds.
func (n *Core) onMerge(now bucket.Instant, from *member, msg *Message, r *Reply) {
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		p := int(pl.Partition)
		q := &n.parts[p]
		switch {
		case q.state != holding || !n.IsDeciding(now):
			at := Place{Partition: pl.Partition, Term: q.term}
			if q.state == away && q.term > 0 {
				at.Holder = q.holder.name()
			}
			r.Over = append(r.Over, at)
			continue
		case isOutdated(pl.Term, q.term), pl.Stale && pl.Term == q.term: // the second is a replica of the buckets here
		case pl.Chunks == 0 && descendsFrom(n.Store, p, q.term, version{pl.Term, cmp.Or(pl.Round, lastWhole)}):
		case pl.Chunks == 0:
			r.Partly = append(r.Partly, pl.Partition)
			continue
		default:
			n.takeSavedParcel(now, from, p, pl)
		}
		r.Taken = append(r.Taken, pl.Partition)
	}
}

// returningFor is how long this node keeps the first parcels of another node's saved buckets. The sender gives up much sooner.
const returningFor = time.Minute

// A savedOf names the saved buckets that another node has of a partition.
type savedOf struct {
	sender    Run
	partition int
}

// returningCopies collects the saved buckets of other nodes while they arrive.
type returningCopies map[savedOf]*chunks

// add adds pl to its copy and returns that copy, or nil if pl is late or repeated. A complete copy is removed from r.
func (r returningCopies) add(now bucket.Instant, from *member, pl *Parcel) *chunks {
	key := savedOf{Run{ID: from.id, Boot: from.boot}, int(pl.Partition)}
	c := r[key]
	if c == nil || c.round < pl.Round {
		c = newChunks(pl, from.id)
		r[key], c.began = c, now
	}
	if c.round != pl.Round || c.count != pl.Chunks || !c.add(pl.Chunk) {
		return nil
	}
	if pl.Whole != 0 || pl.Chunk == 0 && !pl.Cold && !pl.Incomplete {
		c.whole = cmp.Or(pl.Whole, anyWhole)
	}
	c.cold = c.cold || pl.Cold
	c.states, c.reserved = append(c.states, pl.States...), append(c.reserved, pl.Reserved...)
	if c.left == 0 {
		delete(r, key)
	}
	return c
}

// expire drops the parcels of saved buckets whose rest has not arrived.
func (r returningCopies) expire(now bucket.Instant) {
	maps.DeleteFunc(r, func(_ savedOf, c *chunks) bool { return now.Sub(c.began) > returningFor })
}

// takeSavedParcel collects a parcel of another node's saved buckets of p, which this node holds. It merges them when all have
// arrived. Unless the first parcel is Cold, it has Whole or Incomplete, or neither if an older release saved it.
// An unknown copy has Whole in an extra parcel.
func (n *Core) takeSavedParcel(now bucket.Instant, from *member, p int, pl *Parcel) {
	c := n.returning.add(now, from, pl)
	if c == nil {
		return
	}
	_ = n.Store.ImportIDs(now, p, pl.IDs)
	if c.left > 0 {
		return
	}
	if predatesLoss(n, now, p, version{pl.Term, c.whole}) {
		c.dropRates()
	}
	_ = n.Store.Restore(now, p, c.states, c.reserved)
	n.onReturned(p, returnedCopy{version{pl.Term, c.whole}, c.cold, bucket.LossIn(c.states)})
	if c.whole > 0 && c.whole != anyWhole {
		addAncestor(now, n.Store, p, version{term: pl.Term})
	}
	n.recordCopy(now, p) // the sender drops its copy after the reply
	n.queueReplica(p)    // the heir gets imported request IDs only with a whole replica
}

// onMergeReply records m's reply to offers or to saved buckets. r is nil if there was none.
func (n *Core) onMergeReply(now bucket.Instant, m *member, msg *Message, r *Reply) {
	if r == nil {
		r = &Reply{}
		m.offerAt = now + bucket.Instant(20*n.Retry)
	}
	taken, wanted, over := setOf(r.Taken), setOf(r.Partly), map[ring.Partition]*Place{}
	for i := range r.Over {
		over[r.Over[i].Partition] = &r.Over[i]
	}
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		p := int(pl.Partition)
		q := &n.parts[p]
		round := pl.Round
		if pl.Chunks == 0 { // an offer
			round = 0
		}
		switch {
		case q.savedTerm == 0 || q.savedFor != m || q.savedRound != round:
		case taken[pl.Partition] && pl.Chunks == 0:
			n.endOffer(now, p)
		case taken[pl.Partition]:
			q.savedLeft--
			if q.savedLeft == 0 {
				n.endOffer(now, p)
			}
		case wanted[pl.Partition]:
			m.saved = append(m.saved, p)
		default: // m does not hold the partition, or does not hold it yet
			q.savedFor = nil
			m.offerAt = max(m.offerAt, now+bucket.Instant(offerRetries*n.Retry))
			if at := over[pl.Partition]; at != nil && at.Holder != "" {
				n.Learn(pl.Partition, at.Holder, at.Term)
			}
		}
	}
}

// endOffer drops the saved buckets of p, because its holder has them. A replica here then takes their place on the disk.
func (n *Core) endOffer(now bucket.Instant, p int) {
	q := &n.parts[p]
	wasKept := q.hasOtherSaved(q.newestTerm())
	if wasKept && n.Journal != nil { // a later run could not tell from the terms that the holder has them
		n.recorder.record(Parcel{Partition: ring.Partition(p), Term: q.savedTerm, Stale: true})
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
