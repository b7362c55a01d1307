package core

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
	"github.com/noriahq/noria/ring"
)

// The journal lets a node recover from a full-cluster crash. Its records are messages, which Load replays:
//
//	Merge, with Chunks     a full copy of a partition, replacing the last; Round is that of its full replica
//	Merge, without Chunks  changes to it; Round is the holder's last message with changes
//	the same, after a copy its end, with its description
//	the same, but Stale    drops the copy at that term, which its holder has merged
//	Release                announced versions and watermarks
//	Heartbeat              the other holders (MissingVoters), Fleet and SavesVoters
//
// A Merge's own Round numbers the records of an incarnation, so that Load can skip those that a
// snapshot includes. Snapshots from releases without a journal (pre-journal) have 0, and later
// changes to them are unknown. Announced versions and watermarks are the minimum versions that a
// failover accepts.

type recorder struct {
	config *Config
	parts  []partition

	number    uint64        // of the last record
	holders   []Incarnation // as last recorded
	clusterID Term          // as last recorded
	basis     holdersBasis
}

// A holdersBasis changes whenever the holder list does.
type holdersBasis struct {
	revision  uint64
	holdsAll  bool
	clusterID Term
}

// IsAwaited reports whether the sender relies on the receiver journaling m before it replies.
func (m *Message) IsAwaited() bool { return m.Awaited }

// HasCopies reports whether m may carry full partitions, which others drop after the reply.
func (m *Message) HasCopies() bool { return len(m.Parts) > 0 && m.Parts[0].Chunks > 0 }

// record journals chunks under one number, even across several messages.
func (r *recorder) record(parcels ...Parcel) {
	r.number++
	if len(parcels) == 1 {
		r.config.Journal(&Message{Kind: Merge, Boot: r.config.Boot, Round: r.number, Parts: parcels})
		return
	}
	for _, msg := range r.numbered(parcels) {
		r.config.Journal(msg)
	}
}

func (r *recorder) numbered(parcels []Parcel) []*Message {
	all := Messages(parcels)
	for _, msg := range all {
		msg.Boot, msg.Round = r.config.Boot, r.number
	}
	return all
}

// SaveMessages is Save for a journaling node. It returns the newest local copy of p, possibly a
// replica or saved buckets (from disk, or set aside) that no holder has merged, or nil. The caller
// owns the messages.
func (n *Core) SaveMessages(now bucket.Instant, p ring.Partition) []*Message {
	parcels, isJournaled := n.exportRecord(now, int(p))
	if !isJournaled {
		return Messages(parcels)
	}
	n.recorder.number++
	return n.recorder.numbered(parcels)
}

// exportRecord exports the copy of p to persist. isJournaled is false if it is from a pre-journal snapshot.
func (n *Core) exportRecord(now bucket.Instant, p int) (parcels []Parcel, isJournaled bool) {
	q := &n.parts[p]
	from, ok := q.newestPlace(now)
	if q.state != holding && q.saved().get().mayExceed(q.newestTerm()) {
		from = inSaved
	} else if !ok {
		return nil, false
	}
	s := n.copyIn(now, p, from)
	if q.state == holding { // later records continue from there
		s.Last.Seq = q.replication.get().changeSeq
	}
	end := versionedParcel(ring.Partition(p), versionAt(s.Term(), lastSeqOf(&s.Description)))
	end.describe(now, s.Description)
	return append(n.exportCopy(now, s, Parcel{Partition: end.Partition, Round: s.FullSeq()}), end), from != inSaved || q.saved().get().isJournaled
}

// newestPlace returns where the newer of q's buckets and its replica is. ok is false if there is neither.
func (q *partition) newestPlace(now bucket.Instant) (_ place, ok bool) {
	own, r := q.describeOwn(now), q.replica.get()
	isOvertaken := own.Term() < r.Term() || own.Term() == r.Term() && own.FullSeq() == copies.First && r.FullSeq() > 0
	if q.state == holding || own.Exists() && !isOvertaken {
		return inStore, true
	}
	return inReplicas, r.Exists()
}

// recordCopy journals a new or merged copy of p.
func (n *Core) recordCopy(now bucket.Instant, p int) {
	q := &n.parts[p]
	q.replication.update((*replication).invalidateLineage)
	if q.state == holding {
		n.Store.DropAssumed(now, p) // usage presumed for lost buckets that have since returned
		q.replication.edit().advanceTo(n.seq)
	}
	if n.Journal == nil {
		return
	}
	if parcels, isJournaled := n.exportRecord(now, p); isJournaled {
		n.recorder.record(parcels...)
	}
}

