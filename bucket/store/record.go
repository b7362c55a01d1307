package store

import "github.com/noriahq/noria/bucket"

// This file adds, writes and removes records.

// The methods below require the shard lock.

// findOrAddRecord returns nil if there is no room.
func (s *Store) findOrAddRecord(now bucket.Instant, part int, tag uint32, number planNumber, r *bucket.Request) *record {
	if rec := s.table.shardOf(part).find(tag, r.Key); rec != nil {
		return rec
	}
	if !s.capacity.makeRoom(1) {
		return nil
	}
	rec := s.addRecord(now, part, tag, r.Key, number, bucket.Bucket{})
	if p := s.findParked(now, part, tag, r.Key, number); p != nil {
		s.resume(now, part, rec, p, number)
	} else {
		first := s.newBucket(now, part, s.plans.at(number), r.ColdStart)
		s.writeBucket(now, part, rec, number, first, bucket.Waiver{}, true)
		s.extras.assumed.set(s.table.shardIndex(part), rec, first)
	}
	return rec
}

// openRecord is findOrAddRecord for writing. It refreshes the record, and saves (parks) or restores
// its debt if the limit's period changes: see parked.go.
func (s *Store) openRecord(now bucket.Instant, part int, number planNumber, r *bucket.Request) *record {
	tag := s.table.tagFor(part, r.Key)
	if s.checkNewQuota(part, number, r.Key) != nil {
		return nil
	}
	rec := s.findOrAddRecord(now, part, tag, number, r)
	if rec == nil {
		return nil
	}
	s.extras.refresh(now, s.table.shardIndex(part), rec)
	if rec.plan() == number {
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

// addRecord adds a new key. The caller has made room, and passes on a plan reference. Other records may move.
func (s *Store) addRecord(now bucket.Instant, part int, tag uint32, key string, plan planNumber, b bucket.Bucket) *record {
	s.capacity.countKey(plan, key)
	sh := s.table.shardOf(part)
	if sh.makeRoom(recordWords(len(key))) {
		s.tracker.relistChanged(s.table.shardIndex(part))
	}
	r := sh.add(tag, key, plan)
	s.refunds.recordDebt(now, s.table.shardIndex(part), r, b) // the key's former record may have been swept
	r.bucket = b
	if p := s.plans.at(plan); p.Slides() {
		s.extras.steps.syncLog(now, s.table.shardIndex(part), r, p)
	}
	s.closer.watch(part, r)
	return r
}

// dropRecord removes r and cancels its debt.
func (s *Store) dropRecord(i int, r *record) {
	s.refunds.recordForgotten(i, r)
	s.removeRecord(i, r)
}

// removeRecord removes r. Its bucket can get no more refunds.
func (s *Store) removeRecord(i int, r *record) {
	s.extras.drop(i, r)
	s.extras.steps.drop(i, r)
	s.extras.assumed.drop(i, r)
	s.ids.clearChanges(s.table.partitionOf(i, r), r.key())
	s.capacity.uncountKey(r.plan(), r.key())
	s.table.shards[i].remove(r)
	s.capacity.releaseRoom(1)
}

// writeBucket stores b in r under plan, which the caller references, and marks r as changed unless
// silent. w, the debt beyond a lowered burst, applies only if the plan changes.
func (s *Store) writeBucket(now bucket.Instant, part int, r *record, plan planNumber, b bucket.Bucket, w bucket.Waiver, silent bool) {
	i, marks, have := s.table.shardIndex(part), uint32(0), r.plan()
	if have == plan && r.bucket == b {
		return
	}
	from := s.plans.at(have)
	if have != plan {
		s.capacity.countKey(plan, r.key())
		if !compatiblePlans(from, s.plans.at(plan)) {
			s.refunds.recordForgotten(i, r)
			s.extras.assumed.drop(i, r)
		}
		s.reservations.convert(i, r, plan, w.Units)
		s.capacity.uncountKey(have, r.key())
		r.bits = r.bits&^(maxPlans-1) | plan
		if x := s.extras.find(i, r); x != nil && w.Units > 0 { // the bucket may owe less than the lent tokens, so these count as spent
			x.leases.loseAll()
		}
		marks = lowered // a replica that converts the bucket at another time may owe more
	} else if from.Limit().Queue > 0 { // refresh does not know the turns of the new takes
		s.refunds.recordDebt(now, i, r, b)
	}
	r.bucket = b
	if from.Slides() || s.plans.at(plan).Slides() {
		s.extras.syncAfterWrite(now, i, r, from)
	}
	s.closer.watch(part, r)
	if have != plan {
		s.extras.setWaiver(i, r, w)
	}
	if !silent {
		s.tracker.markChanged(part, r, marks)
	}
}
