package bucket

import (
	"slices"

	"github.com/noriahq/noria/bucket/limit"
)

// The caller of each method below has locked the shard.

// nextFreeSlot returns when the first slot of k, in shard i, expires.
func (rs *reservations) nextFreeSlot(i int, k *keyReservations) Instant {
	next := k.last
	for _, res := range rs.byShard[i].due {
		if res.siblings == k && res.state == living && res.until < next && rs.plans.at(res.plan).HasSlots() {
			next = res.until
		}
	}
	return next
}

// freeSlots undoes all reservations of key in partition part under Concurrency limits.
func (rs *reservations) freeSlots(part int, key string) {
	all := rs.byShard[rs.table.shardIndex(part)]
	if all == nil {
		return
	}
	k := all.byKey[shardKey{rs.table.numberOf(part), key}]
	if k == nil || k.slots == 0 {
		return
	}
	for _, res := range slices.Clone(all.due) { // a clone, because reservations.end changes the heap
		if res.siblings == k && res.state == living && rs.plans.at(res.plan).HasSlots() {
			rs.end(res.until, rs.table.shardIndex(part), res, undone, 0)
		}
	}
}

// eachKeyWithSlots calls the function offer for the held keys of shard i with slots, which have no records. The bucket owes the slots.
func (rs *reservations) eachKeyWithSlots(now Instant, i int, offer func(key string, plan *limit.Plan, b limit.Bucket)) {
	sh, all := &rs.table.shards[i], rs.byShard[i]
	if all == nil {
		return
	}
	offered := map[*keyReservations]bool{}
	for _, res := range all.due {
		k := res.siblings
		if k.slots == 0 || res.state != living || res.until <= now || offered[k] || sh.isFrozen(k.key.number) {
			continue
		}
		if plan := rs.plans.at(res.plan); plan.HasSlots() {
			var b limit.Bucket
			b.Charge(now, plan, k.slots)
			offer(k.key.key, plan, b)
			offered[k] = true
		}
	}
}