// journalPending journals the changes since the last Tick, and leaves them queued for the heirs. A node
// that stops serving takes none afterward, but may run for long before it crashes.
func (n *Core) journalPending(now bucket.Instant) {
	if n.Journal == nil {
		return
	}
	all := n.feed.take(now, maxChanges)
	n.feed.retry(all) // the heirs still lack them
	n.recorder.recordChanges(all, n.seq+1, n.seq)
}

// recordChanges journals a holder's changes, sorted by partition, after they were queued in
// messages first through last.
func (r *recorder) recordChanges(all []store.Change, first, last uint64) {
	if r.config.Journal == nil || len(all) == 0 {
		return
	}
	var parcels []Parcel
	for some := range chunkBy(all, func(a, b store.Change) bool { return a.Partition == b.Partition }) {
		p := some[0].Partition
		q := &r.parts[p]
		if q.replication.get().changeSeq < first { // no message had the changes
			q.replication.edit().advanceTo(last)
		}
		for changes := range chunkBySize(some, maxParcelEntries, changeSize) {
			pl := versionedParcel(ring.Partition(p), versionAt(q.ownTerm, q.replication.get().changeSeq))
			pl.Changes = changes
			parcels = append(parcels, pl)
		}
	}
	r.record(parcels...)
}

// replicaRecord returns the record for changes passed to replicaStore.apply.
func (q *partition) replicaRecord(pl *Parcel, ordered bool) Parcel {
	r := *pl
	r.setVersion(q.replica.get().Newest())
	if !ordered {
		r.Changes = slices.Clone(r.Changes)
		for i := range r.Changes {
			r.Changes[i].Replaces = false // a delayed change must not lower usage
		}
	}
	return r
}

func (r *recorder) recordReleases(msg *Message) {
	if r.config.Journal != nil {
		r.config.Journal(&Message{Kind: Release, Parts: msg.Parts})
	}
}

// RecordFleet journals the cluster metadata, which snapshots lack. Call it at the start of each journal file.
func (n *Core) RecordFleet() {
	n.Journal(&Message{Kind: Heartbeat, SavesVoters: true, Fleet: n.recorder.clusterID, MissingVoters: n.recorder.holders})
	var announced []Parcel
	for p := range n.parts {
		if v := cmp.Or(n.parts[p].floor.get().announced, n.restart.announced[p]); v.Term > 0 {
			announced = append(announced, versionedParcel(ring.Partition(p), v))
		}
		if f := n.parts[p].floor.get(); f.watermark.get().Compare(cmp.Or(f.announced, n.restart.announced[p])) > 0 {
			announced = append(announced, watermarkParcel(ring.Partition(p), f.watermark.get()))
		}
	}
	for some := range slices.Chunk(announced, maxReleases) {
		n.recorder.recordReleases(&Message{Parts: some})
	}
}

// recordHolders journals changes to the voters or the cluster ID. In a full shutdown, earlier
// leavers keep their partitions and will return, so a leaving node removes nobody unless it holds
// everything.
func (n *Core) recordHolders() {
	r := &n.recorder
	basis := holdersBasis{n.roster.Revision(), n.held == len(n.parts), n.clusterID}
	if n.Journal == nil || n.rings.table == nil || n.sealed || n.restart.isActive || !n.IsAdmitted() || basis == r.basis {
		return
	}
	incarnations := slices.DeleteFunc(convertIncarnations[Incarnation](n.voters.Incarnations()), func(r Incarnation) bool { return r.ID == n.Self })
	if n.leaving && !basis.holdsAll {
		for _, was := range r.holders {
			if !slices.ContainsFunc(incarnations, func(r Incarnation) bool { return r.ID == was.ID }) {
				incarnations = append(incarnations, was)
			}
		}
	}
	fleet := cmp.Or(n.clusterID, r.clusterID)
	r.basis = basis
	if fleet != r.clusterID || n.restart.hasOlderFiles || !slices.Equal(incarnations, r.holders) {
		r.holders, r.clusterID, n.restart.hasOlderFiles = incarnations, fleet, false
		n.Journal(&Message{Kind: Heartbeat, SavesVoters: true, Fleet: fleet, MissingVoters: incarnations})
	}
}
