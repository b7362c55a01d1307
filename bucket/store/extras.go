package store

import (
	"strings"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
)

// Leases, reservations and bans live in a side table, which keeps ordinary records small. It also
// has waivers, the debt beyond a lowered burst. A reservation is returnable while it can still
// refund tokens.

// extras is the side data that few records need.
type extras struct {
	leases     leases
	returnable *returnList   // refundable reservations, or nil
	waived     bucket.Waiver // debt that a smaller burst set aside: see waiver.go
	penalty    *penalty
}

// debtExcludingLeases returns r's debt without leased tokens. It includes waived units, and the debt
// of an ended period that closing.go has yet to record. It errs low by up to one tick's refill, to
// offset Plan.Lag.
func (x *extras) debtExcludingLeases(now bucket.Instant, p *bucket.Plan, r *record) int64 {
	if needsClosing(p, r.key()) {
		return r.bucket.Debt()
	}
	units := r.bucket.Owed(now, p) - p.Units(x.leases.lent) - p.Lag()
	return bucket.AddDebts(max(units, 0), x.waived.Units)
}

// An extraTable stores all extras and keeps buckets consistent with them, so debts are read through
// it. It modifies records, but never adds or removes them.
type extraTable struct {
	table   *table
	plans   *plans
	refunds *refunds

	byShard []map[shardKey]*extras // guarded by the shard's mu
	keys    atomic.Int64           // keys with extras
	waivers atomic.Int64           // keys with an exact waiver

	steps   stepTable
	assumed assumedTable
	bans    banCounts
}

func (xs *extraTable) hasLeaseRoom() bool {
	return xs.keys.Load()-xs.waivers.Load()-xs.bans.penalties.Load() < maxLeasedKeys
}

func (xs *extraTable) leaseStats(now bucket.Instant) (all Loans) {
	if xs.keys.Load() == 0 {
		return all
	}
	xs.table.eachShard(func(i int, _ *shard) {
		for _, x := range xs.byShard[i] {
			x.leases.addTo(now, &all)
		}
	})
	return all
}

// The methods below require the shard lock.

func (xs *extraTable) find(i int, r *record) *extras {
	if r.bits&hasExtras == 0 {
		return nil
	}
	return xs.byShard[i][xs.table.shardKey(r)]
}

func (xs *extraTable) ensure(i int, r *record) *extras {
	if x := xs.find(i, r); x != nil {
		return x
	}
	if xs.byShard[i] == nil {
		xs.byShard[i] = make(map[shardKey]*extras)
	}
	x, key := &extras{waived: xs.waiverOf(i, r)}, xs.table.shardKey(r)
	if x.waived.Units > 0 {
		xs.waivers.Add(1)
		r.tag &^= waiverMask // the exact waiver replaces the approximate one
	}
	key.key = strings.Clone(key.key)
	xs.byShard[i][key] = x
	xs.keys.Add(1)
	r.bits |= hasExtras
	return x
}

// drop removes r's extras. Leased and reserved tokens count as spent.
func (xs *extraTable) drop(i int, r *record) {
	if r.bits&hasExtras == 0 {
		return
	}
	xs.forbidReturns(i, r)
	xs.bans.add(xs.penaltyOf(i, r), -1)
	xs.setWaiver(i, r, bucket.Waiver{})
	delete(xs.byShard[i], xs.table.shardKey(r))
	xs.keys.Add(-1)
	r.bits &^= hasExtras
}

// refresh advances r to now, and must precede any take. It expires leases, bans and sliding window
// steps, raises the debt to the leased tokens, pays the waiver from refill, and records the debt
// for charges and reservations.
func (xs *extraTable) refresh(now bucket.Instant, i int, r *record) {
	xs.refunds.recordDebt(now, i, r, r.bucket)
	plan := xs.plans.at(r.plan())
	if plan.Slides() && xs.steps.expire(now, i, r) {
		xs.expireReturnable(i, r)
	}
	x := xs.find(i, r)
	if x == nil {
		if r.approxWaiver() > 0 {
			xs.payWaiver(now, i, r)
		}
		return
	}
	if x.penalty != nil {
		xs.setPenalty(now, i, r, *x.penalty)
	}
	if plan.HasWindows() || plan.Slides() { // the limit has changed, so leased tokens count as spent
		x.leases = leases{}
	} else {
		if x.waived.Units > 0 && x.leases.lent == 0 { // leases leave no refill for the waiver
			xs.payWaiver(now, i, r)
		}
		x.leases.endOverdue(now, plan, &r.bucket)
	}
	if x.returnable != nil {
		x.returnable.noteOwed(x.debtExcludingLeases(now, plan, r))
	}
	if w := x.waived; x.leases.isEmpty() && x.returnable == nil && x.penalty == nil &&
		(w.Units == 0 || xs.waivers.Load() > maxExactWaivers) {
		xs.drop(i, r)
		xs.setWaiver(i, r, w)
	}
}

