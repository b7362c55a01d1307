package core

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
	"github.com/noriahq/noria/ring"
)

// Saved buckets, those loaded from disk, may be old, so they do not make this node the holder. A
// failover uses them if no replica is newer. Otherwise they merge into the holder's buckets, unless
// those already include them.

// eraZero is 2000-01-01 in Unix seconds.
const eraZero = 946684800

// era returns t's upper bits. Within an era, each holder inherits all that was replicated at lower
// terms. Any other start begins a new era: see package copies.
func (t Term) era() Term { return copies.Era(t) }

// newEra returns the first term of an era after term's. Eras are ordered by time if wall clocks agree.
func (n *Core) newEra(now bucket.Instant, term Term) Term {
	era := term.era() + 1
	if !n.Epoch.IsZero() {
		era = max(era, Term(max(n.Epoch.Add(time.Duration(now)).Unix()-eraZero, 0)))
	}
	if n.minority.isActive || len(n.minority.dropped) > 0 { // the other side of a network partition may also start an era
		era = n.uniqueEra(now, era)
	}
	return max(min(era<<copies.EraBits, maxTerm), term.next())
}

// Save exports p for Load after a restart, and reports whether this node has p. The caller owns the
// result.
func (n *Core) Save(now bucket.Instant, p ring.Partition) (parcels []Parcel, has bool) {
	q := &n.parts[p]
	if q.state == absent {
		return nil, false
	}
	parcels = n.exportCopy(now, n.copyIn(now, int(p), inStore), Parcel{Partition: p})
	for i := range parcels {
		parcels[i].exportCaptured()
	}
	if first := &parcels[0]; !first.Cold && len(first.States)+len(first.IDs)+len(first.Reserved) == 0 {
		return nil, true
	}
	return parcels, true
}

// Messages packs the result of Save into bounded messages for Load.
func Messages(parcels []Parcel) []*Message {
	var all []*Message
	k := packer{maxParcels: maxMessageParcels, send: func(parts []Parcel) { all = append(all, &Message{Kind: Merge, Parts: parts}) }}
	k.add(parcels...)
	k.flush()
	return all
}

// AwaitOthers clears Config.MayBootstrap, for a node that had peers when it saved its state.
func (n *Core) AwaitOthers() { n.MayBootstrap = false }

// Seal stops serving permanently, so that the final state can be saved.
func (n *Core) Seal(now bucket.Instant) {
	n.sealed = true
	n.stopDeciding(now)
}

// Unmerged returns how many partitions have unmerged saved buckets.
func (n *Core) Unmerged() int { return n.saved.unmerged }

// IsUnmerged reports whether p has unmerged saved buckets.
func (n *Core) IsUnmerged(p ring.Partition) bool { return n.parts[p].saved().get().Exists() }

// An Upgrade reads stored data: the snapshots of releases without a journal. These have a holder
// count, but no holder names, replicas or empty partitions. While a holder is missing, it could
// have newer spend for any partition, so all are marked as unknown. The mark, a store.Loss, has the
// highest term, so that no single copy clears it. Its Round is the holder count.
type Upgrade struct{ core *Core }

// UpgradeOf returns n's Upgrade, which requires the same exclusive access as n.
func UpgradeOf(n *Core) Upgrade { return Upgrade{n} }

// Begin records that a pre-journal snapshot with this holder count was loaded. Call it after Load.
func (u Upgrade) Begin(now bucket.Instant, holders int) {
	n := u.core
	n.upgradeHolders = holders
	for p := range n.parts {
		if q := &n.parts[p]; q.saved().get().Exists() && !q.saved().get().isJournaled {
			_ = n.Saved.Branch(now, p, store.Trunk) // so that later spend is summed; on failure, merges take the maximum
		}
	}
}

// PredatesVoters reports whether a release without voter sets wrote last. Call it right after Load.
func (u Upgrade) PredatesVoters() bool { return u.core.restart.hasOlderFiles }

// FilterCarried prepares a message of stored data for Load. Pre-journal releases carry newer
// releases' records along unchanged, so replicas in them are outdated, and a holder's buckets must not
// be summed with their descendants.
func (Upgrade) FilterCarried(msg *Message) {
	if msg.Round == 0 { // no record number: stored data of a pre-journal release
		return
	}
	msg.Boot, msg.Round = 0, 0
	// Keep only full copies of a holder's own buckets, which copies.Final marks.
	msg.Parts = slices.DeleteFunc(msg.Parts, func(pl Parcel) bool { return pl.Chunks == 0 || pl.seq() != copies.Final })
	for i := range msg.Parts {
		msg.Parts[i].States = store.WithoutLineage(msg.Parts[i].States)
	}
}

// count returns how many holders have such a snapshot, and the largest holder count, which varies
// after a staggered shutdown. All members must have responded to a claim.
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

// isPartial reports whether q starts from such snapshots while one is missing. Any term comes from
// a snapshot, unless the cluster is running or restarts from journals.
func (u Upgrade) isPartial(q *partition, hasTerm bool) bool {
	n := u.core
	isRunning := q.frozen().get().Exists() && !q.frozen().get().IsFromDisk || q.floor.get().announced.Term > 0 ||
		n.allHeld && n.upgradeEpoch != n.epoch // fetched terms may set allHeld early
	if n.Journal == nil ||
		hasTerm && (isRunning || n.restart.hasFiles || slices.ContainsFunc(n.order, func(m *member) bool { return m.hasFiles })) {
		return false
	}
	present, expected := u.count()
	return present < expected
}

func (u Upgrade) markUnknown(now bucket.Instant, p int) {
	_, expected := u.count()
	u.core.upgradeEpoch = u.core.epoch
	_ = u.core.Store.SetUnknown(now, p, store.Loss{Term: maxTerm, Round: uint64(expected)}) // on failure, it only marks a cold start
}

// Merged returns the argument of Begin once all local saved buckets are merged, and otherwise 0.
func (u Upgrade) Merged() (holders int) {
	if u.core.saved.unmerged > 0 {
		return 0
	}
	return u.core.upgradeHolders
}

// Finish takes each member's nonzero Merged result, and marks spend as known if no holder is missing.
func (u Upgrade) Finish(now bucket.Instant, merged []int) {
	if len(merged) == 0 || len(merged) < slices.Max(merged) {
		return
	}
	n := u.core
	for _, p := range n.Store.UnknownPartitions() {
		if loss, _ := n.Store.Unknown(p); loss.Term == maxTerm && loss.Round <= uint64(len(merged)) {
			n.fence.endIdle()
			n.setKnown(now, p)
		}
	}
}
