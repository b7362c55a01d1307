package core

import (
	"cmp"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Saved buckets may be old, so they do not make a node the holder. An orphan starts from them if no replica is newer. Otherwise
// they are merged into the holder's buckets, unless the terms show that the holder already had them.
//
// As long as each holder takes over all buckets of the last one, the terms rise one by one. If a node starts a partition without
// a complete replica, it begins a new era. The upper bits of a term are its era. A holder has had everything that was saved at a
// lower term of the same era. It may lack buckets that were saved in an earlier era.

// eraBits is the number of lower bits of a term. They count the holders in an era.
const eraBits = 15

// eraZero is the wall time of era 0, in Unix seconds: 2000-01-01.
const eraZero = 946684800

func (t Term) era() Term { return t >> eraBits }

// isOutdated reports whether state saved at the first term is outdated, because a holder at the second term has had all of it.
func isOutdated(saved, term Term) bool { return saved < term && saved.era() == term.era() }

// newEra returns the term at which this node starts a partition without a complete replica. The argument term is the last known
// term of the partition. If the wall clocks of the nodes agree, a later era has a higher number. The new era always differs from
// the era of term.
func (n *Core) newEra(now bucket.Instant, term Term) Term {
	if n.Epoch.IsZero() {
		return term.next()
	}
	era := Term(max(n.Epoch.Add(time.Duration(now)).Unix()-eraZero, 0))
	era = max(era, term.era()+1)
	return max(min(era<<eraBits, maxTerm), term.next())
}

// Save returns this node's buckets of p, which the next run passes to Load. The second result reports whether this node has p at
// all. The parcels belong to the caller.
func (n *Core) Save(now bucket.Instant, p ring.Partition) (parcels []Parcel, has bool) {
	q := &n.parts[p]
	if q.state == away {
		return nil, false
	}
	parcels = n.cutParcels(now, int(p), n.Store, Parcel{Partition: p, Term: q.ownTerm})
	first := &parcels[0]
	if since, cold := n.Store.Cold(int(p)); cold {
		first.Cold, first.ColdFor = true, now.Sub(since)
	}
	if !first.Cold && len(first.States)+len(first.IDs)+len(first.Reserved) == 0 {
		return nil, true
	}
	return parcels, true
}

// Messages packs parcels of Save into messages of a bounded size, for Load.
func Messages(parcels []Parcel) []*Message {
	var all []*Message
	k := packer{send: func(parts []Parcel) { all = append(all, &Message{Kind: Merge, Parts: parts}) }}
	k.add(parcels...)
	k.flush()
	return all
}

// AwaitOthers makes this node wait for Config.Found even if it is a founder, because it was not alone when it saved its
// state.
func (n *Core) AwaitOthers() { n.Founder = false }

// Seal makes this node stop deciding for good, so that it can save its final state.
func (n *Core) Seal(now bucket.Instant) {
	n.sealed = true
	n.stopDeciding(now)
}

// Unsaved returns the number of partitions with saved buckets that are not merged yet.
func (n *Core) Unsaved() int { return n.unsaved }

// IsUnsaved reports whether p has saved buckets that are not merged yet.
func (n *Core) IsUnsaved(p ring.Partition) bool { return n.parts[p].savedTerm > 0 }

// mergeSaved merges the saved buckets of p into the buckets here, unless the holder at term has already had them.
func (n *Core) mergeSaved(now bucket.Instant, p int, term Term) {
	q := &n.parts[p]
	if q.savedTerm == 0 {
		return
	}
	if !isOutdated(q.savedTerm, term) {
		n.importBuckets(now, p, n.Saved, n.Store)
		if _, cold := n.Saved.Cold(p); !cold {
			n.onReturned(p, version{q.savedTerm, q.savedWhole()})
		}
	}
	n.dropSaved(p)
}

// savedWhole returns replica.whole of the saved buckets. Those of an older snapshot are all that is left of their holder.
func (q *partition) savedWhole() uint64 {
	if !q.saved.isJournaled {
		return lastWhole
	}
	return q.saved.whole
}

// mergeHeld merges the saved buckets of p, which this node holds already, unless the step has copied enough buckets.
func (n *Core) mergeHeld(now bucket.Instant, p int) {
	q := &n.parts[p]
	if n.backlog.touched >= maxStepCopies {
		n.backlog.hasMerges = true
		return
	}
	if !isOutdated(q.savedTerm, q.term) {
		n.queueReplica(p) // the heir gets imported request IDs only with a whole replica
	}
	n.mergeSaved(now, p, q.term)
	n.recordCopy(now, p)
}

// dropSaved records that the saved buckets of p are not needed any more. Their memory is released with the whole store, when no
// others are left.
func (n *Core) dropSaved(p int) {
	q := &n.parts[p]
	q.savedTerm, q.savedFor, q.savedRound, q.savedLeft, q.saved = 0, nil, 0, 0, savedCopy{}
	if n.unsaved--; n.unsaved == 0 {
		n.Saved = nil
	}
}

// maxOffers is the largest number of partitions that one message offers.
const maxOffers = 4096

// offerRetries is how long this node waits before it makes offers again to a member that refused one, in units of
// Config.Retry.
const offerRetries = 2

// offerSaved offers saved buckets to the holders of their partitions. This node sends the buckets only if the holder asks for
// them, because many are outdated.
func (n *Core) offerSaved(now bucket.Instant) {
	n.backlog.hasMerges = false
	if n.unsaved == 0 {
		return
	}
	for p := range n.parts {
		q := &n.parts[p]
		switch {
		case q.savedTerm == 0 || q.savedFor != nil:
		case q.state == holding:
			n.mergeHeld(now, p)
		case q.state == away && !n.isTarget(p):
			m, _ := n.holderOf(p)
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
				msg.Parts = append(msg.Parts, Parcel{Partition: ring.Partition(p), Term: q.savedTerm, Stale: q.saved.isJournaled && q.saved.whole != lastWhole})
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
	k := &packer{pace: &n.pace, send: func(parts []Parcel) { n.queueBulk(now, m, &Message{Kind: Merge, Parts: parts}) }}
	drainQueue(m, &m.saved, k, func(p int) {
		q := &n.parts[p]
		if q.savedTerm == 0 || q.savedFor != m {
			return
		}
		n.seq++
		parcels := n.cutParcels(now, p, n.Saved, Parcel{Partition: ring.Partition(p), Term: q.savedTerm, Round: n.seq})
		if parcels[0].markCold(now, n.Saved); !parcels[0].Cold {
			parcels[0].ColdFor = cmp.Or(time.Duration(q.savedWhole()), incomplete) // see takeSavedParcel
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
		case pl.Chunks == 0:
			r.Partly = append(r.Partly, pl.Partition)
			continue
		case !n.takeSavedParcel(now, from, p, pl):
			continue
		}
		r.Taken = append(r.Taken, pl.Partition)
	}
}

// takeSavedParcel collects a parcel of another node's saved buckets of p, which this node holds. It merges them when all have
// arrived. Unless the first parcel is Cold, its ColdFor is replica.whole, or incomplete, or 0 from an older release.
//
// It returns false for a parcel whose first one is not here. The sender would otherwise drop a copy that is never merged.
func (n *Core) takeSavedParcel(now bucket.Instant, from *member, p int, pl *Parcel) bool {
	c := from.returning[p]
	if pl.Chunk == 0 && (c == nil || c.round < pl.Round) {
		if c = newChunks(pl, from.id); !pl.Cold && pl.ColdFor >= 0 {
			c.whole = cmp.Or(uint64(pl.ColdFor), anyWhole)
		}
		if from.returning == nil {
			from.returning = map[int]*chunks{}
		}
		from.returning[p] = c
	}
	if c == nil || c.round != pl.Round || c.count != pl.Chunks {
		return false
	}
	if !c.add(pl.Chunk) {
		return true
	}
	c.states, c.reserved = append(c.states, pl.States...), append(c.reserved, pl.Reserved...)
	if _ = n.Store.ImportIDs(now, p, pl.IDs); c.left > 0 {
		return true
	}
	delete(from.returning, p)
	_ = n.Store.Restore(now, p, c.states, c.reserved)
	n.onReturned(p, version{pl.Term, c.whole})
	n.recordCopy(now, p) // the sender drops its copy after the reply
	n.queueReplica(p)    // the heir gets imported request IDs only with a whole replica
	return true
}

// onMergeReply records m's reply to offers or to saved buckets. r is nil if there was none.
func (n *Core) onMergeReply(now bucket.Instant, m *member, msg *Message, r *Reply) {
	if r == nil {
		r = &Reply{}
		m.offerAt = now + bucket.Instant(20*n.Retry) // m may run an older release that does not know the message
	}
	taken, wanted, over := setOf(r.Taken), setOf(r.Partly), map[ring.Partition]*Place{}
	for i := range r.Over {
		over[r.Over[i].Partition] = &r.Over[i]
	}
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		p := int(pl.Partition)
		q := &n.parts[p]
		switch {
		case q.savedTerm == 0 || q.savedFor != m || q.savedRound != pl.Round:
		case taken[pl.Partition] && pl.Chunks == 0:
			n.endOffer(now, p)
		case taken[pl.Partition]:
			if q.savedLeft--; q.savedLeft == 0 {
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
	wasKept := q.hasOtherSaved(n.newestTerm(p))
	if wasKept && n.Journal != nil { // a later run could not tell from the terms that the holder has them
		n.record(Parcel{Partition: ring.Partition(p), Term: q.savedTerm, Stale: true})
	}
	if n.dropSaved(p); wasKept {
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
