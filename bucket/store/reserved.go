package store

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// Reserved is a reservation or a Hold (the right to refund a charge), possibly ended, as stores
// exchange it. It has amounts and durations, but no clock readings.
type Reserved struct {
	Key, ID string
	Limit   bucket.Limit
	Cost    int64 // tokens

	// Round counts the reservations with the same key and ID. A higher round replaces a lower one.
	Round uint64

	// Left is the time until expiry or, once ended, until it is forgotten. It is 0 or negative
	// during SettleGrace, and for a slot that has expired.
	Left time.Duration

	// MaxRefund is the maximum refund, in the units of Limit. It is 0 for slots.
	MaxRefund int64

	// Debt is the bucket's debt in units at the export, set only while the reservation is
	// refundable. A copy with a larger debt does not include the reservation.
	Debt int64

	// Charged is the final cost if Settled. While the reservation is active, it is how many
	// refunded tokens would go to State.Waived, the debt beyond a lowered burst. Canceled means
	// that it was canceled, and counts as never made.
	Charged           int64
	Settled, Canceled bool

	// Step names the reservation's take in State.Steps. It is 0 unless Limit is a sliding window.
	Step uint64

	// SettledOn is the branch (see Store.Branch) on which it was settled, or a later one. 0 means
	// the current branch of its copy.
	SettledOn uint64

	// EarlierRefund is a number of tokens that each earlier round has refunded at least, or 0.
	EarlierRefund int64
}

// ExportReserved returns the reservations of partition part, the oldest first, including those that
// expired or ended recently. The partition may be frozen.
func (s *Store) ExportReserved(now bucket.Instant, part int) []Reserved {
	captured := s.CaptureReserved(now, part)
	all := slices.Grow([]Reserved(nil), len(captured))
	for i := range captured {
		all = append(all, captured[i].Reserved())
	}
	return all
}

// ImportReserved merges reservations into a partition, which may be frozen. One that ended in
// either copy stays ended; otherwise the later expiry wins. Import the buckets first, because
// refunds are limited to the local debt.
//
// It continues past failures and returns the first error, which wraps ErrKey, ErrID, ErrLimit,
// ErrReserve, ErrFull at several times MaxReservations, or ErrMoved for a nonexistent partition.
func (s *Store) ImportReserved(now bucket.Instant, part int, all []Reserved) error {
	return s.importAllReserved(now, part, all, origin{})
}

// FollowReserved is ImportReserved for the replica of a partition, whose buckets come from Follow and Replace.
// isLatest means that nothing newer has arrived from the holder. An active slot then replaces an ended one of any round.
func (s *Store) FollowReserved(now bucket.Instant, part int, all []Reserved, isLatest bool) error {
	return s.importAllReserved(now, part, all, origin{isHolder: true, isLatest: isLatest})
}

// An origin says where imported reservations come from. The zero value is a diverged copy.
type origin struct {
	isHolder bool // this store is the replica
	isLatest bool // no newer message has arrived
}

func (s *Store) importAllReserved(now bucket.Instant, part int, all []Reserved, from origin) error {
	if !s.table.hasPartition(part) {
		return ErrMoved
	}
	var first error
	for i := range all {
		if err := s.importReserved(now, part, &all[i], from); err != nil && first == nil {
			first = err
		}
	}
	s.markModified()
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.refunds.endMerge(part)
	return first
}

func (r *Reserved) check() error {
	if r.Cost < 1 || r.Cost > bucket.MaxQuota || r.Charged < 0 || r.Charged > bucket.MaxQuota || r.Round == 0 || r.Limit.Queue != 0 && r.kind() != kindHold {
		return fmt.Errorf("%w: cost %d, charged %d, round %d under %q", bucket.ErrReserve, r.Cost, r.Charged, r.Round, r.Limit)
	}
	if r.kind().rules().scope == scopeOwner {
		return cmp.Or(bucket.CheckID(r.ID), checkStoredKey(r.Key, &r.Limit))
	}
	return (&bucket.Settlement{Key: r.Key, ID: r.ID}).Check()
}

func (r *Reserved) isPastRetention() bool {
	switch {
	case r.Settled || r.Canceled || r.kind() == kindHold:
		return r.Left <= 0
	case r.Limit.Window == bucket.Concurrency:
		return r.Left <= -endedRetention
	}
	return r.Left <= -SettleGrace
}

// importReserved imports a reservation or a hold.
func (s *Store) importReserved(now bucket.Instant, part int, r *Reserved, from origin) error {
	if err := r.check(); err != nil {
		return err
	}
	if r.isPastRetention() {
		return nil
	}
	plan, err := s.plans.acquire(r.Limit)
	if err != nil {
		return err
	}
	defer s.plans.release(plan)
	i, sh := s.table.shardIndex(part), s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.closer.closeDue(now, part)
	now = max(now, s.minTime[i])
	if r.kind().rules().merge == mergeHold {
		if h, ok := decodeHold(r); ok {
			s.refunds.importHold(now, part, plan, &h)
		}
		return nil
	}
	return cmp.Or(s.reservations.importOne(now, part, plan, r, from), s.closer.copyInTransit(now, part, plan, r))
}
