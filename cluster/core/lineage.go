package core

import (
	"cmp"
	"iter"
	"slices"

	"github.com/noriahq/noria/bucket"
)

// A crash may leave any subset of a partition's parcels, and failover may start from those. So each
// carries its buckets' bucket.Lineage, unless the receiver has a full replica.

// chunkWithLineage is chunkBySize that also yields each chunk's records in l, which may be nil.
func chunkWithLineage[T any](
	now bucket.Instant, l *bucket.Lineage, all []T, maxEntries int, size func(*T) int, state func(*T) *bucket.State,
) iter.Seq2[[]T, []bucket.State] {
	return func(yield func([]T, []bucket.State) bool) {
		var records []bucket.State
		sizeWithShares := func(entry *T) int {
			bytes := size(entry)
			if l != nil {
				for _, share := range l.Shares(now, state(entry)) {
					records, bytes = append(records, share), bytes+stateSize(&share)
				}
			}
			return bytes
		}
		for piece := range chunkBySize(all, maxEntries, sizeWithShares) {
			if l != nil {
				records = append(records, l.Branch())
			}
			if !yield(piece, records) {
				return
			}
			records = nil
		}
	}
}

func chunkStates(now bucket.Instant, p int, of *bucket.Store, sizes transferSizes) [][]bucket.State {
	all := of.Export(now, p)
	if sizes.sortsKeys {
		slices.SortFunc(all, func(a, b bucket.State) int { return cmp.Compare(a.Key, b.Key) })
	}
	pieces := slices.Collect(chunkBySize(all, sizes.parcelEntries, stateSize))
	if len(pieces) <= 1 {
		return pieces
	}
	l := of.Lineage(p)
	if l == nil {
		return pieces
	}
	isAttached := map[string]bool{l.Branch().Key: true}
	for i := range all {
		for _, share := range l.Shares(now, &all[i]) {
			isAttached[share.Key] = true
		}
	}
	all, pieces = slices.DeleteFunc(all, func(st bucket.State) bool { return isAttached[st.Key] }), nil
	itself := func(st *bucket.State) *bucket.State { return st }
	for states, records := range chunkWithLineage(now, l, all, sizes.parcelEntries, stateSize, itself) {
		pieces = append(pieces, append(records, states...))
	}
	return pieces
}

// chunkChanges yields the Changes and States of parcels for the heir.
func (q *partition) chunkChanges(now bucket.Instant, of *bucket.Store, all []bucket.Change) iter.Seq2[[]bucket.Change, []bucket.State] {
	return chunkWithLineage(now, q.replication.edit().unreplicatedLineage(of, all[0].Partition), all, maxParcelEntries, changeSize,
		func(c *bucket.Change) *bucket.State { return &c.State })
}

func (q *partition) attachLineage(now bucket.Instant, of *bucket.Store, pl *Parcel) {
	l := q.replication.edit().unreplicatedLineage(of, int(pl.Partition))
	if l == nil {
		return
	}
	pl.States = append(pl.States, l.Branch())
	for i := range pl.Changes {
		pl.States = append(pl.States, l.Shares(now, &pl.Changes[i].State)...)
	}
}

// lacksLineage reports whether msg has changes without lineage for a partial replica. If the
// sender's view differs, they may be meant for this node's previous incarnation, and must be
// rejected.
func (s *replicaStore) lacksLineage(msg *Message) bool {
	return msg.Kind == Replicate && slices.ContainsFunc(msg.Parts, func(pl Parcel) bool {
		q := &s.parts[pl.Partition]
		// onReplicate handles these
		isLate := pl.Term < q.term || versionAt(pl.Term, msg.Round).Compare(q.floor.released) < 0
		// Changes have no Chunks, and carry their lineage in States.
		return pl.Chunks == 0 && len(pl.States) == 0 && q.state == absent && q.replica.get().FullSeq() == 0 && !isLate
	})
}
