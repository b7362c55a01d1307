package store

import (
	"slices"

	"github.com/noriahq/noria/bucket"
)

// A concurrency limit stores no bucket: its slots in use are the key's active reservations. Freeing
// them by force cancels those reservations.

// A slotHeap is a dueHeap of one key's active slots, indexed by reservation.slotAt.
type slotHeap struct{ dueHeap }

// Swap implements heap.Interface.
func (h *slotHeap) Swap(i, j int) {
	all := h.dueHeap
	all[i], all[j] = all[j], all[i]
	all[i].slotAt, all[j].slotAt = i, j
}

// Push implements heap.Interface.
func (h *slotHeap) Push(x any) {
	res := x.(*reservation)
	res.slotAt = h.Len()
	h.dueHeap = append(h.dueHeap, res)
}

func (h *slotHeap) first() *reservation { return h.dueHeap[0] }

// The methods below require the shard lock.

func (rs *reservations) freeSlots(part int, key string) {
	all := rs.byShard[rs.table.shardIndex(part)]
	if all == nil {
		return
	}
	k := all.byKey[shardKey{rs.table.numberOf(part), key}]
	for k != nil && k.slotsDue.Len() > 0 {
		res := k.slotsDue.first()
		rs.end(res.until, rs.table.shardIndex(part), res, undone, 0)
	}
}

// eachKeyWithSlots visits the held keys with slots, which have no records. b counts the slots as consumed.
func (rs *reservations) eachKeyWithSlots(now bucket.Instant, i int, offer func(key string, plan *bucket.Plan, b bucket.Bucket)) {
	sh, all := &rs.table.shards[i], rs.byShard[i]
	if all == nil {
		return
	}
	for _, k := range all.byKey {
		slots := k.slotsDue.dueHeap
		if at := slices.IndexFunc(slots, func(res *reservation) bool { return res.until > now }); at >= 0 && !sh.isFrozen(k.key.number) {
			var b bucket.Bucket
			plan := rs.plans.at(slots[at].plan)
			b.Charge(now, plan, k.slots)
			offer(k.key.key, plan, b)
		}
	}
}
