package store

import (
	"cmp"
	"maps"
	"slices"

	"github.com/noriahq/noria/bucket"
)

// A merge keeps the larger debt, and a reservation that either copy has settled stays settled. If
// the larger debt comes from the copy in which the reservation is still open, its refund would be
// lost for good. So before the merge, each copy applies the refunds of the settlements that only
// the other has, including those of an ID's earlier rounds. Sliding windows are exempt, because their
// logs record refunds.
//
// Cancellations are not exchanged: one frees the ID, so the other copy's reservation may belong to a
// retry that was admitted. Its charge stays refundable instead, for the failed attempt that repeats
// its rollback at each new holder.
//
// Each diverged copy is a branch, and a key's spend on it is its share (see branch.go). A quota's
// refund lowers the share of the branch on which it was made. It must lower the same share in the
// other copy, or the sum would count the refund twice. If that branch is unknown, the refund is
// attributed to a later one. The merge may then overcount spend, but never undercounts it.

// A missingRefund is a refund that an incoming copy lacks.
type missingRefund struct {
	tokens int64
	branch uint64 // the branch that it was made on; 0 for the incoming copy's current one
}

// A refundExchange reconciles the settlements of a partition and an incoming copy, before they
// merge.
type refundExchange struct {
	store *Store
	now   bucket.Instant
	part  int

	// ours and theirs are the current branches of the partition and of the incoming copy. Both are
	// 0 if the merge only takes the larger debt.
	ours, theirs uint64
	theirLast    uint64        // the incoming copy has been on no later branch
	isSum        bool          // the two were on different branches before the merge
	ended        endedBranches // of both copies

	canceled    []Reserved // open in one copy, and canceled in the other
	addedShares []*State   // records that the incoming copy needs for its missing refunds
}

// run applies the incoming copy's refunds to the partition, and returns that copy with the
// partition's refunds applied. It does not modify its arguments.
func (x *refundExchange) run(states []State, reserved []Reserved) ([]State, []Reserved) {
	missing := map[string]map[string]missingRefund{} // by key and reservation ID
	for i := range reserved {
		r := &reserved[i]
		if m := x.compare(r); m.tokens > 0 {
			if missing[r.Key] == nil {
				missing[r.Key] = map[string]missingRefund{}
			}
			missing[r.Key][r.ID] = m
		}
	}
	if len(missing) == 0 {
		return states, reserved
	}
	states, reserved = slices.Clone(states), slices.Clone(reserved)
	byKey, open := map[string]*State{}, map[string][]*Reserved{}
	for i := range states {
		byKey[states[i].Key] = &states[i]
	}
	for i := range reserved {
		r := &reserved[i]
		if st := byKey[r.Key]; st != nil && r.Limit == st.Limit && r.Debt == st.Debt { // otherwise st may not include r
			open[r.Key] = append(open[r.Key], r)
		}
	}
	for key := range open {
		refunds := map[string]missingRefund{}
		maps.Copy(refunds, missing[ownerOf(key)]) // a settlement also refunds its key's former limits and periods
		maps.Copy(refunds, missing[key])
		if len(refunds) > 0 {
			x.refundIncoming(byKey[key], byKey, open[key], refunds)
		}
	}
	for _, st := range x.addedShares {
		states = append(states, *st)
	}
	return states, reserved
}

