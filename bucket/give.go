package bucket

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"

	"github.com/noriahq/noria/bucket/internal/steps"
	"github.com/noriahq/noria/bucket/limit"
)

// Give returns r's Cost tokens to the bucket of its key. It is for callers that were charged too much and have no
// reservation to settle. Tokens beyond a full bucket are dropped, and lent tokens count as missing until they are
// settled. Give returns the number of tokens that came back, rounded up, and the level afterwards.
//
// The Cost may be more than Burst. With an ID, Give returns tokens only once: a second call with the same ID and Key
// gets the first answer. The ID may be that of a Take. No tokens come back while requests wait in the queue (see
// Limit.Queue), because their turns have already been promised. As with Take, the key is under r's limit from then on.
// Slots of a Concurrency limit are freed by a Settlement, so Give returns an error that wraps ErrLimit for them. Its
// other errors are those of Take.
func (s *Store) Give(now Instant, part int, r *Request) (given int64, d Decision, err error) {
	err = s.adjust(now, part, r, func(number planNumber) (done bool, err error) {
		given, done, err = s.tryGive(now, part, number, r, &d)
		return done, err
	})
	return given, d, err
}

// adjust calls the function try, with the number of r's plan, until that reports done. Before each further call, it
// makes room for a new key.
func (s *Store) adjust(now Instant, part int, r *Request, try func(number planNumber) (done bool, err error)) error {
	if !s.table.hasPartition(part) {
		return ErrMoved
	}
	if err := r.CheckGive(); err != nil {
		return err
	}
	number, err := s.plans.hold(r.Limit)
	if err != nil {
		return err
	}
	defer s.plans.release(number)
	return s.openWithRoom(now, number, r, func() (done bool, err error) { return try(number) })
}

// tryGive is Give for a valid request under the plan with that number. done is false if there is no room for a new key.
func (s *Store) tryGive(now Instant, part int, number planNumber, r *Request, d *Decision) (given int64, done bool, err error) {
	sh, now, err := s.lockHeld(now, part)
	if err != nil {
		return 0, false, err
	}
	defer sh.mu.Unlock()
	once := Request{Key: r.Key, ID: GiveID(r.ID), Cost: r.Cost}
	if was, ok := s.ids.recall(now, part, &once); ok {
		*d = was
		return 0, true, nil
	}
	tag, i, plan := s.table.tagFor(part, r.Key), s.table.shardIndex(part), s.plans.at(number)
	if sh.find(tag, r.Key) == nil && s.findParked(now, part, tag, r.Key, number) == nil { // the bucket is full, or the key would begin empty
		first := s.newBucket(now, part, plan, r.ColdStart)
		if first == (limit.Bucket{}) && r.ID == "" {
			first.TakeInto(now, plan, 0, d)
			return 0, true, nil
		}
	}
	rec := s.openRecord(now, part, number, r)
	if rec == nil {
		return 0, false, nil
	}
	bucket, waived := s.extras.bucketUnder(now, i, rec, number)
	s.writeBucket(now, part, rec, number, bucket, waived, r.Durability == Ephemeral)
	units := min(plan.Units(r.Cost), s.givableUnits(now, i, rec, plan))
	if plan.Slides() {
		s.extras.steps.lower(now, i, rec, func(log *steps.Log) { log.Give(units, r.Served) })
	} else {
		units = rec.bucket.Give(now, plan, units)
	}
	if units > 0 {
		s.refunds.recordLowered(i, rec, units)
		s.extras.refresh(now, i, rec)
	}
	*d = s.extras.level(now, i, rec)
	s.ids.remember(now, part, &once, d)
	if r.Durability != Ephemeral {
		s.tracker.markChanged(part, rec, lowered)
		if once.ID != "" && r.Cost > 0 {
			s.queueID(part, rec, once.ID)
		}
	}
	return int64(plan.TokensUp(units)), true, nil
}

// givableUnits returns the most units that can be returned to r, in shard i and under p. These are the units that it
// owes and that are not lent. It returns 0 while requests wait for their turn.
func (s *Store) givableUnits(now Instant, i int, r *record, p *limit.Plan) int64 {
	units := r.bucket.Owed(now, p)
	if p.Queues(units) {
		return 0
	}
	if x := s.extras.find(i, r); x != nil {
		units -= p.Units(x.leases.lent)
	}
	return max(units, 0)
}

// GiveID returns the ID under which a Store remembers that a request with id returned tokens. It differs from the ID
// of a request that takes tokens.
func GiveID(id string) string {
	switch {
	case id == "":
		return ""
	case len(id) < MaxID:
		return "\x00" + id
	}
	sum := sha256.Sum256([]byte(id))
	return "\x00#" + base64.RawURLEncoding.EncodeToString(sum[:])
}

// Drain takes r's Cost, or as much of it as the bucket has. The Decision is allowed if the bucket had all of it.
// Otherwise, RetryAfter is the time until the bucket would have had enough tokens. The Cost may be more than Burst.
// Drain returns how many tokens it took, and the errors of Give. With an ID it takes only once: a second call with the
// same ID and Key gets the first answer, as with Take.
func (s *Store) Drain(now Instant, part int, r *Request) (taken int64, d Decision, err error) {
	err = s.adjust(now, part, r, func(number planNumber) (done bool, err error) {
		taken, done, err = s.tryDrain(now, part, number, r, &d)
		return done, err
	})
	return taken, d, err
}

