package bucket

import (
	"slices"

	"github.com/noriahq/noria/bucket/limit"
)

// Settle records the final cost of a reservation of partition part, or renews it. It returns the errors of st.Check,
// and ErrMoved if the partition is not held here. It returns ErrFull if the cost is more than was reserved and there
// is no room for the bucket. After an error, nothing has changed.
func (s *Store) Settle(now Instant, part int, st *Settlement) (answer Settled, err error) {
	if !s.hasPartition(part) {
		return Settled{}, ErrMoved
	}
	if err := st.Check(); err != nil {
		return Settled{}, err
	}
	err = s.retryWithRoom(now, func() (done bool, err error) {
		answer, done, err = s.trySettle(now, part, st)
		return done, err
	})
	return answer, err
}

// MayBeSync reports whether partition part has a reservation of key with the given ID that may have the Durability Sync. The
// reservation may have ended. Stores do not exchange durabilities, so the result is true for each imported reservation.
func (s *Store) MayBeSync(now Instant, part int, key, id string) bool {
	if !s.hasPartition(part) {
		return false
	}
	sh := s.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	res := s.findReservation(now, part, key, id)
	return res != nil && !res.notSync
}

// trySettle is Settle for a valid settlement. done is false if there is no room for a new key.
func (s *Store) trySettle(now Instant, part int, st *Settlement) (answer Settled, done bool, err error) {
	sh, now, err := s.lockHeld(now, part)
	if err != nil {
		return answer, false, err
	}
	defer sh.mu.Unlock()
	res := s.findReservation(now, part, st.Key, st.ID)
	switch {
	case res == nil || res.state == undone:
		return answer, true, nil
	case res.state == settled:
		return Settled{Known: true, Reserved: res.cost, Charged: res.charged}, true, nil
	}
	if answer, done = s.applySettlement(now, part, res, st); done {
		s.settleCopies(now, part, st)
	}
	return answer, done, nil
}

// applySettlement applies st to the living or expired reservation res. done is false if there is no room for a new key. The caller has
// locked the shard.
func (s *Store) applySettlement(now Instant, part int, res *reservation, st *Settlement) (answer Settled, done bool) {
	i := part >> s.width
	switch {
	case st.Renew > 0 && res.state == expired: // the call still runs, so its settlement is yet to come
		s.renewReservation(i, res, now+Instant(SettleGrace))
		return answer, true
	case st.Renew > 0:
		s.renewReservation(i, res, now+Instant(st.Renew))
		return Settled{Known: true, Reserved: res.cost, Charged: res.cost}, true
	}
	charged := st.Cost
	switch {
	case s.plans.at(res.plan).HasSlots():
		charged = 0
	case st.Cost > res.cost:
		if !s.chargeExcess(now, part, res, st) {
			return answer, false
		}
	case st.Cost < res.cost:
		s.returnRest(now, part, res, st)
	}
	s.endReservation(s.rememberUntil(now, res), i, res, settled, charged)
	return Settled{Known: true, Reserved: res.cost, Charged: charged}, true
}

// chargeExcess takes the tokens by which the cost of st exceeds the reservation res, even if the bucket has fewer. It
// returns false if there is no room for a new key.
func (s *Store) chargeExcess(now Instant, part int, res *reservation, st *Settlement) bool {
	rec := s.findOrAddRecord(now, part, s.tagFor(part, st.Key), res.plan, &Request{Key: st.Key})
	if rec == nil {
		return false
	}
	s.refresh(now, part>>s.width, rec)
	bucket := rec.bucket
	bucket.Charge(now, s.plans.at(rec.plan()), st.Cost-res.cost)
	s.writeBucket(part, rec, rec.plan(), bucket, limit.Waiver{}, res.silent)
	return true
}

