package bucket

import (
	"math/bits"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/limit"
)

// The caller of each method below has locked the shard i, or that of partition part.

// extras has the data that only few records need: leases, reservations, and an exact waiver.
type extras struct {
	leases       []lease          // sorted by until
	lent         int64            // tokens of all leases together
	lost         int64            // tokens of ended leases that the bucket may still lack although nobody spent them
	reservations *keyReservations // the reservations that can return tokens, or nil
	waived       limit.Waiver     // of the bucket's debt
}

// extrasOf returns the extras of r, in shard i, or nil.
func (s *Store) extrasOf(i int, r *record) *extras {
	if r.bits&hasExtras == 0 {
		return nil
	}
	return s.extras[i][s.shardKey(r)]
}

// addExtras returns the extras of r, in shard i. It creates them if there are none.
func (s *Store) addExtras(i int, r *record) *extras {
	if x := s.extrasOf(i, r); x != nil {
		return x
	}
	if s.extras[i] == nil {
		s.extras[i] = make(map[shardKey]*extras)
	}
	x, key := &extras{waived: s.waiverOf(i, r)}, s.shardKey(r)
	if x.waived.Units > 0 {
		s.waivers.Add(1)
		r.tag &^= waiverMask // the exact waiver replaces the rough one
	}
	key.key = strings.Clone(key.key)
	s.extras[i][key] = x
	s.extraKeys.Add(1)
	r.bits |= hasExtras
	return x
}

// dropExtras removes the extras of r, in shard i. All lent tokens count as spent, and reservations can return none.
func (s *Store) dropExtras(i int, r *record) {
	if r.bits&hasExtras == 0 {
		return
	}
	s.forbidReturns(i, r)
	s.setWaiver(i, r, limit.Waiver{})
	delete(s.extras[i], s.shardKey(r))
	s.extraKeys.Add(-1)
	r.bits &^= hasExtras
}

// refresh updates r, in shard i, to the time now. It must be called before tokens are taken. It ends expired leases,
// makes the bucket owe at least the lent tokens, pays the waiver with refill, and records the bucket's debt for its
// reservations.
func (s *Store) refresh(now Instant, i int, r *record) {
	x := s.extrasOf(i, r)
	if x == nil {
		if r.roughWaiver() > 0 {
			s.payWaiver(now, i, r)
		}
		return
	}
	plan := s.plans.at(r.plan())
	if plan.HasWindows() { // the limit has changed, and all lent tokens count as spent in the window
		x.leases, x.lent, x.lost = nil, 0, 0
	} else {
		if x.waived.Units > 0 && x.lent == 0 { // while tokens are lent, no refill is left for the waiver
			s.payWaiver(now, i, r)
		}
		x.endLeases(now, plan, &r.bucket)
	}
	if x.reservations != nil {
		x.reservations.noteOwed(x.owedBesidesLeases(now, plan, &r.bucket))
	}
	if w := x.waived; len(x.leases) == 0 && x.lost == 0 && x.reservations == nil && (w.Units == 0 || s.waivers.Load() > waiversMost) {
		s.dropExtras(i, r)
		s.setWaiver(i, r, w)
	}
}

// owed returns the debt of r's bucket, in shard i, at now.
func (s *Store) owed(now Instant, i int, r *record) int64 {
	if r.bits&hasExtras != 0 || r.roughWaiver() > 0 { // else refresh does nothing; the check saves Sweep a call for each key
		s.refresh(now, i, r)
	}
	return r.bucket.Owed(now, s.plans.at(r.plan()))
}

// isInUse reports whether another node can still spend tokens of r, in shard i, or a living reservation can return some.
func (s *Store) isInUse(i int, r *record) bool {
	x := s.extrasOf(i, r)
	return x != nil && (len(x.leases) > 0 || x.reservations != nil && slices.ContainsFunc(x.reservations.returnable, (*reservation).isLiving))
}

