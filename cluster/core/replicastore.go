package core

import (
	"errors"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A replicaStore maintains Config.Replicas.
type replicaStore struct {
	config  *Config
	parts   []partition
	backlog *backlog

	isMerging func(bucket.Instant) bool // whether two clusters, with unrelated terms, are joining

	tombstones  tombstones      // request IDs that refunds removed
	replaced    replacements    // the last message that overwrote each bucket
	isDiscarded []bool          // by partition: dropped, and awaiting purge
	discarded   int             // partitions with isDiscarded
	oneState    [1]bucket.State // buffer for apply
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
	if pl.Chunks > 0 && pl.Chunk == 0 {
		s.config.Replicas.SetCold(p, now-bucket.Instant(max(pl.ColdFor, 0)), pl.Cold)
		s.parts[p].losses.learn(pl.LostTerm)
	}
	// Follow keeps the higher usage, whereas Replace overwrites it.
	check(s.config.Replicas.Follow(now, p, pl.States))
	from := version{pl.Term, seq}
	s.importIDs(now, p, from, pl.IDs)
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
			hadRoom = s.importReserved(now, p, c.Reserved) && hadRoom
		}
	}
	clear(one)
	if len(pl.Reserved) > 0 {
		hadRoom = s.importReserved(now, p, pl.Reserved) && hadRoom
	}
	return hadRoom
}

func (s *replicaStore) importIDs(now bucket.Instant, p int, from version, ids []bucket.Remembered) {
	if len(ids) == 0 {
		return
	}
	g, kept := &s.tombstones, make([]bucket.Remembered, 0, len(ids))
	for i := range ids {
		r := &ids[i]
		id := tombstoneKey{p, r.Key, r.ID}
		was, known := g.at[id]
		switch {
		case known && from.compare(was.last) < 0:
			continue // delayed message
		case r.Gone:
			g.add(now, id, from)
		case known:
			delete(g.at, id)
		}
		kept = append(kept, *r)
	}
	_ = s.config.Replicas.ImportIDs(now, p, kept)
}

// importReserved must follow the import of the reservations' buckets.
func (s *replicaStore) importReserved(now bucket.Instant, p int, all []bucket.Reserved) (hadRoom bool) {
	return !errors.Is(s.config.Replicas.FollowReserved(now, p, all), bucket.ErrFull)
}

// merge copies the replica of p into the main store, and reports whether there was one.
func (s *replicaStore) merge(now bucket.Instant, p int) bool {
	q := &s.parts[p]
	if !q.replica.exists() {
		return false
	}
	if q.hasAllOf(q.replica.term) { // the holder's final state is already here
		return true
	}
	s.dropOutdatedOwn(now, p)
	complete := Term(0)
	if own := q.replica.describe(); own.isFull(q.floor.announced) {
		complete = q.replica.term
	}
	s.backlog.importCopy(now, p, s.config.Replicas, s.config.Store)
	q.frozen.completeAt(complete)
	q.frozen.mergeReplica(now)
	q.ownTerm = max(q.ownTerm, q.replica.term)
	return true
}

// dropOutdatedOwn prepares the local buckets for merging with a successor's replica.
func (s *replicaStore) dropOutdatedOwn(now bucket.Instant, p int) {
	switch q := &s.parts[p]; {
	case q.isOutdatedBy(q.coldStartIn(s.config.Replicas, p, q.replica.term)) && !s.isMerging(now):
		// Buckets from before the successor's cold start would exempt their keys from it.
		outdateStored(now, p, s.config.Store)
	case q.isSupersededBy(q.replica.term) && q.replica.fullSeq > 0:
		// Sliding window admissions (steps) that the successor also has could count twice.
		dropStoredSteps(now, p, s.config.Store, s.config.Replicas.Export(now, p))
	}
}

// addOwn adds the local buckets to the replica after a handoff. If one copy descends from the
// other, the older must not undo refunds and resets.
func (s *replicaStore) addOwn(now bucket.Instant, p int, holder *member) {
	q := &s.parts[p]
	if q.replica.exists() && q.replica.from != holder &&
		(q.replica.term == q.frozen.heldTerm || isOutdated(q.replica.term, q.frozen.heldTerm)) {
		s.drop(p) // the holder's final state, at heldTerm, includes it
	}
	s.purge(p)
	s.dropOutdatedOwn(now, p)
	isLater := q.replica.term > q.ownTerm
	hasColdMark := isLater && (q.replica.fullSeq > 0 || q.replica.arriving != nil) // the new holder has reported its cold-start state
	if since, isCold := s.config.Store.Cold(p); isCold && !hasColdMark {
		s.config.Replicas.SetCold(p, since, true)
	}
	if !isLater || q.outgoing.isStale || q.replica.from != holder || q.replica.term != q.outgoing.term || q.replica.fullSeq == 0 {
		s.backlog.importBuckets(now, p, s.config.Store, s.config.Replicas)
	}
}

// drop hides the replica of p. Deletion is left to purge, because one step may drop thousands.
func (s *replicaStore) drop(p int) {
	if !s.isDiscarded[p] {
		s.isDiscarded[p] = true
		s.discarded++
	}
	s.replaced.forget(ring.Partition(p))
	s.parts[p].replica.reset()
}

// purge deletes a dropped replica. It must precede every import into p.
func (s *replicaStore) purge(p int) {
	if s.isDiscarded[p] {
		s.isDiscarded[p] = false
		s.discarded--
		s.backlog.touched += s.config.Replicas.Drop(p)
	}
}
