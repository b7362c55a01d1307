package store

import (
	"fmt"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/internal/steps"
)

// This file changes buckets outside a normal check: refunds, partial takes and late charges. Waived
// debt is the part beyond a lowered burst, and a parked record has a key's debt under a former
// limit.

// Credit refunds r.Cost tokens, for callers that were overcharged and have no reservation to settle.
// It never overfills the bucket or refunds leased tokens. It returns the tokens refunded, rounded
// up, and the resulting level.
//
// Cost may exceed Burst. With an ID, which may be that of a Take, Credit is idempotent. It refunds
// nothing while requests are queued (see Limit.Queue), because their turns are guaranteed. Like
// Take, it moves the key to r's limit. It returns the errors of Take, and wraps ErrLimit for
// Concurrency limits, whose slots need a Settlement.
func (s *Store) Credit(now bucket.Instant, part int, r *bucket.Request) (given int64, d bucket.Decision, err error) {
	err = s.adjust(now, part, r, func(number planNumber) (done bool, err error) {
		given, done, err = s.tryCredit(now, part, number, r, &d)
		return done, err
	})
	return given, d, err
}

// adjust validates r and calls try. While try reports that it is not done, for lack of room for a
// new key, adjust evicts and retries.
func (s *Store) adjust(now bucket.Instant, part int, r *bucket.Request, try func(number planNumber) (done bool, err error)) error {
	if !s.table.hasPartition(part) {
		return ErrMoved
	}
	if err := r.CheckGive(); err != nil {
		return err
	}
	number, err := s.plans.acquire(r.Limit)
	if err != nil {
		return err
	}
	defer s.plans.release(number)
	return s.openWithRoom(now, number, r, func() (done bool, err error) { return try(number) })
}

func (s *Store) tryCredit(now bucket.Instant, part int, number planNumber, r *bucket.Request, d *bucket.Decision) (given int64, done bool, err error) {
	sh, now, err := s.lockHeld(now, part)
	if err != nil {
		return 0, false, err
	}
	defer sh.mu.Unlock()
	once := bucket.Request{Key: r.Key, ID: CreditID(r.ID), Cost: r.Cost}
	if was, ok := s.ids.lookup(now, part, &once); ok {
		*d = was
		return 0, true, nil
	}
	tag, i, plan := s.table.tagFor(part, r.Key), s.table.shardIndex(part), s.plans.at(number)
	// The bucket is full, or the key would start empty.
	if sh.find(tag, r.Key) == nil && s.findParked(now, part, tag, r.Key, number) == nil {
		first := s.newBucket(now, part, plan, r.ColdStart)
		if first == (bucket.Bucket{}) && r.ID == "" {
			first.TakeInto(now, plan, 0, d)
			return 0, true, nil
		}
	}
	rec := s.openRecord(now, part, number, r)
	if rec == nil {
		return 0, false, nil
	}
	b, waived := s.extras.bucketUnder(now, i, rec, number)
	s.writeBucket(now, part, rec, number, b, waived, r.Durability == bucket.Ephemeral)
	units := min(plan.Units(r.Cost), s.refundableUnits(now, i, rec, plan))
	if plan.Slides() {
		s.extras.steps.lower(now, i, rec, func(log *steps.Log) { log.Give(units, r.Served) })
	} else {
		units = rec.bucket.Credit(now, plan, units)
	}
	if units > 0 {
		if !plan.Refills() { // otherwise refresh records the lower debt
			s.refunds.recordLowered(i, rec, units)
		}
		s.extras.refresh(now, i, rec)
	}
	*d = s.extras.level(now, i, rec)
	s.ids.remember(now, part, &once, d)
	if r.Durability != bucket.Ephemeral {
		s.tracker.markChanged(part, rec, lowered)
		if once.ID != "" && r.Cost > 0 {
			s.queueID(part, rec, once.ID)
		}
	}
	return int64(plan.TokensUp(units)), true, nil
}

