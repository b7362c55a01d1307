package core

import (
	"slices"

	"github.com/noriahq/noria/bucket"
)

// A savedStore keeps recovered or diverged buckets in Config.Saved until their holders merge them.
type savedStore struct {
	config  *Config
	parts   []partition
	backlog *backlog

	outlastsRuns bool // the node saves state

	unmerged int             // partitions with saved buckets
	isLost   bool            // the saved state was unreadable
	isClosed bool            // the node is leaving, and rejects evacuations
	oneState [1]bucket.State // buffer for importParcel
	loading  []loadProgress  // by partition, until the first view
}

type loadProgress struct {
	record    version // incarnation and number of the last record
	nextChunk int
}

// loadParcel loads one chunk of a record, unless the snapshot includes it.
func (s *savedStore) loadParcel(now, then bucket.Instant, record version, pl *Parcel) {
	if s.loading == nil {
		s.loading = make([]loadProgress, len(s.parts))
	}
	p := int(pl.Partition)
	q, progress := &s.parts[p], &s.loading[p]
	if record.compare(progress.record) < 0 {
		return
	}
	if pl.Stale && pl.Chunks == 0 { // a deletion record: the holder has merged this copy
		if q.saved.exists() && q.saved.term == pl.Term {
			s.config.Saved.Drop(p)
			s.unmerged--
			q.saved.reset()
			*progress = loadProgress{record: record}
		}
		return
	}
	if !q.saved.exists() {
		s.unmerged++
	}
	isJournaled := record.seq > 0
	switch {
	case !isJournaled:
	case pl.Chunks > 0 && pl.Chunk == 0:
		s.config.Saved.Drop(p)
		q.saved.reset()
		progress.nextChunk = 0
	case pl.Term > q.saved.term: // changes to a partial replica
		q.saved.reset()
		progress.nextChunk = 0
	}
	progress.record = record
	isNext := pl.Chunks > 0 && pl.Chunk == progress.nextChunk
	if isNext {
		progress.nextChunk++
	}
	q.saved.load(pl, isJournaled, isNext && progress.nextChunk == pl.Chunks)
	s.importParcel(now, then, pl)
}

// importParcel skips states that are invalid or do not fit.
func (s *savedStore) importParcel(now, then bucket.Instant, pl *Parcel) {
	p := int(pl.Partition)
	if pl.Cold {
		s.config.Saved.SetCold(p, then-bucket.Instant(max(pl.ColdFor, 0)), true)
	}
	// Follow keeps the higher usage. Replace overwrites it, as after a refund or reset.
	_ = s.config.Saved.Follow(then, p, pl.States)
	for i := range pl.Changes {
		s.oneState[0] = pl.Changes[i].State
		if pl.Changes[i].Replaces {
			_ = s.config.Saved.Replace(then, p, s.oneState[:])
		} else {
			_ = s.config.Saved.Follow(then, p, s.oneState[:])
		}
	}
	clear(s.oneState[:])
	for k := range pl.IDs {
		pl.IDs[k].Age += max(now.Sub(then), 0)
	}
	_ = s.config.Saved.ImportIDs(now, p, pl.IDs)
	if len(pl.Reserved) > 0 {
		_ = s.config.Saved.FollowReserved(then, p, pl.Reserved)
	}
}

// add merges a copy of p into the saved buckets.
func (s *savedStore) add(now bucket.Instant, p int, from *bucket.Store, r replica) {
	s.merge(p, r, false, returnedFrom(from, p, version{r.last.term, r.fullSeq}), func(to *bucket.Store) {
		s.backlog.importCopy(now, p, from, to)
	})
}

// merge calls importTo unless the saved buckets include the copy. If one of the two has the buckets
// that the other lost, it clears the marks, since their holder will see only the later version.
func (s *savedStore) merge(p int, r replica, isMixed bool, added returnedCopy, importTo func(*bucket.Store)) {
	copies := []returnedCopy{added}
	if c := &s.parts[p].saved; c.exists() {
		copies = append(copies, returnedFrom(s.config.Saved, p, c.fullVersion()))
	}
	to := s.admit(p, r, isMixed)
	if to == nil {
		return
	}
	importTo(to)
	loss, _ := to.Unknown(p)
	if isRecovered(slices.DeleteFunc(copies, func(c returnedCopy) bool { return c.full.seq == 0 }), loss) {
		to.SetKnown(p)
	}
}

// admit records another copy of p, and returns the store to merge it into, or nil if the saved
// buckets include it. If it includes them, it replaces them, because a merge would undo refunds.
func (s *savedStore) admit(p int, r replica, isMixed bool) *bucket.Store {
	c := &s.parts[p].saved
	if s.config.Saved == nil {
		s.config.Saved = s.config.newSaved()
	}
	switch had := c.stored(); {
	case !c.exists():
		s.unmerged++
		s.config.Saved.Drop(p) // left over from drop
	case !isMixed && c.isJournaled && had.includes(r):
		return nil
	case !c.isMixed && r.includes(had):
		s.config.Saved.Drop(p)
	}
	c.add(r, isMixed)
	return s.config.Saved
}

// includes reports whether r descends from o. Both are as in savedCopy.stored.
func (r *replica) includes(o replica) bool {
	if r.last.term == o.last.term {
		return r.fullSeq == finalSeq && r.last.seq >= o.last.seq
	}
	return r.fullSeq > 0 && isOutdated(o.last.term, r.last.term)
}

// drop discards p's saved buckets. Memory is freed with the whole store, after the last partition.
func (s *savedStore) drop(p int) {
	s.parts[p].saved.reset()
	s.unmerged--
	if s.unmerged == 0 {
		s.config.Saved = nil
	}
}
