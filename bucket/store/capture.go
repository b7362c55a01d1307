package store

import (
	"slices"

	"github.com/noriahq/noria/bucket"
)

// A Captured is a snapshot of a reservation or a hold (a refundable charge). Its methods are
// lock-free and safe for concurrent use, even while the Store changes. The zero value is invalid.
type Captured struct {
	ended *reservation // immutable in all that it exports; nil if open is set
	open  *Reserved
	now   bucket.Instant
	bytes int
}

// Reserved returns what ExportReserved would have returned for the reservation.
func (c *Captured) Reserved() Reserved {
	if c.open != nil {
		return *c.open
	}
	return c.ended.export(c.now, c.ended.endedUnder)
}

// StringBytes returns the total length of the reservation's key, ID and time zone.
func (c *Captured) StringBytes() int { return c.bytes }

func captureOpen(r *Reserved) Captured {
	return Captured{open: r, bytes: len(r.Key) + len(r.ID) + len(r.Limit.Zone)}
}

// CaptureReserved is ExportReserved for a caller that holds its own lock. It defers reading ended
// reservations, the bulk for a hot key, so the caller can export them after unlocking.
func (s *Store) CaptureReserved(now bucket.Instant, part int) []Captured {
	if !s.table.hasPartition(part) {
		return nil
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return s.captureReserved(now, part)
}

// CapturePartition returns the results of Export, ExportIDs and CaptureReserved for one moment. With
// separate calls, a concurrent check could leave its request ID or reservation without its charge.
func CapturePartition(s *Store, now bucket.Instant, part int) ([]State, []ChargedID, []Captured) {
	if !s.table.hasPartition(part) {
		return nil, nil, nil
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return s.exportStates(now, part), s.ExportIDs(now, part), s.captureReserved(now, part)
}

// captureReserved requires the shard lock.
func (s *Store) captureReserved(now bucket.Instant, part int) []Captured {
	i, rs := s.table.shardIndex(part), &s.reservations
	s.closer.closeDue(now, part)
	holds := s.refunds.exportHolds(now, part)
	if rs.byShard[i] != nil {
		rs.endOverdue(now, i)
	}
	log := rs.ofPartition(part)
	all := make([]Captured, 0, len(holds)+log.count)
	for h := range holds {
		all = append(all, captureOpen(&holds[h]))
	}
	for _, e := range log.entries {
		if e.endedBytes > 0 {
			all = append(all, Captured{ended: e.res, now: now, bytes: e.endedBytes})
		} else if e.res != nil {
			r := rs.export(now, i, e.res)
			all = append(all, captureOpen(&r))
		}
	}
	return all
}

// A reservationLog lists a partition's reservations, oldest first. It is guarded by the shard's mu.
type reservationLog struct {
	entries []logEntry // removed ones are zero, and make up half at most
	count   int        // nonzero entries
}

type logEntry struct {
	res        *reservation
	endedBytes int // Captured.StringBytes once res has ended, and 0 before
}

func (l *reservationLog) add(res *reservation) {
	res.logAt = len(l.entries)
	l.entries = append(l.entries, logEntry{res: res})
	l.count++
}

func (l *reservationLog) noteEnded(res *reservation) {
	l.entries[res.logAt].endedBytes = len(res.perKey.key.key) + len(res.id) + len(res.endedUnder.Limit().Zone)
}

func (l *reservationLog) remove(res *reservation) {
	l.entries[res.logAt] = logEntry{}
	l.count--
	if 2*l.count >= len(l.entries) {
		return
	}
	l.entries = slices.Clone(slices.DeleteFunc(l.entries, func(e logEntry) bool { return e.res == nil }))
	for at, e := range l.entries {
		e.res.logAt = at
	}
}