// tryDrain is Drain for a valid request under the plan with that number. done is false if there is no room for a new key.
func (s *Store) tryDrain(now Instant, part int, number planNumber, r *Request, d *Decision) (taken int64, done bool, err error) {
	sh, now, err := s.lockHeld(now, part)
	if err != nil {
		return 0, false, err
	}
	defer sh.mu.Unlock()
	if was, ok := s.ids.recall(now, part, r); ok {
		*d = was
		return 0, true, nil
	}
	if s.refuseUnknown(now, part, s.plans.at(number), r, d) {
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
	bucket, waived := s.extras.bucketUnder(now, i, rec, number)
	if s.extras.isBanned(i, rec) {
		*d = s.extras.probe(now, i, rec, plan, bucket, r.Cost)
	} else {
		taken = bucket.Drain(now, plan, r.Cost, d)
	}
	if taken > 0 && d.Allowed { // a denied request may be allowed when it is sent again
		s.ids.remember(now, part, r, d)
		if r.ID != "" && r.Durability != Ephemeral {
			s.queueID(part, rec, r.ID)
		}
	}
	s.writeBucket(now, part, rec, number, bucket, waived, r.Durability == Ephemeral)
	if plan.Slides() && !d.Allowed && !d.Banned {
		s.extras.steps.setTimes(now, i, rec, plan, rec.bucket.Debt()+r.Cost-r.Limit.Burst, d)
	}
	s.banDenied(now, part, r, d)
	return taken, true, nil
}

// Charge takes r's Cost even if the bucket has fewer tokens (see Bucket.Charge). It is for a request that was
// admitted without the holder. The Cost may be more than Burst and MaxQuota. With Reserve, Charge makes a reservation,
// and charges only once for its ID. Without Reserve it ignores the ID, and the caller must charge only once. It
// returns the errors of Take.
func (s *Store) Charge(now Instant, part int, r *Request) error {
	if !s.table.hasPartition(part) {
		return ErrMoved
	}
	number, err := s.plans.hold(r.Limit)
	if err != nil {
		return err
	}
	defer s.plans.release(number)
	if r.Limit.Window == Concurrency {
		return nil // only the holder admits requests under these limits
	}
	if err := CheckKey(r.Key); err != nil {
		return err
	}
	if r.Cost < 0 {
		return fmt.Errorf("%w: %d, expected 0 or more", ErrCost, r.Cost)
	}
	if r.Reserve != 0 {
		if err := limit.CheckBesidesLimit(r); err != nil {
			return err
		}
	}
	return s.openWithRoom(now, number, r, func() (done bool, err error) { return s.tryCharge(now, part, number, r) })
}

// tryCharge is Charge for a valid request under the plan with that number. done is false if there is no room for a new key.
func (s *Store) tryCharge(now Instant, part int, number planNumber, r *Request) (done bool, err error) {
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
		if _, known := s.ids.recall(now, part, r); known || res != nil && res.state != undone { // the holder has charged for it already
			s.refunds.confirmCharge(part, r)
			return true, nil
		}
	}
	if !s.chargeRecord(now, part, number, r, func(b *limit.Bucket, p *limit.Plan) { b.Charge(now, p, r.Cost) }) {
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

// Overdraw takes r's Cost even if the bucket has fewer tokens, for a cost that has already occurred. The bucket admits
// nothing until refill has paid its debt. Overdraw stops at a debt of r.Overdraft tokens beyond an empty bucket, and
// drops the rest of the Cost.
//
// The Cost may be more than Burst. With an ID, Overdraw takes only once: it does nothing if the same ID and Key were
// used before, also by a Take. With an ID and no Cost, it only remembers the ID: a Take with that ID is then allowed and
// takes nothing. It returns the errors of Give.
func (s *Store) Overdraw(now Instant, part int, r *Request) error {
	return s.adjust(now, part, r, func(number planNumber) (done bool, err error) { return s.tryOverdraw(now, part, number, r) })
}

// tryOverdraw is Overdraw for a valid request under the plan with that number. done is false if there is no room for a new key.
func (s *Store) tryOverdraw(now Instant, part int, number planNumber, r *Request) (done bool, err error) {
	sh, now, err := s.lockHeld(now, part)
	if err != nil {
		return false, err
	}
	defer sh.mu.Unlock()
	if r.Cost == 0 && r.ID == "" {
		return true, nil
	}
	if _, known := s.ids.recall(now, part, r); known {
		s.refunds.confirmCharge(part, r)
		return true, nil
	}
	if !s.chargeRecord(now, part, number, r, func(b *limit.Bucket, p *limit.Plan) { b.Overdraw(now, p, r.Cost, r.Overdraft()) }) {
		return false, nil
	}
	charged := *r
	charged.Cost = max(r.Cost, 1) // the IDs of requests without a cost are not remembered
	s.rememberCharge(now, part, &charged)
	return true, nil
}

// chargeRecord applies the function charge to the bucket of r's key in partition part, under the plan with that number.
// It returns false if there is no room for a new key. The caller has locked the shard.
func (s *Store) chargeRecord(now Instant, part int, number planNumber, r *Request, charge func(b *limit.Bucket, p *limit.Plan)) bool {
	rec := s.openRecord(now, part, number, r)
	if rec == nil {
		return false
	}
	i, plan := s.table.shardIndex(part), s.plans.at(number)
	b, waived := s.extras.bucketUnder(now, i, rec, number)
	charge(&b, plan)
	s.writeBucket(now, part, rec, number, b, waived, r.Durability == Ephemeral)
	return true
}

// rememberCharge remembers r's ID, if it has one, with the level of its bucket as the answer. The caller has locked the shard.
func (s *Store) rememberCharge(now Instant, part int, r *Request) {
	rec := s.table.find(part, r.Key)
	if r.ID == "" || rec == nil {
		return
	}
	var d Decision
	rec.bucket.TakeInto(now, s.plans.at(rec.plan()), 0, &d)
	s.ids.remember(now, part, r, &d)
	if r.Durability != Ephemeral {
		s.queueID(part, rec, r.ID)
	}
}