// refundableUnits returns r's consumed units that are not leased, or 0 while requests are queued.
func (s *Store) refundableUnits(now bucket.Instant, i int, r *record, p *bucket.Plan) int64 {
	units := r.bucket.Owed(now, p)
	if p.Queues(units) {
		return 0
	}
	if x := s.extras.find(i, r); x != nil {
		units -= p.Units(x.leases.lent)
	}
	return max(units, 0)
}

// Drain takes as much of r.Cost as is available; Cost may exceed Burst. The Decision is allowed if
// all was available, and otherwise RetryAfter is when it would have been. Drain returns the tokens
// taken and the errors of Credit. It deduplicates by ID like Take.
func (s *Store) Drain(now bucket.Instant, part int, r *bucket.Request) (taken int64, d bucket.Decision, err error) {
	err = s.adjust(now, part, r, func(number planNumber) (done bool, err error) {
		taken, done, err = s.tryDrain(now, part, number, r, &d)
		return done, err
	})
	return taken, d, err
}

func (s *Store) tryDrain(now bucket.Instant, part int, number planNumber, r *bucket.Request, d *bucket.Decision) (taken int64, done bool, err error) {
	sh, now, err := s.lockHeld(now, part)
	if err != nil {
		return 0, false, err
	}
	defer sh.mu.Unlock()
	if was, ok := s.ids.lookup(now, part, r); ok {
		*d = was
		return 0, true, nil
	}
	if s.cold.awaits(now, s, part, r) {
		return 0, false, errAwaited
	}
	if s.rejectUnknown(now, part, s.plans.at(number), r, d) {
		return 0, true, nil
	}
	i, plan := s.table.shardIndex(part), s.plans.at(number)
	if r.Limit.HasBan() {
		if err := s.extras.checkBanRoom(i, s.table.find(part, r.Key), number, r); err != nil {
			return 0, false, err
		}
	}
	rec := s.openRecord(now, part, number, r)
	if rec == nil {
		return 0, false, nil
	}
	b, waived := s.extras.bucketUnder(now, i, rec, number)
	if s.extras.isBanned(i, rec) {
		*d = s.extras.probe(now, i, rec, plan, b, r.Cost)
	} else {
		taken = b.Drain(now, plan, r.Cost, d)
	}
	if taken > 0 && d.Allowed { // a denied request may succeed on retry
		s.ids.remember(now, part, r, d)
		if r.ID != "" && r.Durability != bucket.Ephemeral {
			s.queueID(part, rec, r.ID)
		}
	}
	s.writeBucket(now, part, rec, number, b, waived, r.Durability == bucket.Ephemeral)
	if plan.Slides() && !d.Allowed && !d.Banned {
		s.extras.steps.setTimes(now, i, rec, plan, rec.bucket.Debt()+r.Cost-r.Limit.Burst, d)
	}
	s.banDenied(now, part, r, d)
	return taken, true, nil
}

// Charge takes r.Cost unconditionally (see Bucket.Charge), for a request admitted without the
// holder. Cost may exceed Burst and MaxQuota. With Reserve, it makes a reservation and deduplicates
// by ID; otherwise the caller must charge only once. It returns the errors of Take.
func (s *Store) Charge(now bucket.Instant, part int, r *bucket.Request) error {
	if !s.table.hasPartition(part) {
		return ErrMoved
	}
	number, err := s.plans.acquire(r.Limit)
	if err != nil {
		return err
	}
	defer s.plans.release(number)
	if r.Limit.Window == bucket.Concurrency {
		return nil // only the holder admits requests under these limits
	}
	if err := bucket.CheckKey(r.Key); err != nil {
		return err
	}
	if r.Cost < 0 {
		return fmt.Errorf("%w: %d, expected 0 or more", bucket.ErrCost, r.Cost)
	}
	if r.Reserve != 0 {
		if err := bucket.CheckBesidesLimit(r); err != nil {
			return err
		}
	}
	return s.openWithRoom(now, number, r, func() (done bool, err error) { return s.tryCharge(now, part, number, r) })
}

