package core

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

// A savedStore keeps recovered or diverged buckets in Config.Saved until their holders merge them.
type savedStore struct {
	config *Config
	parts  []partition

	isPersistent bool // the node saves state

	unmerged int            // partitions with saved buckets
	isLost   bool           // the saved state was unreadable
	isClosed bool           // the node is leaving, and rejects other leavers' copies
	oneState [1]store.State // buffer for importParcel

	// The fields below are used only while loading the journal (journal.go), until the first view.
	lastRecords []version      // by partition: the incarnation and number of its last record
	arriving    *assembly      // a full copy whose journal record is partly read
	arrivingAt  bucket.Instant // when it was read
}

// open prepares the store for a copy of p.
func (s *savedStore) open(p int) {
	if s.config.Saved == nil {
		s.config.Saved = s.config.newSaved()
	}
	if !s.parts[p].saved().get().Exists() {
		s.unmerged++
		s.config.Saved.Drop(p) // left over from drop
		s.config.Saved.Freeze(p)
	}
}

// drop discards p's saved buckets. Memory is freed with the whole store, after the last partition.
func (s *savedStore) drop(p int) {
	s.parts[p].saved().clear()
	s.unmerged--
	if s.unmerged == 0 {
		s.config.Saved = nil
	}
}

// loadParcel loads one parcel of a record that was written at then, unless the snapshot includes it.
// A full copy replaces everything loaded before it, so it is skipped if a crash has truncated it.
func (s *savedStore) loadParcel(now, then bucket.Instant, record version, pl *Parcel) {
	if s.lastRecords == nil {
		s.lastRecords = make([]version, len(s.parts))
	}
	p := int(pl.Partition)
	c := s.parts[p].saved().edit()
	if record.Compare(s.lastRecords[p]) < 0 {
		return
	}
	s.lastRecords[p] = record
	switch {
	case pl.Stale && pl.Chunks == 0: // a deletion record: the holder has merged this copy
		if c.Exists() && c.Term() == pl.Term {
			s.config.Saved.Drop(p)
			s.unmerged--
			s.parts[p].saved().clear()
		}
	case record.Seq == 0:
		s.open(p)
		c.loadSnapshot(pl.Term)
		s.importParcel(now, then, pl)
	case pl.Chunks > 0:
		if !s.arriving.expects(record, pl) {
			s.arriving, s.arrivingAt = newAssembly(then, record, pl), now
		}
		s.arriving.add(pl)
	default:
		isWhole := s.arriving != nil && s.arriving.source == record && s.arriving.chunks.left == 0
		if isWhole {
			s.loadArriving()
		}
		s.arriving = nil
		s.open(p)
		c.loadChanges(then, pl.version())
		if isWhole && pl.isDescribed() {
			c.loadDescription(pl.describedCopy(then, Merge).Description)
		}
		s.importParcel(now, then, pl)
	}
}

// loadArriving replaces a partition's saved buckets with the part of a full copy that has been read.
func (s *savedStore) loadArriving() {
	pl := s.arriving.parcel()
	p, full := int(pl.Partition), pl.version()
	if full.Seq == 0 {
		full = version{}
	}
	s.open(p)
	s.config.Saved.Drop(p)
	s.parts[p].saved().edit().loadCopy(pl.Term, full)
	s.importParcel(s.arrivingAt, s.arriving.began, pl)
	s.arriving = nil
}

// markDamaged records a gap in the journal. It keeps a partly read copy, which may have been
// written in full and acknowledged.
func (s *savedStore) markDamaged() {
	if s.arriving != nil {
		s.loadArriving()
	}
	for p := range s.parts {
		if c := s.parts[p].saved(); c.get().isJournaled {
			c.edit().markDamaged()
		}
	}
}

// importParcel skips states that are invalid or do not fit.
func (s *savedStore) importParcel(now, then bucket.Instant, pl *Parcel) {
	p := int(pl.Partition)
	if since, isCold := pl.coldSince(then); isCold {
		s.config.Saved.SetCold(p, since, true)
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
		_ = s.config.Saved.FollowReserved(then, p, pl.Reserved, false) // the journal also has delayed messages
	}
}
