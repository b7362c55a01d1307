package core

import (
	"errors"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// A replicaStore maintains Config.Replicas.
type replicaStore struct {
	config  *Config
	parts   []partition
	backlog *backlog

	tombstones  tombstones     // request IDs that refunds removed
	replaced    replacements   // the last message that overwrote each bucket
	isDiscarded []bool         // by partition: dropped, and awaiting purge
	discarded   int            // partitions with isDiscarded
	oneState    [1]store.State // buffer for apply
	prefetcher  prefetcher
}

func (s *replicaStore) prefetch(parcels []Parcel) {
	for i := range parcels {
		s.prefetcher.load(&s.parts[parcels[i].Partition])
	}
}

// apply imports pl, skipping entries that are invalid or do not fit. Only a message that arrives in
// order may lower a bucket's usage, so a replica can overcount but never undercount.
func (s *replicaStore) apply(now bucket.Instant, p int, pl *Parcel, seq uint64, ordered bool) (hadRoom bool) {
	s.purge(p)
	hadRoom = true
	check := func(err error) { hadRoom = hadRoom && !errors.Is(err, bucket.ErrFull) }
	if pl.Chunks > 0 {
		since, isCold := pl.coldSince(now)
		s.config.Replicas.SetCold(p, since, isCold)
	}
	// Follow keeps the higher usage, whereas Replace overwrites it.
	check(s.config.Replicas.Follow(now, p, pl.States))
	from := versionAt(pl.Term, seq)
	s.importIDs(now, p, from, pl.IDs)
	isLatest := ordered && pl.Chunks == 0 // later changes may overtake the chunks of a full copy
	one := s.oneState[:]
	for i := range pl.Changes {
		c := &pl.Changes[i]
		one[0] = c.State
		if c.Replaces && ordered {
			check(s.config.Replicas.Replace(now, p, one))
		} else {
			check(s.config.Replicas.Follow(now, p, one))
		}
		s.importIDs(now, p, from, c.IDs)
		if len(c.Reserved) > 0 {
			hadRoom = s.importReserved(now, p, c.Reserved, isLatest) && hadRoom
		}
	}
	clear(one)
	if len(pl.Reserved) > 0 {
		hadRoom = s.importReserved(now, p, pl.Reserved, isLatest) && hadRoom
	}
	return hadRoom
}

func (s *replicaStore) importIDs(now bucket.Instant, p int, from version, ids []store.ChargedID) {
	if len(ids) == 0 {
		return
	}
	g, kept := &s.tombstones, make([]store.ChargedID, 0, len(ids))
	for i := range ids {
		r := &ids[i]
		id := tombstoneKey{p, r.Key, r.ID}
		was, known := g.at[id]
		switch {
		case known && from.Compare(was.last) < 0:
			continue // delayed message
		case r.Refunded:
			g.add(now, id, from)
		case known:
			delete(g.at, id)
		}
		kept = append(kept, *r)
	}
	_ = s.config.Replicas.ImportIDs(now, p, kept)
}

// importReserved must follow the import of the reservations' buckets.
func (s *replicaStore) importReserved(now bucket.Instant, p int, all []store.Reserved, isLatest bool) (hadRoom bool) {
	return !errors.Is(s.config.Replicas.FollowReserved(now, p, all, isLatest), bucket.ErrFull)
}

// drop hides the replica of p. Deletion is left to purge, because one step may drop thousands.
func (s *replicaStore) drop(p int) {
	if !s.isDiscarded[p] {
		s.isDiscarded[p] = true
		s.discarded++
	}
	s.replaced.forget(ring.Partition(p))
	s.parts[p].replica.clear()
}

// purge deletes a dropped replica. It must precede every import into p.
func (s *replicaStore) purge(p int) {
	if s.isDiscarded[p] {
		s.isDiscarded[p] = false
		s.discarded--
		s.backlog.touched += s.config.Replicas.Drop(p)
	}
}
