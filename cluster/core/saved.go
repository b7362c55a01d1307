package core

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Saved buckets may be old, so they do not make a node the holder. An orphan starts from them if no replica is newer. Otherwise
// they are merged into the holder's buckets, unless these descend from them: see descendsFrom.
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
	if n.minority.isOn {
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
	for i := range parcels {
		parcels[i].exportCaptured()
	}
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
func (n *Core) Unsaved() int { return n.saved.unmerged }

// IsUnsaved reports whether p has saved buckets that are not merged yet.
func (n *Core) IsUnsaved(p ring.Partition) bool { return n.parts[p].savedTerm > 0 }

// mergeSaved merges the saved buckets of p into the buckets here, unless the holder at term has already had them.
func (n *Core) mergeSaved(now bucket.Instant, p int, term Term) {
	q := &n.parts[p]
	if q.savedTerm == 0 {
		return
	}
	if !descendsFrom(n.Store, p, term, q.savedVersion()) {
		if predatesLoss(n, now, p, version{q.savedTerm, q.savedWhole()}) {
			n.Saved.DropRates(p)
		}
		n.backlog.importBuckets(now, p, n.Saved, n.Store)
		_, isCold := n.Saved.Cold(p)
		lacks, _ := n.Saved.Unknown(p)
		n.onReturned(p, returnedCopy{version{q.savedTerm, q.savedWhole()}, isCold, lacks})
		if q.saved.isJournaled && q.saved.whole > 0 {
			addAncestor(now, n.Store, p, version{q.savedTerm, q.saved.seq})
		}
	}
	n.saved.drop(p)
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
	if !descendsFrom(n.Store, p, q.term, q.savedVersion()) {
		n.queueReplica(p) // the heir gets imported request IDs only with a whole replica
	}
	n.mergeSaved(now, p, q.term)
	n.recordCopy(now, p)
}

// An Upgrade handles snapshots of releases without a journal. They have the number of holders, but neither their names nor
// replicas, and they leave out empty partitions. While a holder is missing, nothing shows which partitions it has newer spend of,
// so all of them start as unknown. No single copy ends that: the Loss has the highest term, and the number of holders as its round.
type Upgrade struct{ core *Core }

// UpgradeOf returns the Upgrade of n. A call of one of its methods counts as a use of n.
func UpgradeOf(n *Core) Upgrade { return Upgrade{n} }

// Begin records that this node's state comes from such a snapshot, with the given number of holders. Call it after Load.
func (u Upgrade) Begin(now bucket.Instant, holders int) {
	n := u.core
	n.upgradeHolders = holders
	for p := range n.parts {
		if q := &n.parts[p]; q.savedTerm > 0 && !q.saved.isJournaled {
			_ = n.Saved.Branch(now, p, bucket.Trunk) // so that later spend is added; if the store is full, the larger debt counts
		}
	}
}

// PredatesVoters reports whether a release without voter sets has written the last records. Call it right after Load.
func (u Upgrade) PredatesVoters() bool { return u.core.restart.hasOlderFiles }

// FilterCarried prepares a message of such a snapshot for Load. Those releases copy the records of later ones along without
// updating them. Of those, a replica is outdated, and a holder's buckets must not be added to the ones that went on from them.
func (Upgrade) FilterCarried(msg *Message) {
	if msg.Round == 0 {
		return
	}
	msg.Boot, msg.Round = 0, 0
	msg.Parts = slices.DeleteFunc(msg.Parts, func(pl Parcel) bool { return pl.Chunks == 0 || pl.Round != lastWhole })
	for i := range msg.Parts {
		msg.Parts[i].States = bucket.WithoutLineage(msg.Parts[i].States)
	}
}

// count returns how many holders of the view have had such a snapshot, and the most holders in one of those. The snapshots differ
// if the nodes stopped one by one. All members must have answered a claim.
func (u Upgrade) count() (present, expected int) {
	present, expected = min(u.core.upgradeHolders, 1), u.core.upgradeHolders
	for _, m := range u.core.order {
		expected = max(expected, m.upgradeHolders)
		if m.upgradeHolders > 0 {
			present++
		}
	}
	return present, expected
}

// isPartial reports whether an orphan starts from such snapshots while one is missing. If the orphan has a term, that comes from
// a snapshot, unless the cluster is running or restarts from journals.
func (u Upgrade) isPartial(q *partition, hasTerm bool) bool {
	n := u.core
	isRunning := q.heldTerm > 0 || q.namedVersion.term > 0 || n.allHeld && n.upgradeEpoch != n.epoch // fetched terms may set allHeld early
	if n.Journal == nil || hasTerm && (isRunning || n.restart.hasFiles || slices.ContainsFunc(n.order, func(m *member) bool { return m.hasFiles })) {
		return false
	}
	present, expected := u.count()
	return present < expected
}

func (u Upgrade) markUnknown(now bucket.Instant, p int) {
	_, expected := u.count()
	u.core.upgradeEpoch = u.core.epoch
	_ = u.core.Store.SetUnknown(now, p, bucket.Loss{Term: maxTerm, Round: uint64(expected)}) // if the store is full, p is only cold
}

// Merged returns the argument of Begin once the present holders have merged all saved buckets of this node, and otherwise 0.
func (u Upgrade) Merged() (holders int) {
	if u.core.saved.unmerged > 0 {
		return 0
	}
	return u.core.upgradeHolders
}

// Finish takes the results of Merged that are not 0, one per member. If no holder is missing, this node's partitions become known.
func (u Upgrade) Finish(now bucket.Instant, merged []int) {
	if len(merged) == 0 || len(merged) < slices.Max(merged) {
		return
	}
	n := u.core
	for _, p := range n.Store.UnknownPartitions() {
		if loss, _ := n.Store.Unknown(p); loss.Term == maxTerm && loss.Round <= uint64(len(merged)) {
			n.fence.endRest()
			n.setKnown(p)
			n.recordCopy(now, p)
		}
	}
}
