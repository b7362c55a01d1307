package store

import (
	"cmp"
	"fmt"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/internal/steps"
)

// This file exports reservations and merges imported ones. If two have the same key and ID, the
// higher Reserved.Round, which counts the uses of that ID, wins. Within a round, a settled or
// canceled reservation wins over an open one. A reservation is returnable while it can still refund
// tokens.

// export fills in the fields that do not depend on the bucket.
func (res *reservation) export(now bucket.Instant, p *bucket.Plan) Reserved {
	return Reserved{
		Key: res.perKey.key.key, ID: res.id, Limit: p.Limit(), Cost: res.cost, Round: res.round, Left: res.expiry().Sub(now),
		Charged: res.charged, Settled: res.state == settled, Canceled: res.state == undone && !res.hasLapsed,
		SettledOn: res.settledOn.Load(), EarlierRefund: res.earlierRefund,
	}
}

// The methods below require the shard lock.

func (rs *reservations) export(now bucket.Instant, i int, res *reservation) Reserved {
	r := res.export(now, rs.plans.at(res.plan))
	if r.Limit.Window == bucket.Sliding && !res.hasEnded() {
		r.Step = uint64(res.take)
	}
	part := i<<rs.table.width | int(res.perKey.key.number)
	if !res.perKey.returnable.has(res) {
		return r
	}
	if rec := rs.table.find(part, r.Key); rec != nil {
		r.Debt = rs.extras.owed(now, i, rec)
		if res.perKey.returnable.has(res) { // its take may just have left a sliding window
			r.MaxRefund = res.perKey.returnable.maxRefund(res)
		}
		plan := rs.plans.at(res.plan)
		r.Charged = int64(plan.TokensUp(min(res.waived, plan.Units(res.cost))))
	}
	return r
}

type incomingReservation struct {
	*Reserved
	isSameQuota bool // its limit is a quota or fixed window, and this store is the replica
}

func (rs *reservations) importOne(now bucket.Instant, part int, plan planNumber, r *Reserved, from origin) error {
	i := rs.table.shardIndex(part)
	rs.ensureShard(i)
	res := &reservation{plan: plan, round: r.Round, cost: r.Cost, take: steps.TakeID(r.Step), until: now + bucket.Instant(min(r.Left, bucket.MaxReserve))}
	res.followsSettled = r.Round > 1 // stores do not exchange how earlier rounds ended
	res.earlierRefund = r.EarlierRefund
	switch {
	case r.Settled:
		res.state, res.charged = settled, r.Charged
		res.settledOn.Store(r.SettledOn)
	case r.Canceled:
		res.state = undone
	case r.Left <= 0 && rs.plans.at(plan).HasSlots():
		res.state, res.hasLapsed, res.until = undone, true, res.until+bucket.Instant(endedRetention)
	case r.Left <= 0:
		res.state, res.until = expired, res.until+bucket.Instant(SettleGrace)
	}
	incoming := incomingReservation{r, from.isHolder && hasPeriod(rs.plans.at(plan))}
	switch old := rs.find(now, part, r.Key, r.ID); {
	case old == nil || old.round < res.round:
	case res.hasLapsed: // old may have been renewed
		return nil
	case old.hasLapsed && (old.round == res.round || res.state == active): // the other store's copy lasted longer
		rs.remove(i, old)
	case old.round == res.round && old.state == expired && res.state == active: // the other store got a renewal in time
		rs.remove(i, old)
	case old.hasEnded() && res.state == active && rs.plans.at(plan).HasSlots() && from.mayHaveForgotten(now, old):
		rs.remove(i, old)
	default:
		rs.merge(now, part, incoming, old, res)
		return nil
	}
	return rs.importNew(now, part, incoming, res)
}

// replicaLag is how much longer than its holder a replica may retain an ended reservation.
const replicaLag = 10 * time.Second

// mayHaveForgotten reports whether o may have evicted or stopped retaining ended. It then counts the
// rounds of that ID from 1 again, so a new use looks like a delayed message.
func (o origin) mayHaveForgotten(now bucket.Instant, ended *reservation) bool {
	return o.isLatest || o.isHolder && ended.until.Sub(now) < replicaLag
}

// merge merges res, built from r, into old, which has the same key and ID and at least the same
// round. If Import replaced the bucket, r bounds old's refund.
func (rs *reservations) merge(now bucket.Instant, part int, r incomingReservation, old, res *reservation) {
	i := rs.table.shardIndex(part)
	switch {
	case old.hasEnded() || res.round < old.round:
		return
	case res.hasEnded():
		old.settledOn.Store(res.settledOn.Load())
		rs.end(res.until, i, old, res.state, res.charged)
		return
	case res.state == old.state:
		rs.renew(i, old, res.until)
	}
	old.take = cmp.Or(res.take, old.take)
	wasListed := old.perKey.returnable.has(old)
	if wasListed && old.perKey.returnable.maxRefund(old) > 0 {
		return
	}
	if rec := rs.table.find(part, r.Key); rec != nil && r.isSameQuota && rs.extras.owed(now, i, rec) != r.Debt {
		return // r describes another version of the bucket, such as one from before a reset or from the last period
	}
	hasMoved := old.plan != res.plan && !rs.plans.at(old.plan).HasSlots() && !rs.plans.at(res.plan).HasSlots()
	rs.extras.endReturnable(i, old)
	if hasMoved {
		rs.moveToPlan(old, res.plan)
	}
	if wasListed || hasMoved || res.take != 0 { // a key that returns to its former quota can get refunds again
		rs.importReturnable(now, part, r, old)
	}
}

func (rs *reservations) importNew(now bucket.Instant, part int, r incomingReservation, res *reservation) error {
	i := rs.table.shardIndex(part)
	if !res.hasEnded() && !rs.counts.makeExtraRoom(r.Key, res.state) {
		if res.state == expired {
			return nil // its tokens stay spent
		}
		return fmt.Errorf("%w: no room for a reservation from another node, MaxReservations is %d", bucket.ErrFull, rs.counts.maxActive)
	}
	rs.plans.retain(res.plan)
	rs.put(i, reservationKey{shardKey{rs.table.numberOf(part), r.Key}, r.ID}, res)
	if !res.hasEnded() && !rs.plans.at(res.plan).HasSlots() {
		rs.importReturnable(now, part, r, res)
	}
	rs.queueChange(i, res)
	return nil
}

// importReturnable records how much of res is refundable. If the local debt exceeds r.Debt, it does
// not include this reservation, so nothing is refundable. The exception is the replica of a quota,
// whose debt may come from a later message.
func (rs *reservations) importReturnable(now bucket.Instant, part int, r incomingReservation, res *reservation) {
	if r.MaxRefund <= 0 && (res.state == expired || rs.plans.at(res.plan).HasWindows()) {
		return // appending it would cap the refunds of all listed reservations at 0
	}
	i, rec := rs.table.shardIndex(part), rs.table.find(part, r.Key)
	if rs.extras.steps.slides(rec) {
		rs.extras.refresh(now, i, rec)
		if log := rs.extras.steps.load(i, rec); log.Has(res.take) {
			rs.moveToPlan(res, rec.plan())
			rs.extras.makeReturnable(now, i, rec, res, bucket.MaxDebt)
		}
		return
	}
	if rec != nil && (rs.extras.owed(now, i, rec) <= r.Debt || r.MaxRefund > 0 && r.isSameQuota) {
		res.waived = rs.plans.at(res.plan).Units(r.Charged)
		rs.extras.makeReturnable(now, i, rec, res, max(r.MaxRefund, 0))
	}
}
