package bucket

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket/limit"
)

// Reserved is a reservation in the form in which stores exchange it. The reservation may have ended. It has only
// amounts and durations, and no readings of a clock.
type Reserved struct {
	Key, ID string
	Limit   Limit
	Cost    int64 // tokens

	// Round counts the reservations with the same key and ID. A higher round replaces a lower one.
	Round uint64

	// Left is the time until the reservation expires. It is 0 or negative during SettleGrace, and older releases ignore such a
	// reservation. If the reservation has ended, Left is the time until it is forgotten.
	Left time.Duration

	// Least is the most that a settlement can still return, in the units of Limit. It is 0 under a Concurrency limit.
	Least int64

	// Debt is the bucket's debt, in the same units. It is set only while the reservation can return tokens. A copy of
	// the bucket that owes more does not include this reservation.
	Debt int64

	// Charged is the final cost of the reservation if it is Settled. If it is living, Charged is how many of its
	// tokens will pay the waiver when they are returned. If it is Undone, it ended early, and counts as never made.
	Charged         int64
	Settled, Undone bool

	// Step names the reservation's take in State.Steps. It is 0 unless Limit is a sliding window.
	Step uint64
}

// ExportReserved returns the reservations of partition part, the oldest first, including those that expired or ended recently.
// The partition may be frozen.
func (s *Store) ExportReserved(now Instant, part int) []Reserved {
	captured := s.CaptureReserved(now, part)
	all := slices.Grow([]Reserved(nil), len(captured))
	for i := range captured {
		all = append(all, captured[i].Reserved())
	}
	return all
}

// ImportReserved merges the given reservations into those of partition part. A reservation that has ended in one of the
// two sets stays ended. If it is living in both, the later end counts. Import the buckets first: a reservation can
// return only tokens that its bucket here owes.
//
// If a reservation is invalid, ImportReserved still imports the others, and returns the first error. That error wraps
// ErrKey, ErrID, ErrLimit or ErrReserve for a reservation that breaks a rule. It wraps ErrFull if the Store already has
// several times MaxReservations. It is ErrMoved if there is no such partition. The partition may be frozen.
func (s *Store) ImportReserved(now Instant, part int, all []Reserved) error {
	return s.importAllReserved(now, part, all, false)
}

// FollowReserved is ImportReserved for the replica of a partition, whose buckets come from Follow and Replace.
func (s *Store) FollowReserved(now Instant, part int, all []Reserved) error {
	return s.importAllReserved(now, part, all, true)
}

func (s *Store) importAllReserved(now Instant, part int, all []Reserved, isReplica bool) error {
	if !s.table.hasPartition(part) {
		return ErrMoved
	}
	var first error
	for i := range all {
		if err := s.importReserved(now, part, &all[i], isReplica); err != nil && first == nil {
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

// check returns an error if r cannot come from a store.
func (r *Reserved) check() error {
	if r.Cost < 1 || r.Cost > MaxQuota || r.Charged < 0 || r.Charged > MaxQuota || r.Round == 0 || r.Limit.Queue != 0 && !r.isHold() {
		return fmt.Errorf("%w: cost %d, charged %d, round %d under %q", ErrReserve, r.Cost, r.Charged, r.Round, r.Limit)
	}
	if isParked(r.Key) && !r.isHold() {
		return cmp.Or(limit.CheckID(r.ID), checkStoredKey(r.Key, &r.Limit))
	}
	return (&Settlement{Key: r.Key, ID: r.ID}).Check()
}

// isOver reports whether the time for which a store keeps r has passed.
func (r *Reserved) isOver() bool {
	if r.Settled || r.Undone || r.isHold() || r.Limit.Window == Concurrency {
		return r.Left <= 0
	}
	return r.Left <= -SettleGrace
}

// importReserved imports r, which is a reservation or a hold.
func (s *Store) importReserved(now Instant, part int, r *Reserved, isReplica bool) error {
	if err := r.check(); err != nil {
		return err
	}
	if r.isOver() {
		return nil
	}
	plan, err := s.plans.hold(r.Limit)
	if err != nil {
		return err
	}
	defer s.plans.release(plan)
	i, sh := s.table.shardIndex(part), s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.closer.closeDue(now, part)
	now = max(now, s.seen[i])
	if r.isHold() {
		if h, ok := decodeHold(r); ok {
			s.refunds.importHold(now, part, plan, &h)
		}
		return nil
	}
	return cmp.Or(s.reservations.importOne(now, part, plan, r, isReplica), s.closer.copyInTransit(now, part, plan, r))
}
