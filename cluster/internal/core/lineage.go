package core

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

// A crash may leave an heir with only changes, and a torn journal with some parcels of a full copy.
// Failover may start from those, so each carries its buckets' store.Lineage, the records that
// attribute quota spend to the diverged histories, or branches, that admitted it (branch.go),
// unless the receiver has a full replica.

// cutWithLineage returns the first chunk of all, as chunkBySize does, and its records in l, which may be nil.
// It is no iterator, because that would allocate for each changed partition.
func cutWithLineage[T any](
	now bucket.Instant, l *store.Lineage, all []T, maxEntries int, size func(*T) int, state func(*T) *store.State,
) (chunk []T, records []store.State) {
	if l == nil {
		return firstChunk(all, maxEntries, size), nil
	}
	chunk = firstChunk(all, maxEntries, func(entry *T) int {
		bytes := size(entry)
		for _, share := range l.Shares(now, state(entry)) {
			records, bytes = append(records, share), bytes+stateSize(&share)
		}
		return bytes
	})
	return chunk, append(records, l.Branches()...)
}

func chunkStates(now bucket.Instant, p int, of *store.Store, all []store.State, sizes transferSizes) [][]store.State {
	if sizes.sortsKeys {
		slices.SortFunc(all, func(a, b store.State) int { return cmp.Compare(a.Key, b.Key) })
	}
	pieces := slices.Collect(chunkBySize(all, sizes.parcelEntries, stateSize))
	if len(pieces) <= 1 {
		return pieces
	}
	l := of.Lineage(p)
	if l == nil {
		return pieces
	}
	isAttached := map[string]bool{}
	for _, record := range l.Branches() {
		isAttached[record.Key] = true
	}
	for i := range all {
		for _, share := range l.Shares(now, &all[i]) {
			isAttached[share.Key] = true
		}
	}
	all, pieces = slices.DeleteFunc(all, func(st store.State) bool { return isAttached[st.Key] }), nil
	itself := func(st *store.State) *store.State { return st }
	for len(all) > 0 {
		states, records := cutWithLineage(now, l, all, sizes.parcelEntries, stateSize, itself)
		pieces, all = append(pieces, append(records, states...)), all[len(states):]
	}
	return pieces
}

// cutChanges returns the Changes and States of the first parcel for the heir.
func (q *partition) cutChanges(now bucket.Instant, of *store.Store, all []store.Change) ([]store.Change, []store.State) {
	return cutWithLineage(now, q.replication.edit().unreplicatedLineage(of, all[0].Partition), all, maxParcelEntries, changeSize,
		func(c *store.Change) *store.State { return &c.State })
}

func (q *partition) attachLineage(now bucket.Instant, of *store.Store, pl *Parcel) {
	l := q.replication.edit().unreplicatedLineage(of, int(pl.Partition))
	if l == nil {
		return
	}
	pl.States = append(pl.States, l.Branches()...)
	for i := range pl.Changes {
		pl.States = append(pl.States, l.Shares(now, &pl.Changes[i].State)...)
	}
}

// needsFullReplica reports whether p has changes without their lineage.
func (p *Parcel) needsFullReplica() bool { return p.Chunks == 0 && len(p.States) == 0 }

// lacksLineage reports whether msg has changes without lineage for a partial replica. If the
// sender's view differs, they may be meant for this node's previous incarnation, and must be
// rejected.
func (s *replicaStore) lacksLineage(msg *Message) bool {
	return msg.Kind == Replicate && slices.ContainsFunc(msg.Parts, func(pl Parcel) bool {
		q := &s.parts[pl.Partition]
		// onReplicate handles these
		isLate := pl.Term < q.term || versionAt(pl.Term, msg.Round).Compare(q.floor.get().released) < 0
		return pl.needsFullReplica() && q.state == absent && q.replica.get().FullSeq() == 0 && !isLate
	})
}