// returnRest returns the tokens that res reserved beyond the cost of st, except for those that refill has replaced
// already.
func (s *Store) returnRest(now Instant, part int, res *reservation, st *Settlement) {
	i, r := part>>s.width, s.find(part, st.Key)
	if r == nil || r.plan() != res.plan {
		return
	}
	s.refresh(now, i, r)
	from := slices.Index(res.siblings.returnable, res)
	if from < 0 {
		return
	}
	plan := s.plans.at(res.plan)
	most, waived := res.siblings.mostReturned(from), s.waiverOf(i, r).Units
	units := s.giveWithWaiver(now, i, r, plan.Units(res.cost-st.Cost), most, res.waived)
	if units <= 0 {
		return
	}
	res.siblings.lowerFrom(from, units)
	if charges := s.openCredits(i, r); charges != nil {
		if waived == 0 && res.waived == 0 { // otherwise most includes units that the bucket does not owe
			charges.recordRefund(&s.charges[i].queue, plan, r.bucket.ReceiptOf(now, plan, 0, most-units), units)
		}
		charges.recordGiven(plan, units, false)
	}
	s.refresh(now, i, r)
	if !res.silent {
		s.markChanged(part, r, lowered)
	}
}

// How many tokens of a reservation are returned.
//
// When a reservation is settled for a lower cost, the bucket should end up as if the reservation had asked for that
// cost from the start. Without the unused tokens, the bucket would have owed less since then, but never less than 0:
// while it is full, it gains no refill. So the settlement returns the smaller of two amounts: the unused tokens, and
// the lowest debt of the bucket since the reservation. If another reservation returns tokens meanwhile, they are
// subtracted from the debts that were recorded since that reservation was made, as if it had asked for less too.
//
// Therefore a key has a list of its unsettled reservations, the oldest first. Each one records the lowest debt of the
// bucket until the next reservation was made. This makes the result exact, and costs nothing for keys without
// reservations. Lent tokens do not count as debt.

// owedBesidesLeases returns the debt of b excluding lent units and including waived ones. The result errs on the low
// side by up to one tick's refill, because a computed debt can be that much too high (see Plan.Lag).
func (x *extras) owedBesidesLeases(now Instant, p *limit.Plan, b *limit.Bucket) int64 {
	units := b.Owed(now, p) - p.Units(x.lent) - p.Lag()
	return limit.AddDebts(max(units, 0), x.waived.Units)
}

// noteOwed records a debt of the bucket for the last reservation.
func (k *keyReservations) noteOwed(units int64) {
	if n := len(k.returnable); n > 0 {
		k.returnable[n-1].least = min(k.returnable[n-1].least, units)
	}
}

// lowerFrom lowers the recorded debts of k.returnable[from:] by the given units, because tokens that were taken earlier
// have been returned.
func (k *keyReservations) lowerFrom(from int, units int64) {
	for _, res := range k.returnable[from:] {
		res.least = max(res.least-units, 0)
	}
}

// mostReturned returns how many units the reservation k.returnable[from] can return at most.
func (k *keyReservations) mostReturned(from int) int64 {
	least := int64(limit.MaxDebt)
	for _, res := range k.returnable[from:] {
		least = min(least, res.least)
	}
	return least
}

// makeReturnable records that res has tokens of the bucket of r, in shard i, and can return some of them. The argument
// least is the lowest debt since res was made. If the present debt is lower, the present debt counts.
func (s *Store) makeReturnable(now Instant, i int, r *record, res *reservation, least int64) {
	if r == nil || r.plan() != res.plan {
		return
	}
	x, plan := s.addExtras(i, r), s.plans.at(res.plan)
	owed := x.owedBesidesLeases(now, plan, &r.bucket)
	if x.reservations != nil {
		x.reservations.noteOwed(owed)
	}
	x.reservations = res.siblings
	res.siblings.returnable = append(res.siblings.returnable, res)
	res.least = min(least, owed)
}

// endReturnable records that res, in shard i, can return no more tokens.
func (s *Store) endReturnable(i int, res *reservation) {
	k := res.siblings
	at := slices.Index(k.returnable, res)
	if at < 0 {
		return
	}
	if at > 0 {
		k.returnable[at-1].least = min(k.returnable[at-1].least, res.least)
	}
	if k.returnable = slices.Delete(k.returnable, at, at+1); len(k.returnable) == 0 {
		if x := s.extras[i][k.key]; x != nil {
			x.reservations = nil
		}
	}
}

