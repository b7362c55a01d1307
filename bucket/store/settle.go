package store

import "github.com/noriahq/noria/bucket"

// A settlement charges the cost in excess of a reservation, or refunds the unused part if that is
// still refundable (returnable: see returnList). It ignores canceled (undone) reservations.

// Settle records a reservation's final cost, or renews it. It returns the errors of st.Check,
// ErrMoved if the partition is not held here, and ErrFull if an excess cost needs a bucket that
// does not fit. On error, nothing changes.
func (s *Store) Settle(now bucket.Instant, part int, st *bucket.Settlement) (bucket.Settled, error) {
	result, _, err := s.SettleIf(now, part, st, IfRound{})
	return result, err
}

// IfRound is a condition on the release of a slot, whose ID may have been used again since the release
// was sent. The zero value allows any round.
type IfRound struct {
	IsSet bool
	Round uint64 // see Reserved.Round; 0 means the first
}

// SettleIf is Settle, unless st would release a slot of another round. It then changes nothing, and
// returns that round.
func (s *Store) SettleIf(now bucket.Instant, part int, st *bucket.Settlement, only IfRound) (result bucket.Settled, current uint64, err error) {
	if !s.table.hasPartition(part) {
		return bucket.Settled{}, 0, ErrMoved
	}
	if err := st.Check(); err != nil {
		return bucket.Settled{}, 0, err
	}
	err = s.retryWithRoom(now, func() (done bool, err error) {
		sh, now, err := s.lockHeld(now, part)
		if err != nil {
			return false, err
		}
		defer sh.mu.Unlock()
		res := s.reservations.find(now, part, st.Key, st.ID)
		if only.IsSet && st.Renew == 0 && res != nil && res.state == active && s.plans.at(res.plan).HasSlots() && res.round != max(only.Round, 1) {
			current = res.round
			return true, nil
		}
		result, done = s.trySettle(now, part, res, st)
		return done, nil
	})
	return result, current, err
}

// MayBeSync reports whether a reservation, possibly ended, exists and may be Sync. That includes
// all imported ones, because stores do not exchange durabilities.
func (s *Store) MayBeSync(now bucket.Instant, part int, key, id string) bool {
	if !s.table.hasPartition(part) {
		return false
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	res := s.reservations.find(now, part, key, id)
	return res != nil && !res.notSync && !res.hasLapsed
}

// trySettle requires the shard lock. res may be nil. done is false if a new key does not fit.
func (s *Store) trySettle(now bucket.Instant, part int, res *reservation, st *bucket.Settlement) (result bucket.Settled, done bool) {
	switch {
	case res == nil || res.state == undone:
		return result, true
	case res.state == settled:
		return bucket.Settled{Known: true, Reserved: res.cost, Charged: res.charged}, true
	}
	hasOutcome := st.Outcome != bucket.NoOutcome && st.Renew == 0 && !s.plans.at(res.plan).HasSlots()
	if result, done = s.applySettlement(now, part, res, st); done {
		s.settleCopies(now, part, st)
		if hasOutcome {
			s.applyOutcome(now, part, st, res.ephemeral)
		}
	}
	return result, done
}

// applySettlement requires the shard lock and an unsettled res. done is false if a new key does not fit.
func (s *Store) applySettlement(now bucket.Instant, part int, res *reservation, st *bucket.Settlement) (result bucket.Settled, done bool) {
	i := s.table.shardIndex(part)
	switch {
	case st.Renew > 0 && res.state == expired: // the call still runs, so its settlement is yet to come
		s.reservations.renew(i, res, now+bucket.Instant(SettleGrace))
		return result, true
	case st.Renew > 0:
		s.reservations.renew(i, res, now+bucket.Instant(st.Renew))
		return bucket.Settled{Known: true, Reserved: res.cost, Charged: res.cost}, true
	}
	charged := st.Cost
	switch {
	case s.plans.at(res.plan).HasSlots():
		charged = 0
	case st.Cost > res.cost:
		if !s.chargeExcess(now, part, res, st) {
			return result, false
		}
	case st.Cost < res.cost:
		s.refundUnused(now, part, res, st)
	}
	s.reservations.end(s.reservations.rememberUntil(now, res), i, res, settled, charged)
	return bucket.Settled{Known: true, Reserved: res.cost, Charged: charged}, true
}

// chargeExcess unconditionally takes the cost beyond res. It returns false if a new key does not fit.
func (s *Store) chargeExcess(now bucket.Instant, part int, res *reservation, st *bucket.Settlement) bool {
	rec := s.findOrAddRecord(now, part, s.table.tagFor(part, st.Key), res.plan, &bucket.Request{Key: st.Key})
	if rec == nil {
		return false
	}
	s.extras.refresh(now, s.table.shardIndex(part), rec)
	b := rec.bucket
	b.Charge(now, s.plans.at(rec.plan()), st.Cost-res.cost)
	s.writeBucket(now, part, rec, rec.plan(), b, bucket.Waiver{}, res.ephemeral)
	return true
}

// refundUnused refunds the unused tokens that refill has not replaced, and returns the units.
func (s *Store) refundUnused(now bucket.Instant, part int, res *reservation, st *bucket.Settlement) (units int64) {
	i, r := s.table.shardIndex(part), s.table.find(part, st.Key)
	if s.extras.steps.slides(r) {
		s.extras.refresh(now, i, r)
		if units = s.extras.steps.refund(now, i, r, res.take, res.cost-st.Cost); units > 0 && !res.ephemeral {
			s.tracker.markChanged(part, r, lowered)
		}
		return units
	}
	if r == nil || r.plan() != res.plan {
		return 0
	}
	s.extras.refresh(now, i, r)
	returnable := &res.perKey.returnable
	if !returnable.has(res) {
		return 0
	}
	plan := s.plans.at(res.plan)
	most, waived := returnable.maxRefund(res), s.extras.waiverOf(i, r).Units
	units = s.extras.refundWithWaiver(now, i, r, plan.Units(res.cost-st.Cost), most, res.waived)
	if units <= 0 {
		return 0
	}
	returnable.lowerFrom(res, units)
	if waived > 0 || res.waived > 0 { // most includes waived units, beyond a lowered burst, which the bucket does not owe
		most = 0
	}
	s.refunds.recordRefund(i, r, most, units, false)
	s.extras.refresh(now, i, r)
	if !res.ephemeral {
		s.tracker.markChanged(part, r, lowered)
	}
	return units
}

// settleCopies applies st to the copies under the key's former limits (see parkedreserve.go). It
// requires the shard lock.
func (s *Store) settleCopies(now bucket.Instant, part int, st *bucket.Settlement) {
	for _, copied := range s.reservations.copiesOf(now, part, st.Key, st.ID) {
		parked := *st
		parked.Key = copied.perKey.key.key
		if kindOf(parked.Key) == kindClosing {
			parked.Cost = min(st.Cost, copied.cost) // the current period has paid the excess
		}
		s.applySettlement(now, part, copied, &parked) // the record exists, so it needs no room
	}
}

// Expire ends expired reservations and returns their number. Other methods notice an expiry anyway. Call it every
// second or so, to keep memory small and Stats exact.
//
// After the first call, holds (rights to refund a charge) expire by the now of the latest call, not
// by that of other methods. So the caller can extend them by passing an earlier time.
func (s *Store) Expire(now bucket.Instant) (over int) {
	s.refunds.expireCharges(now)
	return s.reservations.endAllOverdue(now)
}