// findOrAddRecord returns the record of r's key in partition part. If there is none, it adds one under the plan with
// that number. It returns nil if there is no room.
func (s *Store) findOrAddRecord(now Instant, part int, tag uint32, number planNumber, r *Request) *record {
	if rec := s.shardOf(part).find(tag, r.Key); rec != nil {
		return rec
	}
	if !s.makeRoom(1) {
		return nil
	}
	rec := s.addRecord(part, tag, r.Key, number, limit.Bucket{})
	if p := s.findParked(now, part, tag, r.Key, number); p != nil {
		s.resume(now, part, rec, p, number)
	} else {
		rec.bucket = s.newBucket(now, part, s.plans.at(number), r.ColdStart)
	}
	return rec
}

// openRecord is findOrAddRecord for a caller that writes the record under the plan with that number. It refreshes the
// record, and parks or resumes its debt if the period changes.
func (s *Store) openRecord(now Instant, part int, number planNumber, r *Request) *record {
	tag := s.tagFor(part, r.Key)
	if s.checkNewQuota(part, number, r.Key) != nil {
		return nil
	}
	rec := s.findOrAddRecord(now, part, tag, number, r)
	if rec == nil {
		return nil
	}
	if s.refresh(now, part>>s.width, rec); rec.plan() == number {
		return rec
	}
	if rec = s.parkIfLeaving(now, part, rec, number); rec == nil {
		return nil
	}
	if p := s.findParked(now, part, tag, r.Key, number); p != nil {
		s.resume(now, part, rec, p, number)
	}
	return rec
}

// addRecord adds a record for key to partition part. The key must have no record. The caller has made room for it,
// and passes on a reference to the plan. Other records of the shard may move.
func (s *Store) addRecord(part int, tag uint32, key string, plan planNumber, b limit.Bucket) *record {
	s.countKey(plan, key)
	sh := s.shardOf(part)
	if sh.makeRoom(words(len(key))) {
		s.relistChanged(part >> s.width)
	}
	r := sh.add(tag, key, plan)
	r.bucket = b
	return r
}

// dropRecord removes r and cancels its debt.
func (s *Store) dropRecord(i int, r *record) {
	s.recordForgotten(i, r)
	s.removeRecord(i, r)
}

// removeRecord removes r. Its bucket can get no more refunds.
func (s *Store) removeRecord(i int, r *record) {
	s.dropExtras(i, r)
	s.ids.clearChanges(s.partitionOf(i, r), r.key())
	s.uncountKey(r.plan(), r.key())
	s.shards[i].remove(r)
	s.keys.Add(-1)
}

// bucketUnder returns the bucket of r, in shard i, converted to the plan with that number, and its waiver under that plan.
func (s *Store) bucketUnder(now Instant, i int, r *record, plan planNumber) (limit.Bucket, limit.Waiver) {
	b, w := r.bucket, s.waiverOf(i, r)
	if have := r.plan(); have != plan {
		w = b.Convert(now, s.plans.at(have), s.plans.at(plan), w)
	}
	return b, w
}

// writeBucket stores b as the bucket of r, in partition part, under the plan with that number. It marks r as changed
// unless silent is true. The caller holds a reference to the plan. If the plan changes, w is the new waiver, and
// otherwise w is ignored.
func (s *Store) writeBucket(part int, r *record, plan planNumber, b limit.Bucket, w limit.Waiver, silent bool) {
	i, marks, have := part>>s.width, uint32(0), r.plan()
	if have == plan && r.bucket == b {
		return
	}
	if have != plan {
		s.countKey(plan, r.key())
		if !countsAlike(s.plans.at(have), s.plans.at(plan)) {
			s.recordForgotten(i, r)
		}
		s.convertReservations(i, r, plan, w.Units)
		s.uncountKey(have, r.key())
		r.bits = r.bits&^(maxPlans-1) | plan
		if x := s.extrasOf(i, r); x != nil && w.Units > 0 { // the bucket may owe less than the lent tokens, so these count as spent
			x.loseLeases()
		}
		marks = lowered // a replica that converts the bucket at another time may owe more
	}
	r.bucket = b
	if have != plan {
		s.setWaiver(i, r, w)
	}
	if !silent {
		s.markChanged(part, r, marks)
	}
}

