package store

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/bucket"
)

// This file replicates reservations. A change is unconfirmed, and is resent, until a replica
// acknowledges it.

// maxReservedPerChange keeps a Change within one message: from 192 entries for the longest key to about 700.
func maxReservedPerChange(key string) int {
	const besidesKey = 128 + bucket.MaxID // bytes of an encoded reservation
	return 192 * (bucket.MaxKey + besidesKey) / (len(key) + besidesKey)
}

// The methods below require the shard lock.

func (rs *reservations) queueChange(i int, res *reservation) {
	if res.ephemeral || !rs.tracker.isOn() || rs.table.shards[i].isFrozen(res.perKey.key.number) {
		return
	}
	rs.byShard[i].addUnconfirmed(res)
	if res.changed {
		return
	}
	res.changed = true
	rs.byShard[i].changed = append(rs.byShard[i].changed, res)
	rs.tracker.announce(i)
}

func (rs *reservations) requeue(part int, key, id string) {
	if all := rs.byShard[rs.table.shardIndex(part)]; all != nil {
		if res := all.byID[reservationKey{shardKey{rs.table.numberOf(part), key}, id}]; res != nil {
			rs.queueChange(rs.table.shardIndex(part), res)
		}
	}
}

// clearChanges clears a partition's queue, and reports whether it had entries.
func (rs *reservations) clearChanges(i int, number uint32) bool {
	all := rs.byShard[i]
	if all == nil {
		return false
	}
	queued := len(all.changed)
	all.changed = slices.DeleteFunc(all.changed, func(res *reservation) bool {
		res.changed = res.changed && res.perKey.key.number != number
		return !res.changed
	})
	return len(all.changed) < queued
}

// completeChanges adds changed and unacknowledged reservations to the shard's Changes, to[first:].
func (rs *reservations) completeChanges(now bucket.Instant, i, most int, to []Change, first int) []Change {
	all := rs.byShard[i]
	if all == nil {
		return to
	}
	if len(all.changed) > 0 {
		to = rs.appendChanges(now, i, most, to, first)
		if len(all.changed) > 0 {
			rs.tracker.announce(i)
		}
	}
	for c := first; c < len(to); c++ {
		rs.repeatUnconfirmed(now, i, &to[c])
	}
	return to
}

// appendChanges moves queued reservations, up to the count most, into their keys' Changes in
// to[first:], appending Changes as needed.
func (rs *reservations) appendChanges(now bucket.Instant, i, most int, to []Change, first int) []Change {
	all := rs.byShard[i]
	at := make(map[*keyReservations]int)
	for c := first; c < len(to); c++ {
		if k := all.byKey[shardKey{rs.table.numberOf(to[c].Partition), to[c].Key}]; k != nil {
			at[k] = c
		}
	}
	seen, kept := 0, 0
	for ; seen < len(all.changed) && seen-kept < most; seen++ {
		res := all.changed[seen]
		res.changed = false
		if !res.isUnconfirmed() {
			continue
		}
		if rs.tracker.isDeferred(i, res.perKey.key) {
			res.changed, all.changed[kept] = true, res
			kept++
			continue
		}
		c, ok := at[res.perKey]
		if !ok || len(to[c].Reserved) >= maxReservedPerChange(to[c].Key) {
			c, to = len(to), append(to, rs.changeOf(now, i, res))
			at[res.perKey] = c
		}
		to[c].Reserved, to[c].Version = append(to[c].Reserved, rs.export(now, i, res)), all.version
	}
	all.changed = slices.Delete(all.changed, kept, seen)
	return to
}

// changeOf returns res's bucket as a Change without reservations.
func (rs *reservations) changeOf(now bucket.Instant, i int, res *reservation) Change {
	part := i<<rs.table.width | int(res.perKey.key.number)
	c := Change{Partition: part, Key: res.perKey.key.key, Limit: rs.plans.at(res.plan).Limit()}
	if r := rs.table.find(part, c.Key); r != nil {
		c.State = rs.extras.exportState(now, i, r, rs.extras.owed(now, i, r))
	}
	return c
}