// convertReservations converts the reservations of r's bucket, in shard i, to the plan with that number. Call it before
// the bucket itself is converted. The argument waived is the part of the bucket's debt that the new plan waives. Under
// a limit with a queue, reservations return no tokens.
func (s *Store) convertReservations(i int, r *record, plan planNumber, waived int64) {
	x := s.extrasOf(i, r)
	if x == nil || x.reservations == nil {
		return
	}
	from, to := s.plans.at(r.plan()), s.plans.at(plan)
	if to.Limit().Queue > 0 {
		x.reservations.noteOwed(0)
		return
	}
	was, least := x.waived.Units, int64(limit.MaxDebt)
	more := waived - to.Rescale(from, was)
	for _, res := range slices.Backward(x.reservations.returnable) {
		res.waived = min(res.waived, was)
		if least = min(least, res.least); more < 0 { // without res, the bucket might have been full, and refill would have paid units that count again under the new plan
			res.waived = max(res.waived, from.Units(res.cost)-max(least-was, 0))
		}
		res.waived = min(limit.AddDebts(to.Rescale(from, res.waived), max(more, 0)), waived)
		res.least = to.RescaleDown(from, res.least)
		s.moveToPlan(res, plan)
		s.queueReservation(i, res)
	}
}

// moveToPlan changes the plan of res to the one with that number.
func (s *Store) moveToPlan(res *reservation, plan planNumber) {
	s.plans.retain(plan)
	s.plans.release(res.plan)
	res.plan = plan
}

// forbidReturns records that reservations can return no more tokens to r's bucket, in shard i.
func (s *Store) forbidReturns(i int, r *record) {
	if x := s.extrasOf(i, r); x != nil && x.reservations != nil {
		x.reservations.noteOwed(0)
	}
}

// lowerReturnable records that a refund has returned units to r's bucket, in shard i. The argument slack is the charge's
// Bucket.Slack, a lower bound on the debt between the charge and its refund.
//
// Without the charge, only the debts since then would have been lower, and none would have been below slack - units. A
// recorded debt below that level dates from before the charge, and stays. So the order of the charge and the reservations
// is not needed, and stores do not exchange it.
func (s *Store) lowerReturnable(i int, r *record, slack, units int64) {
	x := s.extrasOf(i, r)
	if x == nil || x.reservations == nil {
		return
	}
	for _, res := range x.reservations.returnable {
		res.least = max(res.least-units, min(res.least, slack-units), 0)
	}
}

// lowerAllReturnable records that r's bucket, in shard i, was replaced by one that may owe less. The argument before is
// its earlier debt, in units.
//
// A rate may have refilled the tokens of any reservation, so the difference counts against all of them. A quota has not, and the
// difference is mostly the refund of another reservation. Counting it would leave long calls nothing to return after a takeover.
func (s *Store) lowerAllReturnable(now Instant, i int, r *record, before int64) {
	if x := s.extrasOf(i, r); x != nil && x.reservations != nil {
		plan := s.plans.at(r.plan())
		if owed := r.bucket.Owed(now, plan); hasPeriod(plan) {
			x.reservations.noteOwed(owed)
		} else {
			x.reservations.lowerFrom(0, max(before-owed, 0))
		}
	}
}

// addedMost is the maximum number of a key's reservations that mayReturn sums up for one denial, because it runs while
// the shard is locked.
const addedMost = 256

// mayReturn returns how many of item's missing tokens may come back when the key's latest reservations are settled.
// item was denied.
func (g *group) mayReturn(item *Item) int64 {
	missing := item.Request.Cost - item.Decision.Remaining
	k := g.s.keyReservations(g.now, item.Partition, item.Request.Key)
	if k == nil || missing <= 0 {
		return 0
	}
	plan := g.s.plans.at(item.plan)
	if plan.HasSlots() {
		return min(k.slots, missing)
	}
	waived, least := g.work[item.work].waived.Units, int64(limit.MaxDebt)
	units, first := int64(0), -waived // the part that pays waived units; it is negative while older debt is waived
	for n := len(k.returnable) - 1; n >= max(0, len(k.returnable)-addedMost) && units+max(first, 0) < plan.Units(missing); n-- {
		res := k.returnable[n]
		least = min(least, res.least)
		if res.plan == item.plan && res.state == living {
			all := min(plan.Units(res.cost), least)
			before := min(all, res.waived)
			first += before
			units += min(all-before, max(least-waived, 0))
		}
	}
	return min(plan.Tokens(units+max(first, 0)), missing)
}