// waiversMost is the maximum number of keys with an exact waiver, some 200 bytes each. If there are more, a key gets
// a rough waiver.
const waiversMost = 1 << 18

// A rough waiver needs no memory besides the record. The record stores only the bit length of the waived units, and the
// largest number of that bit length counts as waived. Refill pays all of a rough waiver at once, after the bucket has
// been full for long enough.
//
// Under the lowered limit, the answers are the same as with an exact waiver. If the limit gets a larger burst again,
// the caller keeps the tokens in its bucket, but may have to wait longer for more. A rough waiver is never less than
// the exact one, so the claims of package limit hold.

// The lowest bits of record.tag store the rough waiver.
const (
	waiverBits = 6
	waiverMask = 1<<waiverBits - 1
)

// roughWaiver returns the units of r's rough waiver, or 0.
func (r *record) roughWaiver() int64 { return min(int64(1)<<(r.tag&waiverMask)-1, limit.MaxDebt) }

// setRoughWaiver stores w as the rough waiver of r, which is under p.
func (r *record) setRoughWaiver(p *limit.Plan, w limit.Waiver) {
	r.tag = r.entryTag() | uint32(bits.Len64(uint64(w.Units)))
	r.bucket.KeepOwing(p, w)
}

// waiverOf returns the waiver of r, in shard i.
func (s *Store) waiverOf(i int, r *record) limit.Waiver {
	if x := s.extrasOf(i, r); x != nil {
		return x.waived
	}
	return r.bucket.Waived(r.roughWaiver())
}

// setWaiver stores w as the waiver of r, in shard i.
func (s *Store) setWaiver(i int, r *record, w limit.Waiver) {
	if r.bits&hasExtras == 0 && (w.Units == 0 || s.waivers.Load() >= waiversMost) {
		r.setRoughWaiver(s.plans.at(r.plan()), w)
		return
	}
	x := s.addExtras(i, r)
	switch had := x.waived.Units > 0; {
	case w.Units > 0 && !had:
		s.waivers.Add(1)
	case w.Units == 0 && had:
		s.waivers.Add(-1)
	}
	x.waived = w
}

// payWaiver pays the waiver of r, in shard i, with the refill that r's full bucket could not use until now. A rough
// waiver is paid all at once.
func (s *Store) payWaiver(now Instant, i int, r *record) {
	w := s.waiverOf(i, r)
	if left := w.Pay(now, s.plans.at(r.plan()), r.bucket); left.Units == 0 || left != w && r.bits&hasExtras != 0 {
		s.setWaiver(i, r, left)
	}
}

// giveWithWaiver gives units of a reservation back to r, in shard i. It returns how many of them were still missing.
// The argument most is a lower bound on the bucket's debt since the reservation, including waived units. The argument
// first is how many of the units were waived.
//
// Without the reservation, the waiver would be lower by that many units, and the bucket's debt would be lower by the
// remaining units. Whenever the bucket would have been full, refill would have paid the waiver instead.
func (s *Store) giveWithWaiver(now Instant, i int, r *record, units, most, first int64) int64 {
	units = min(units, most)
	w, plan := s.waiverOf(i, r), s.plans.at(r.plan())
	if w.Units == 0 {
		return r.bucket.Give(now, plan, units)
	}
	first = min(first, w.Units, units)
	own := r.bucket.Give(now, plan, min(units-first, max(most-w.Units, 0)))
	paid := min(units-own, w.Units)
	w.Units -= paid
	s.setWaiver(i, r, w)
	return own + paid
}
