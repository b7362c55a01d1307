package bucket

import (
	"strings"
	"sync/atomic"

	"github.com/noriahq/noria/bucket/limit"
)

// extras has the data that only few records need: leases, reservations, an exact waiver, and a penalty.
type extras struct {
	leases     leases
	returnable *returnList  // the reservations that can return tokens, or nil
	waived     limit.Waiver // of the bucket's debt
	penalty    *penalty     // or nil
}

// owedBesidesLeases returns the debt of r excluding lent units and including waived ones. The result errs on the low
// side by up to one tick's refill, because a computed debt can be that much too high (see Plan.Lag).
// A debt that has yet to move to a closing record still counts.
func (x *extras) owedBesidesLeases(now Instant, p *limit.Plan, r *record) int64 {
	if getsClosed(p, r.key()) {
		return r.bucket.Debt()
	}
	units := r.bucket.Owed(now, p) - p.Units(x.leases.lent) - p.Lag()
	return limit.AddDebts(max(units, 0), x.waived.Units)
}

// An extraTable has the extras of all records, and keeps each bucket consistent with them. So the debt of a record is read through
// it. It reads the table and the plans, and changes the records that it is given, but adds or removes none.
type extraTable struct {
	table *table
	plans *plans

	byShard []map[shardKey]*extras // of each shard's records; guarded by the shard's mu
	keys    atomic.Int64           // keys with extras
	waivers atomic.Int64           // keys with an exact waiver

	steps   stepTable
	assumed assumedTable
	bans    banCounts
}

// hasLeaseRoom reports whether a further key may get leases.
func (xs *extraTable) hasLeaseRoom() bool {
	return xs.keys.Load()-xs.waivers.Load()-xs.bans.penalties.Load() < leasedKeysMost
}