func (s *Store) tryCharge(now bucket.Instant, part int, number planNumber, r *bucket.Request) (done bool, err error) {
	sh, now, err := s.lockHeld(now, part)
	if err != nil {
		return false, err
	}
	defer sh.mu.Unlock()
	if r.Cost == 0 {
		return true, nil
	}
	if r.Reserve > 0 {
		res := s.reservations.find(now, part, r.Key, r.ID)
		if _, known := s.ids.lookup(now, part, r); known || res != nil && res.state != undone { // the holder has charged for it already
			s.refunds.confirmCharge(part, r)
			return true, nil
		}
	}
	if !s.chargeRecord(now, part, number, r, func(b *bucket.Bucket, p *bucket.Plan) { b.Charge(now, p, r.Cost) }) {
		return false, nil
	}
	if r.Reserve > 0 {
		s.rememberCharge(now, part, r)
		if s.reservations.makeRoom(1) { // without room for the reservation, its tokens stay taken
			s.reservations.add(now, part, number, r)
		}
	}
	return true, nil
}

// Overdraw takes an already incurred cost, which may exceed Burst, up to r.Overdraft tokens beyond
// an empty bucket. The bucket admits nothing until refill covers the overdraft. A quota or fixed
// window takes a Served cost in full, like a settlement, because its debt is the record of spend.
//
// It does nothing if the same ID and Key were used before, even by Take. With an ID and no Cost, it
// only records the ID, so a Take with it is allowed and free. It returns the errors of Credit.
func (s *Store) Overdraw(now bucket.Instant, part int, r *bucket.Request) error {
	return s.adjust(now, part, r, func(number planNumber) (done bool, err error) { return s.tryOverdraw(now, part, number, r) })
}

func (s *Store) tryOverdraw(now bucket.Instant, part int, number planNumber, r *bucket.Request) (done bool, err error) {
	sh, now, err := s.lockHeld(now, part)
	if err != nil {
		return false, err
	}
	defer sh.mu.Unlock()
	if r.Cost == 0 && r.ID == "" {
		return true, nil
	}
	if _, known := s.ids.lookup(now, part, r); known {
		s.refunds.confirmCharge(part, r)
		return true, nil
	}
	overdraft := r.Overdraft()
	if l := &r.Limit; r.Served && l.Tokens == 0 && l.Burst > 0 && l.Window != bucket.Sliding {
		overdraft = max(overdraft, bucket.MaxQuota)
	}
	if !s.chargeRecord(now, part, number, r, func(b *bucket.Bucket, p *bucket.Plan) { b.Overdraw(now, p, r.Cost, overdraft) }) {
		return false, nil
	}
	charged := *r
	charged.Cost = max(r.Cost, 1) // IDs without a cost are not cached
	s.rememberCharge(now, part, &charged)
	return true, nil
}

// chargeRecord returns false if there is no room for a new key. It requires the shard lock.
func (s *Store) chargeRecord(now bucket.Instant, part int, number planNumber, r *bucket.Request, charge func(b *bucket.Bucket, p *bucket.Plan)) bool {
	rec := s.openRecord(now, part, number, r)
	if rec == nil {
		return false
	}
	i, plan := s.table.shardIndex(part), s.plans.at(number)
	b, waived := s.extras.bucketUnder(now, i, rec, number)
	charge(&b, plan)
	s.writeBucket(now, part, rec, number, b, waived, r.Durability == bucket.Ephemeral)
	return true
}

// rememberCharge caches the bucket's level as the decision for r's ID. It requires the shard lock.
func (s *Store) rememberCharge(now bucket.Instant, part int, r *bucket.Request) {
	rec := s.table.find(part, r.Key)
	if r.ID == "" || rec == nil {
		return
	}
	var d bucket.Decision
	rec.bucket.TakeInto(now, s.plans.at(rec.plan()), 0, &d)
	s.ids.remember(now, part, r, &d)
	if r.Durability != bucket.Ephemeral {
		s.queueID(part, rec, r.ID)
	}
}