// copyInto adds to c the reservations with the given IDs, because the replica that acknowledged them
// may be gone. It then adds unacknowledged ones, up to a total of most. It sets c.State if missing.
func (rs *reservations) copyInto(now bucket.Instant, key string, ids []string, most int, c *Change) {
	i, at := rs.table.shardIndex(c.Partition), shardKey{rs.table.numberOf(c.Partition), key}
	all := rs.byShard[i]
	if all == nil || all.byKey[at] == nil {
		return
	}
	var some []*reservation
	isNamed := make(map[string]bool, len(ids))
	for _, id := range ids {
		if res := all.byID[reservationKey{at, id}]; res != nil && !res.hasLapsed && !isNamed[id] {
			some, isNamed[id] = append(some, res), true
		}
	}
	some = append(some, all.byKey[at].unconfirmed.first(most-len(c.Reserved)-len(some), isNamed)...)
	if len(some) == 0 {
		return
	}
	if c.Key == "" {
		c.State = rs.changeOf(now, i, some[0]).State
	}
	c.Reserved, c.Version = rs.appendInOrder(now, i, c.Reserved, some), all.version
}

// appendInOrder exports the oldest change first, because replicas list reservations in arrival order.
func (rs *reservations) appendInOrder(now bucket.Instant, i int, to []Reserved, some []*reservation) []Reserved {
	slices.SortFunc(some, func(a, b *reservation) int { return cmp.Compare(a.version, b.version) })
	to = slices.Grow(to, len(some))
	for _, res := range some {
		to = append(to, rs.export(now, i, res))
	}
	return to
}

// repeatUnconfirmed adds unacknowledged reservations to c, preferring ended ones, then the newest.
// c.Debt reflects them, but their first message may be late or lost. After a failover, a replica
// without them could not settle new ones, and would refund ended ones twice.
func (rs *reservations) repeatUnconfirmed(now bucket.Instant, i int, c *Change) {
	all := rs.byShard[i]
	k := all.byKey[shardKey{rs.table.numberOf(c.Partition), c.Key}]
	if k == nil {
		return
	}
	isListed := make(map[string]bool, len(c.Reserved))
	for r := range c.Reserved {
		isListed[c.Reserved[r].ID] = true
	}
	isSlot := func(res *reservation) bool { return rs.plans.at(res.plan).HasSlots() }
	if some := slices.DeleteFunc(k.unconfirmed.first(maxReservedPerChange(c.Key)-len(c.Reserved), isListed), isSlot); len(some) > 0 {
		c.Reserved, c.Version = append(rs.appendInOrder(now, i, nil, some), c.Reserved...), all.version
	}
	c.Replaces = c.Replaces || slices.ContainsFunc(c.Reserved, mayHaveRefunded)
}

// mayHaveRefunded reports whether r or an earlier use of its ID may have refunded tokens. A replica
// must then adopt the lower debt, because it would ignore a retried refund.
func mayHaveRefunded(r Reserved) bool {
	return r.Limit.Window != bucket.Concurrency && (r.Settled && r.Charged < r.Cost || r.Canceled || r.Round > 1 && r.kind() != kindHold)
}

func (all *shardReservations) addUnconfirmed(res *reservation) {
	all.version++
	res.version = all.version
	res.perKey.unconfirmed.add(res)
}

// confirm records a replica's acknowledgment of r at version.
func (rs *reservations) confirm(part int, r *Reserved, version uint64) {
	all := rs.byShard[rs.table.shardIndex(part)]
	if all == nil {
		return
	}
	if res := all.byID[reservationKey{shardKey{rs.table.numberOf(part), r.Key}, r.ID}]; res != nil && res.version <= version {
		res.unconfirmed.unlink()
	}
}