// compare reconciles the incoming reservation r with the local one. If the local copy lacks a
// refund, it applies it. If r's copy does, it returns it.
func (x *refundExchange) compare(r *Reserved) (m missingRefund) {
	s := x.store
	if r.Limit.Window == bucket.Sliding || r.check() != nil {
		return m
	}
	sh := s.table.shardOf(x.part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.closer.closeDue(x.now, x.part)
	now := max(x.now, s.minTime[s.table.shardIndex(x.part)])
	res := s.reservations.find(now, x.part, r.Key, r.ID)
	if res == nil {
		return m
	}
	switch own := res.export(now, s.plans.at(res.plan)); {
	case r.isSupersededBy(&own) && own.Canceled:
		x.canceled = append(x.canceled, *r)
	case own.isSupersededBy(r) && r.Canceled:
		x.canceled = append(x.canceled, own)
	case r.isSupersededBy(&own):
		m.tokens = r.Cost - r.costGiven(&own)
		if branch := cmp.Or(x.ended.resolve(own.SettledOn), x.ours); x.theirs != 0 && branch != x.theirs {
			m.branch = branch
		}
	case own.isSupersededBy(r):
		all := []*reservation{res}
		if own.Round == r.Round { // otherwise the copies have settlements of their own
			all = append(s.reservations.copiesOf(now, x.part, r.Key, r.ID), res)
		}
		for _, each := range all {
			x.refundLocal(now, each, r, own.costGiven(r))
		}
	}
	return m
}

// isSupersededBy reports whether r is open, although the copy that has other has ended it.
func (r *Reserved) isSupersededBy(other *Reserved) bool {
	return !r.Settled && !r.Canceled && (other.Round > r.Round || other.Round == r.Round && (other.Settled || other.Canceled))
}

// costGiven returns the tokens that r's copy should owe for r, which other supersedes. The cost of a
// later round counts too, because r may be the same call, admitted by a copy that missed the first try.
func (r *Reserved) costGiven(other *Reserved) int64 {
	cost := other.Cost
	if other.Settled {
		cost = other.Charged
	}
	if other.Round > r.Round {
		cost += max(r.Cost-other.EarlierRefund, 0)
	}
	return cost
}

// refundLocal settles res at cost, if that refunds tokens. r is the incoming reservation that
// supersedes it. It requires the shard lock.
func (x *refundExchange) refundLocal(now bucket.Instant, res *reservation, r *Reserved, cost int64) {
	if !res.perKey.returnable.has(res) || res.cost <= cost {
		return
	}
	s, st := x.store, &State{Key: res.perKey.key.key, Limit: x.store.plans.at(res.plan).Limit()}
	units := s.refundUnused(now, x.part, res, &bucket.Settlement{Key: st.Key, ID: r.ID, Cost: cost})
	if branch := cmp.Or(r.SettledOn, x.theirs); x.theirs != 0 && branch != x.ours {
		res.settledOn.Store(branch)
		if units > 0 && hasAccount(st) {
			key := shareKey(accountOf(st), shareID{branch: branch, isNegative: true})
			if s.table.find(x.part, key) != nil || s.capacity.makeRoomFor(key) { // a share always fits
				s.addDebt(now, x.part, key, res.plan, units)
			}
		}
	}
	s.reservations.end(now+bucket.Instant(min(r.Left, bucket.MaxReserve)), s.table.shardIndex(x.part), res, settled, cost)
}

// refundIncoming applies refunds to st, a bucket of the incoming copy, as Store.refundUnused would.
// open has st's refundable reservations and holds, and byKey all states of that copy.
func (x *refundExchange) refundIncoming(st *State, byKey map[string]*State, open []*Reserved, refunds map[string]missingRefund) {
	number, err := x.store.plans.acquire(st.Limit)
	if err != nil {
		return // the import reports it
	}
	defer x.store.plans.release(number)
	plan := x.store.plans.at(number)
	slices.SortStableFunc(open, func(a, b *Reserved) int { return cmp.Compare(a.MaxRefund, b.MaxRefund) }) // oldest first
	var refunded int64
	for _, r := range open {
		m, most := refunds[r.ID], max(r.MaxRefund-refunded, 0)
		delete(refunds, r.ID)
		units := min(plan.Units(m.tokens), most)
		if m.branch != 0 && hasAccount(st) {
			units = x.lowerShare(st, byKey, m.branch, units)
		}
		counted := min(countedPart(units, most, plan.Units(r.Charged), st.Waived), st.Debt)
		st.Debt -= counted
		st.Waived -= min(units-counted, st.Waived)
		r.MaxRefund = most - units
		refunded += units
	}
	least := int64(bucket.MaxDebt)
	for _, r := range slices.Backward(open) { // a refund also lowers the lowest debt since earlier takes
		least = min(least, r.MaxRefund)
		r.MaxRefund, r.Debt = least, st.Debt
	}
}

// lowerShare subtracts units from st's share of branch, and returns how many. If its copy cannot have
// been on that branch, it subtracts none: the merge keeps the other copy's share with its refund.
func (x *refundExchange) lowerShare(st *State, byKey map[string]*State, branch uint64, units int64) int64 {
	if branch > x.theirLast || units == 0 {
		return 0
	}
	key := shareKey(accountOf(st), shareID{branch: branch, isNegative: true})
	if byKey[key] == nil {
		byKey[key] = &State{Key: key, Limit: st.Limit, Left: st.Left}
		x.addedShares = append(x.addedShares, byKey[key])
	}
	byKey[key].Debt += units
	return units
}

// importReserved imports the reservations that run has returned, after their buckets.
func (x *refundExchange) importReserved(reserved []Reserved) error {
	if !x.isSum {
		defer x.detachCanceled() // only a merge by the larger debt shows how much of a rollback is missing
		return x.store.ImportReserved(x.now, x.part, reserved)
	}
	reserved = slices.Clone(reserved)
	for i := range reserved {
		if r := &reserved[i]; r.Settled && x.theirs != x.ours {
			r.SettledOn = cmp.Or(r.SettledOn, x.theirs)
		}
	}
	return x.store.ImportReserved(x.now, x.part, reserved)
}

// detachCanceled keeps the charges of x.canceled refundable without their reservations. As for any
// charge that one copy has, the refund stops at the other copy's debt: see merging.go.
func (x *refundExchange) detachCanceled() {
	sh := x.store.table.shardOf(x.part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for i := range x.canceled {
		r := &x.canceled[i]
		if c := x.store.refunds.findNamed(x.part, r.Key, chargeName(r.ID)); c != nil && c.round == r.Round {
			c.isDetached = true
		}
	}
}

// markSettledOn attributes the partition's settlements to branch, unless they already have one.
func (rs *reservations) markSettledOn(part int, branch uint64) {
	sh := rs.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, e := range rs.ofPartition(part).entries {
		if e.res != nil && e.res.state == settled {
			e.res.settledOn.CompareAndSwap(0, branch)
		}
	}
}
