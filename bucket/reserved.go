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
}

// ExportReserved returns the reservations of partition part, the oldest first, including those that expired or ended recently.
// The partition may be frozen.
func (s *Store) ExportReserved(now Instant, part int) []Reserved {
	if !s.hasPartition(part) {
		return nil
	}
	i, sh := part>>s.width, s.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	all := s.exportHolds(now, part)
	if s.reservations[i] == nil {
		return all
	}
	s.endOverdue(now, i)
	for _, res := range s.reservationsOf(part) {
		all = append(all, s.exportReservation(now, i, res))
	}
	return all
}

// exportReservation returns res, in shard i, in the form that other stores import. The caller of this and of the
// methods below has locked the shard, except for importReserved and its callers.
func (s *Store) exportReservation(now Instant, i int, res *reservation) Reserved {
	r := Reserved{
		Key: res.siblings.key.key, ID: res.id, Limit: s.plans.at(res.plan).Limit(), Cost: res.cost, Round: res.round, Left: res.expiry().Sub(now),
		Charged: res.charged, Settled: res.state == settled, Undone: res.state == undone,
	}
	at, part := slices.Index(res.siblings.returnable, res), i<<s.width|int(res.siblings.key.number)
	if at < 0 {
		return r
	}
	if rec := s.find(part, r.Key); rec != nil {
		r.Debt, r.Least = s.owed(now, i, rec), res.siblings.mostReturned(at)
		plan := s.plans.at(res.plan)
		r.Charged = int64(plan.TokensUp(min(res.waived, plan.Units(res.cost))))
	}
	return r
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

// An arrival is a reservation that is being imported.
type arrival struct {
	*Reserved
	isSameQuota bool // it is under a quota or a window, and the bucket here is a replica of its own
}

func (s *Store) importAllReserved(now Instant, part int, all []Reserved, isReplica bool) error {
	if !s.hasPartition(part) {
		return ErrMoved
	}
	var first error
	for i := range all {
		if err := s.importReserved(now, part, &all[i], isReplica); err != nil && first == nil {
			first = err
		}
	}
	s.markModified()
	sh := s.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.endMerge(part)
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
	i, sh := part>>s.width, s.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	now = max(now, s.seen[i])
	if r.isHold() {
		s.importHold(now, part, plan, r)
		return nil
	}
	s.openReservations(i)
	res := &reservation{plan: plan, round: r.Round, cost: r.Cost, until: now + Instant(min(r.Left, MaxReserve))}
	switch {
	case r.Settled:
		res.state, res.charged = settled, r.Charged
	case r.Undone:
		res.state = undone
	case r.Left <= 0:
		res.state, res.until = expired, res.until+Instant(SettleGrace)
	}
	came := arrival{r, isReplica && hasPeriod(s.plans.at(plan))}
	switch old := s.findReservation(now, part, r.Key, r.ID); {
	case old == nil || old.round < res.round:
	case old.round == res.round && old.state == expired && res.state == living: // the other store got a renewal in time
		s.removeReservation(i, old)
	default:
		s.uniteReservations(now, part, came, old, res)
		return nil
	}
	return s.importNewReservation(now, part, came, res)
}

// uniteReservations merges res, which was made from r, into the existing reservation old of partition part. Both have
// the same key and ID, and old.round is at least res.round. If Import has replaced the bucket by another copy, r limits
// how many tokens the existing reservation can return.
func (s *Store) uniteReservations(now Instant, part int, r arrival, old, res *reservation) {
	i := part >> s.width
	switch {
	case old.hasEnded() || res.round < old.round:
		return
	case res.hasEnded():
		s.endReservation(res.until, i, old, res.state, res.charged)
		return
	case res.state == old.state:
		s.renewReservation(i, old, res.until)
	}
	at := slices.Index(old.siblings.returnable, old)
	if at >= 0 && old.siblings.mostReturned(at) > 0 {
		return
	}
	if rec := s.find(part, r.Key); rec != nil && r.isSameQuota && s.owed(now, i, rec) != r.Debt {
		return // r belongs to another state of the bucket, perhaps from before a reset or from the last period
	}
	hasMoved := old.plan != res.plan && !s.plans.at(old.plan).HasSlots() && !s.plans.at(res.plan).HasSlots()
	if s.endReturnable(i, old); hasMoved {
		s.moveToPlan(old, res.plan)
	}
	if at >= 0 || hasMoved { // a key that has resumed a parked debt can return tokens again
		s.importReturnable(now, part, r, old)
	}
}

// importNewReservation adds res, which was made from r.
func (s *Store) importNewReservation(now Instant, part int, r arrival, res *reservation) error {
	i := part >> s.width
	if !res.hasEnded() && !s.counts.makeExtraRoom(r.Key, res.state) {
		if res.state == expired {
			return nil // its tokens stay spent
		}
		return fmt.Errorf("%w: no room for a reservation from another node, MaxReservations is %d", ErrFull, s.counts.most)
	}
	s.plans.retain(res.plan)
	s.putReservation(i, reservationKey{shardKey{s.numberOf(part), r.Key}, r.ID}, res)
	if !res.hasEnded() && !s.plans.at(res.plan).HasSlots() {
		s.importReturnable(now, part, r, res)
	}
	s.queueReservation(i, res)
	return nil
}

// importReturnable records how much of res, which was made from r, can be returned. If the bucket owes more than
// r.Debt, its debt does not include res, and nothing can be returned. The exception is a quota in a replica, whose debt may come
// from a later message of the same holder.
func (s *Store) importReturnable(now Instant, part int, r arrival, res *reservation) {
	if res.state == expired && r.Least <= 0 {
		return // at the end of the list, it would keep newer reservations from returning tokens
	}
	i, rec := part>>s.width, s.find(part, r.Key)
	if rec != nil && (s.owed(now, i, rec) <= r.Debt || r.Least > 0 && r.isSameQuota) {
		res.waived = s.plans.at(res.plan).Units(r.Charged)
		s.makeReturnable(now, i, rec, res, max(r.Least, 0))
	}
}