// owed returns r's debt at now.
func (xs *extraTable) owed(now bucket.Instant, i int, r *record) int64 {
	plan := xs.plans.at(r.plan())
	if r.bits&hasExtras != 0 || r.approxWaiver() > 0 || plan.Slides() { // saves Sweep a no-op call per key
		xs.refresh(now, i, r)
	}
	return r.bucket.Owed(now, plan)
}

func (xs *extraTable) isInUse(i int, r *record) bool {
	x := xs.find(i, r)
	return x != nil && (x.penalty.isBanned() || x.leases.hasBorrowers() || x.returnable != nil && x.returnable.hasActive())
}

// bucketUnder returns r's bucket and waiver, converted to plan.
func (xs *extraTable) bucketUnder(now bucket.Instant, i int, r *record, plan planNumber) (bucket.Bucket, bucket.Waiver) {
	b, w := r.bucket, xs.waiverOf(i, r)
	if have := r.plan(); have != plan {
		if to := xs.plans.at(plan); to.Slides() && xs.steps.slides(r) {
			log := xs.steps.loadUnder(now, i, r, to)
			return bucket.SlidingBucket(log.Tokens(), now), w
		}
		w = b.Convert(now, xs.plans.at(have), xs.plans.at(plan), w)
	}
	return b, w
}

func (xs *extraTable) exportState(now bucket.Instant, i int, r *record, debt int64) (st State) {
	st.Key = strings.Clone(r.key())
	xs.writeState(now, i, r, debt, &st)
	return st
}

// writeState is exportState without the copy. Only st.Key may be set.
func (xs *extraTable) writeState(now bucket.Instant, i int, r *record, debt int64, st *State) {
	plan := xs.plans.at(r.plan())
	st.Limit, st.Debt, st.Waived = plan.Limit(), debt, xs.waiverOf(i, r).Units
	if debt > 0 {
		st.Left, st.Assumed = plan.Left(now, r.bucket), xs.assumed.owed(now, i, r)
		if x := xs.find(i, r); x != nil {
			st.Lent, st.LentFor = x.leases.export(now)
		}
	} else if needsClosing(plan, st.Key) && r.bucket != (bucket.Bucket{}) { // a replica may have closed the period of this refund
		st.Left = max(plan.Left(now, r.bucket), 0)
	}
	if r.bits&hasExtras != 0 || plan.Slides() {
		xs.exportHistory(now, i, r, st)
	}
}

// importLeases replaces earlier imported leases if exactly is set, and otherwise keeps the maximum.
func (xs *extraTable) importLeases(now bucket.Instant, i int, r *record, st *State, exactly bool) {
	if st.Lent <= 0 && (!exactly || r.bits&hasExtras == 0) || xs.plans.at(r.plan()).HasWindows() {
		return
	}
	xs.ensure(i, r).leases.importState(now, st, exactly)
	xs.refresh(now, i, r)
}

func (xs *extraTable) returnableOf(i int, r *record) *returnList {
	if x := xs.find(i, r); x != nil {
		return x.returnable
	}
	return nil
}

// makeReturnable lists res as refundable to r. least is the lowest debt since res was made, and is
// capped at the current debt.
func (xs *extraTable) makeReturnable(now bucket.Instant, i int, r *record, res *reservation, least int64) {
	if r == nil || r.plan() != res.plan {
		return
	}
	x, plan := xs.ensure(i, r), xs.plans.at(res.plan)
	owed := x.debtExcludingLeases(now, plan, r)
	if x.returnable != nil {
		x.returnable.noteOwed(owed)
	}
	x.returnable = &res.perKey.returnable
	x.returnable.add(res, plan, min(least, owed))
}

func (xs *extraTable) endReturnable(i int, res *reservation) {
	if k := res.perKey; k.returnable.remove(res) && k.returnable.isEmpty() {
		if x := xs.byShard[i][k.key]; x != nil {
			x.returnable = nil
		}
	}
}

// endReturnableFrom removes and returns all but k's n oldest refundable reservations.
func (xs *extraTable) endReturnableFrom(i int, k *keyReservations, n int) []*reservation {
	if x := xs.byShard[i][k.key]; x != nil && n == 0 {
		x.returnable = nil
	}
	return k.returnable.truncate(n)
}

// forbidReturns blocks refunds from r's existing reservations.
func (xs *extraTable) forbidReturns(i int, r *record) {
	if l := xs.returnableOf(i, r); l != nil {
		l.noteOwed(0)
	}
}
