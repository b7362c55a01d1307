package store

import (
	"fmt"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/internal/steps"
)

// A key's history is its state besides the debt: the steps (timestamped takes) of a sliding window,
// and its Penalty (current and recent bans).

// HasHistory reports whether st has steps or a penalty. Such a State matters even without a debt.
func (st *State) HasHistory() bool { return st.Steps != "" || st.Penalty != Penalty{} }

// AgeHistory advances st's steps and penalty by d. With steps, it also updates Debt and Left.
func (st *State) AgeHistory(d time.Duration) {
	now := bucket.Instant(min(max(d, 0), bucket.Never/4))
	p := st.Penalty.at(0)
	st.Penalty = p.export(now)
	if log, err := steps.Decode(st.Steps, 0, 0); err == nil && !log.IsEmpty() { // an import reports the error
		log.Slide(now-bucket.Instant(st.Limit.Per), bucket.Instant(bucket.Never))
		st.setSteps(now, &log)
	}
}

func (st *State) checkSteps() error {
	if st.Steps == "" {
		return nil
	}
	if _, err := steps.Decode(st.Steps, 0, 0); err != nil || st.Limit.Window != bucket.Sliding {
		return fmt.Errorf("%w: %w under %q", bucket.ErrLimit, steps.ErrCorrupt, st.Limit)
	}
	return nil
}

// The methods below require the shard lock and a refreshed record.

func (xs *extraTable) hasHistory(i int, r *record) bool {
	return xs.penaltyOf(i, r) != nil || xs.steps.has(i, r)
}

func (xs *extraTable) exportHistory(now bucket.Instant, i int, r *record, st *State) {
	st.Penalty = xs.penaltyOf(i, r).export(now)
	if log := xs.steps.load(i, r); !log.IsEmpty() {
		st.setSteps(now, &log)
	}
}

// importSteps stores the merge of log and st's steps in r, padded to atLeast tokens.
func (xs *extraTable) importSteps(now bucket.Instant, i int, r *record, log *steps.Log, st *State, atLeast int64) {
	plan := xs.plans.at(r.plan())
	incoming, _ := steps.Decode(st.Steps, now, 0) // checkSteps has passed
	if incoming.IsEmpty() {
		atLeast = max(atLeast, min(st.Debt, bucket.MaxDebt))
	}
	log.Merge(&incoming)
	if tokens := atLeast - log.Tokens(); tokens > 0 {
		log.Add(now, plan.Resolution(), tokens)
	}
	xs.steps.save(now, i, r, log)
}

func (xs *extraTable) replaceHistory(now bucket.Instant, i int, r *record, st *State) {
	if r.bits&hasExtras != 0 || st.Penalty != (Penalty{}) {
		xs.setPenalty(now, i, r, st.Penalty.at(now))
	}
	if st.Limit.Window == bucket.Sliding {
		xs.importSteps(now, i, r, new(steps.Log), st, 0)
	}
}

func (s *Store) mergeSliding(now bucket.Instant, part int, r *record, number planNumber, st *State, isCopy bool) {
	i, converted := s.table.shardIndex(part), int64(0)
	log := s.extras.steps.load(i, r)
	b, _ := s.extras.bucketUnder(now, i, r, number)
	if !s.extras.steps.slides(r) { // the other store has converted the same debt, so the larger one counts
		converted = b.Debt()
	}
	s.writeBucket(now, part, r, number, b, bucket.Waiver{}, false)
	if isCopy {
		incoming, _ := steps.Decode(st.Steps, now, 0) // checkSteps has passed
		s.refunds.recordStepMerge(part, r, &log, &incoming)
	}
	s.extras.importSteps(now, i, r, &log, st, converted)
	s.tracker.markChanged(part, r, 0)
}

// probe decides on cost without taking it. b is r's bucket under p, and r may be nil.
func (xs *extraTable) probe(now bucket.Instant, i int, r *record, p *bucket.Plan, b bucket.Bucket, cost int64) bucket.Decision {
	d, scratch := b.Take(now, p, 0), b
	if xs.isBanned(i, r) {
		cost = max(cost, 1) // RetryAfter must also cover the limit
	}
	if cost > d.Remaining {
		d = scratch.Take(now, p, min(cost, p.Limit().Burst))
	}
	if p.Slides() {
		xs.steps.setTimes(now, i, r, p, b.Owed(now, p)+max(cost, 1)-p.Limit().Burst, &d)
	}
	xs.penaltyOf(i, r).deny(now, &d)
	return d
}

// level returns the decision for a cost of 0, ignoring bans.
func (xs *extraTable) level(now bucket.Instant, i int, r *record) bucket.Decision {
	plan := xs.plans.at(r.plan())
	d := r.bucket.Take(now, plan, 0)
	if plan.Slides() {
		xs.steps.setTimes(now, i, r, plan, 0, &d)
	}
	return d
}

// spentUnits returns the debt that neither active reservations nor borrowers can refund.
func (xs *extraTable) spentUnits(now bucket.Instant, i int, r *record) int64 {
	plan, open := xs.plans.at(r.plan()), int64(0)
	if x := xs.find(i, r); x != nil {
		open = x.leases.lent
		if x.returnable != nil {
			open += x.returnable.activeTokens(xs.plans)
		}
	}
	return max(r.bucket.Owed(now, plan)-plan.Units(open), 0)
}

// clearSpend refunds all units outside unsettled reservations, and returns their number.
func (xs *extraTable) clearSpend(now bucket.Instant, i int, r *record) int64 {
	plan, spent := xs.plans.at(r.plan()), xs.spentUnits(now, i, r)
	if spent == 0 {
		return 0
	}
	open := map[steps.TakeID]int64{}
	if l := xs.returnableOf(i, r); l != nil {
		// least is res's maximum refund.
		for res, least := range l.all {
			open[res.take] = bucket.AddDebts(open[res.take], res.cost)
			if res.state == expired { // it can still be settled
				spent = max(spent-min(least, plan.Units(res.cost)), 0)
			}
		}
	}
	if plan.Slides() {
		return xs.steps.lower(now, i, r, func(log *steps.Log) { log.Clear(open) })
	}
	return r.bucket.Credit(now, plan, spent)
}

// applyOutcome bans or clears a key after a settlement.
func (s *Store) applyOutcome(now bucket.Instant, part int, st *bucket.Settlement, silent bool) {
	i, r := s.table.shardIndex(part), s.table.find(part, st.Key)
	if r == nil {
		return
	}
	s.extras.refresh(now, i, r)
	if st.Outcome == bucket.Counted {
		if s.extras.banIfSpent(now, i, r, 1) && !silent {
			s.tracker.markChanged(part, r, 0)
		}
		return
	}
	s.refunds.recordLowered(i, r, s.extras.clearSpend(now, i, r))
	if !s.extras.isBanned(i, r) {
		s.extras.setPenalty(now, i, r, penalty{})
	}
	s.extras.refresh(now, i, r)
	if !silent {
		s.tracker.markChanged(part, r, lowered)
	}
}