// loans does the work of Store.Loans.
func (xs *extraTable) loans(now Instant) (all Loans) {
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

// The caller of each method below has locked the shard.

// find returns the extras of r, in shard i, or nil.
func (xs *extraTable) find(i int, r *record) *extras {
	if r.bits&hasExtras == 0 {
		return nil
	}
	return xs.byShard[i][xs.table.shardKey(r)]
}

// open returns the extras of r, in shard i. It creates them if there are none.
func (xs *extraTable) open(i int, r *record) *extras {
	if x := xs.find(i, r); x != nil {
		return x
	}
	if xs.byShard[i] == nil {
		xs.byShard[i] = make(map[shardKey]*extras)
	}
	x, key := &extras{waived: xs.waiverOf(i, r)}, xs.table.shardKey(r)
	if x.waived.Units > 0 {
		xs.waivers.Add(1)
		r.tag &^= waiverMask // the exact waiver replaces the rough one
	}
	key.key = strings.Clone(key.key)
	xs.byShard[i][key] = x
	xs.keys.Add(1)
	r.bits |= hasExtras
	return x
}

// drop removes the extras of r, in shard i. All lent tokens count as spent, and reservations can return none.
func (xs *extraTable) drop(i int, r *record) {
	if r.bits&hasExtras == 0 {
		return
	}
	xs.forbidReturns(i, r)
	xs.bans.add(xs.penaltyOf(i, r), -1)
	xs.setWaiver(i, r, limit.Waiver{})
	delete(xs.byShard[i], xs.table.shardKey(r))
	xs.keys.Add(-1)
	r.bits &^= hasExtras
}

// refresh updates r, in shard i, to the time now. It must be called before tokens are taken. It ends expired leases, bans and steps,
// makes the bucket owe at least the lent tokens, pays the waiver with refill, and records the bucket's debt for its
// reservations.
func (xs *extraTable) refresh(now Instant, i int, r *record) {
	plan := xs.plans.at(r.plan())
	if plan.Slides() && xs.steps.expire(now, i, r) {
		xs.endLeftWindow(i, r)
	}
	x := xs.find(i, r)
	if x == nil {
		if r.roughWaiver() > 0 {
			xs.payWaiver(now, i, r)
		}
		return
	}
	if x.penalty != nil {
		xs.setPenalty(now, i, r, *x.penalty)
	}
	if plan.HasWindows() || plan.Slides() { // the limit has changed, and all lent tokens count as spent in the window
		x.leases = leases{}
	} else {
		if x.waived.Units > 0 && x.leases.lent == 0 { // while tokens are lent, no refill is left for the waiver
			xs.payWaiver(now, i, r)
		}
		x.leases.endOverdue(now, plan, &r.bucket)
	}
	if x.returnable != nil {
		x.returnable.noteOwed(x.owedBesidesLeases(now, plan, r))
	}
	if w := x.waived; x.leases.isEmpty() && x.returnable == nil && x.penalty == nil && (w.Units == 0 || xs.waivers.Load() > waiversMost) {
		xs.drop(i, r)
		xs.setWaiver(i, r, w)
	}
}

// owed returns the debt of r's bucket, in shard i, at now.
func (xs *extraTable) owed(now Instant, i int, r *record) int64 {
	plan := xs.plans.at(r.plan())
	if r.bits&hasExtras != 0 || r.roughWaiver() > 0 || plan.Slides() { // else refresh does nothing; the check saves Sweep a call for each key
		xs.refresh(now, i, r)
	}
	return r.bucket.Owed(now, plan)
}

// isInUse reports whether r, in shard i, is banned, another node can still spend its tokens, or a living reservation can return some.
func (xs *extraTable) isInUse(i int, r *record) bool {
	x := xs.find(i, r)
	return x != nil && (x.penalty.isBanned() || x.leases.hasBorrowers() || x.returnable != nil && x.returnable.hasLiving())
}

// bucketUnder returns the bucket of r, in shard i, converted to the plan with that number, and its waiver under that plan.
func (xs *extraTable) bucketUnder(now Instant, i int, r *record, plan planNumber) (limit.Bucket, limit.Waiver) {
	b, w := r.bucket, xs.waiverOf(i, r)
	if have := r.plan(); have != plan {
		if to := xs.plans.at(plan); to.Slides() && xs.steps.slides(r) {
			log := xs.steps.loadUnder(now, i, r, to)
			return limit.SlidingBucket(log.Tokens(), now), w
		}
		w = b.Convert(now, xs.plans.at(have), xs.plans.at(plan), w)
	}
	return b, w
}

// exportState returns the State of r, in shard i, with this debt.
func (xs *extraTable) exportState(now Instant, i int, r *record, debt int64) (st State) {
	st.Key = strings.Clone(r.key())
	xs.writeState(now, i, r, debt, &st)
	return st
}

// writeState is exportState, but writes to *st, which must have the key and nothing else. This saves a copy.
func (xs *extraTable) writeState(now Instant, i int, r *record, debt int64, st *State) {
	plan := xs.plans.at(r.plan())
	st.Limit, st.Debt, st.Waived = plan.Limit(), debt, xs.waiverOf(i, r).Units
	if debt > 0 {
		st.Left, st.Assumed = plan.Left(now, r.bucket), xs.assumed.owed(now, i, r)
		if x := xs.find(i, r); x != nil {
			st.Lent, st.LentFor = x.leases.export(now)
		}
	} else if getsClosed(plan, st.Key) && r.bucket != (limit.Bucket{}) { // a replica may have closed the period of this refund
		st.Left = max(plan.Left(now, r.bucket), 0)
	}
	if r.bits&hasExtras != 0 || plan.Slides() {
		xs.exportHistory(now, i, r, st)
	}
}

// importLoans records the loans in st. If the argument exactly is true, they replace the loans that were imported
// earlier. Otherwise the larger number counts.
func (xs *extraTable) importLoans(now Instant, i int, r *record, st *State, exactly bool) {
	if st.Lent <= 0 && (!exactly || r.bits&hasExtras == 0) || xs.plans.at(r.plan()).HasWindows() {
		return
	}
	xs.open(i, r).leases.importState(now, st, exactly)
	xs.refresh(now, i, r)
}

// returnableOf returns the reservations that can return tokens to r, in shard i, or nil.
func (xs *extraTable) returnableOf(i int, r *record) *returnList {
	if x := xs.find(i, r); x != nil {
		return x.returnable
	}
	return nil
}

// makeReturnable records that res has tokens of the bucket of r, in shard i, and can return some of them. The argument
// least is the lowest debt since res was made. If the present debt is lower, the present debt counts.
func (xs *extraTable) makeReturnable(now Instant, i int, r *record, res *reservation, least int64) {
	if r == nil || r.plan() != res.plan {
		return
	}
	x, plan := xs.open(i, r), xs.plans.at(res.plan)
	owed := x.owedBesidesLeases(now, plan, r)
	if x.returnable != nil {
		x.returnable.noteOwed(owed)
	}
	x.returnable = &res.siblings.returnable
	x.returnable.add(res, plan, min(least, owed))
}

// endReturnable records that res, in shard i, can return no more tokens.
func (xs *extraTable) endReturnable(i int, res *reservation) {
	if k := res.siblings; k.returnable.remove(res) && k.returnable.isEmpty() {
		if x := xs.byShard[i][k.key]; x != nil {
			x.returnable = nil
		}
	}
}

// endReturnableFrom is endReturnable for all reservations of k but the n oldest. It returns those that it ends.
func (xs *extraTable) endReturnableFrom(i int, k *keyReservations, n int) []*reservation {
	if x := xs.byShard[i][k.key]; x != nil && n == 0 {
		x.returnable = nil
	}
	return k.returnable.truncate(n)
}

// forbidReturns records that reservations can return no more tokens to r's bucket, in shard i.
func (xs *extraTable) forbidReturns(i int, r *record) {
	if l := xs.returnableOf(i, r); l != nil {
		l.noteOwed(0)
	}
}
