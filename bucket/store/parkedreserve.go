package store

import "github.com/noriahq/noria/bucket"

// When a key switches to a limit with another period, such as from daily to monthly, its debt is
// parked: kept in a separate record, p, so that switching limits cannot erase spend. The key, p's
// owner, resumes that debt if it switches back before the period ends (parked.go). This file keeps
// reservations correct across both switches.

// A parked debt includes the reservations active at that time. Each is copied, with its ID, to the
// parked key. The copy is renewed, settled and canceled with the original, so the parked debt
// reflects the final cost.
//
// A reservation is returnable while it can still refund tokens. The variable least is its maximum
// refund: the bucket's lowest debt since the reservation was made.
//
// The methods below require the shard lock.

// copyToParked copies owner's reservations to p. If one does not fit, its tokens stay spent in both
// buckets. It then stops being refundable, or reservedSinceParking would count it again.
func (rs *reservations) copyToParked(now bucket.Instant, part int, owner string, p *record) {
	i, k := rs.table.shardIndex(part), rs.ofKey(now, part, owner)
	if k == nil {
		return
	}
	seen := 0
	var excess []*reservation // expired ones, which have a bound of their own
	for res, least := range k.returnable.all {
		seen++
		if !rs.counts.makeExtraRoom(p.key(), res.state) {
			if res.state == expired {
				excess = append(excess, res)
				continue
			}
			rs.extras.endReturnableFrom(i, k, seen-1)
			break
		}
		copied := &reservation{
			plan: p.plan(), round: 1, cost: res.cost, state: res.state, until: res.until, ephemeral: res.ephemeral, notSync: res.notSync,
		}
		rs.plans.retain(copied.plan)
		rs.put(i, reservationKey{rs.table.shardKey(p), res.id}, copied)
		rs.extras.makeReturnable(now, i, p, copied, least)
		rs.queueChange(i, copied)
	}
	for _, res := range excess {
		rs.remove(i, res)
	}
}

func (rs *reservations) findUnsettled(now bucket.Instant, part int, key, id string) *reservation {
	if res := rs.find(now, part, key, id); res != nil && !res.hasEnded() {
		return res
	}
	return nil
}

func (rs *reservations) copiesOf(now bucket.Instant, part int, key, id string) (copies []*reservation) {
	for _, p := range rs.table.attachedTo(part, rs.table.tagFor(part, key), key, func(*record) bool { return true }) {
		if copied := rs.findUnsettled(now, part, p.key(), id); copied != nil {
			copies = append(copies, copied)
		}
	}
	return copies
}

// endCopies cancels p's reservations, which is the state undone. Its debt stays.
func (rs *reservations) endCopies(i int, p *record) {
	if rs.extras.returnableOf(i, p) != nil {
		for _, copied := range rs.extras.endReturnableFrom(i, rs.byShard[i].byKey[rs.table.shardKey(p)], 0) {
			rs.end(copied.until, i, copied, undone, 0)
		}
	}
}

// reservedSinceParking returns key's returnable reservations that have no copy under p.
func (rs *reservations) reservedSinceParking(now bucket.Instant, part int, key string, p *record) (later []*reservation) {
	k := rs.ofKey(now, part, key)
	if k == nil {
		return nil
	}
	for res := range k.returnable.all {
		if rs.findUnsettled(now, part, p.key(), res.id) == nil {
			later = append(later, res)
		}
	}
	return later
}

// resumedTokens returns what key's active reservations can refund once it resumes p.
func (rs *reservations) resumedTokens(now bucket.Instant, part int, key string, p *record) int64 {
	tokens := rs.ofKey(now, part, p.key()).returnableTokens(rs.plans)
	for _, res := range rs.reservedSinceParking(now, part, key, p) {
		if res.state == active {
			tokens = min(tokens+res.cost, bucket.MaxQuota)
		}
	}
	return tokens
}

// resume makes r's reservations as refundable as if the key had never left p's period, and had
// taken nothing else.
func (rs *reservations) resume(now bucket.Instant, part int, r, p *record) {
	i, k := rs.table.shardIndex(part), rs.ofKey(now, part, r.key())
	if k == nil {
		return
	}
	later := rs.reservedSinceParking(now, part, r.key(), p)
	rs.extras.endReturnableFrom(i, k, 0)
	resume := func(res *reservation, least int64) {
		rs.moveToPlan(res, r.plan())
		// Only a rate sets aside (waives) debt beyond a lowered burst, and p is a quota or window.
		res.waived = 0
		rs.extras.makeReturnable(now, i, r, res, least)
		rs.queueChange(i, res)
	}
	if copies := rs.ofKey(now, part, p.key()); copies != nil {
		for copied, least := range copies.returnable.all {
			if res := rs.findUnsettled(now, part, r.key(), copied.id); res != nil && !rs.plans.at(res.plan).HasSlots() {
				resume(res, least)
			}
		}
	}
	debt := rs.extras.owed(now, i, p)
	for _, res := range later {
		debt = bucket.AddDebts(debt, res.cost)
		resume(res, debt)
	}
}
