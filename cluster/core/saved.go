package core

import (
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
	if era = max(era, term.era()+1); n.minority.isOn {
		era = n.ownEra(era)
	}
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
