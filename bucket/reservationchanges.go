package bucket

import (
	"cmp"
	"slices"
)

// copyMost returns how many reservations and holds a Change has: from 192 for the longest key to about 700, so that they fit into
// one message.
func copyMost(key string) int {
	const besidesKey = 128 + MaxID // bytes of an encoded reservation
	return 192 * (MaxKey + besidesKey) / (len(key) + besidesKey)
}

// The caller of each method below has locked the shard.

// queueChange records that res has changed, for Changes and for Change.
func (rs *reservations) queueChange(i int, res *reservation) {
	if res.silent || !rs.tracker.isOn() || rs.table.shards[i].isFrozen(res.siblings.key.number) {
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

// requeue calls queueChange for the reservation of key in partition part with that ID, if there is one.
func (rs *reservations) requeue(part int, key, id string) {
	if all := rs.byShard[rs.table.shardIndex(part)]; all != nil {
		if res := all.byID[reservationKey{shardKey{rs.table.numberOf(part), key}, id}]; res != nil {
			rs.queueChange(rs.table.shardIndex(part), res)
		}
	}
}

// clearChanges clears the queue of the partition with that number in shard i, and reports whether it had entries.
func (rs *reservations) clearChanges(i int, number uint32) bool {
	all := rs.byShard[i]
	if all == nil {
		return false
	}
	queued := len(all.changed)
	all.changed = slices.DeleteFunc(all.changed, func(res *reservation) bool {
		res.changed = res.changed && res.siblings.key.number != number
		return !res.changed
	})
	return len(all.changed) < queued
}

// completeChanges adds changed and unconfirmed reservations to the Changes of shard i. Its arguments are those of appendChanges.
func (rs *reservations) completeChanges(now Instant, i, most int, to []Change, first int) []Change {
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

// appendChanges removes changed reservations from the queue of shard i, and adds them to the Changes of
// their keys. The argument most limits their number. The shard's Changes are to[first:]. If a key has no Change there,
// one is appended.
func (rs *reservations) appendChanges(now Instant, i, most int, to []Change, first int) []Change {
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
		if rs.tracker.isDeferred(i, res.siblings.key) {
			res.changed, all.changed[kept] = true, res
			kept++
			continue
		}
		c, ok := at[res.siblings]
		if !ok || len(to[c].Reserved) >= copyMost(to[c].Key) {
			c, to = len(to), append(to, rs.changeOf(now, i, res))
			at[res.siblings] = c
		}
		to[c].Reserved, to[c].Version = append(to[c].Reserved, rs.export(now, i, res)), all.version
	}
	all.changed = slices.Delete(all.changed, kept, seen)
	return to
}

// changeOf returns the bucket of res's key, in shard i, as a Change without reservations.
func (rs *reservations) changeOf(now Instant, i int, res *reservation) Change {
	part := i<<rs.table.width | int(res.siblings.key.number)
	c := Change{Partition: part, State: State{Key: res.siblings.key.key, Limit: rs.plans.at(res.plan).Limit()}}
	if r := rs.table.find(part, c.Key); r != nil {
		c.State = rs.extras.exportState(now, i, r, rs.extras.owed(now, i, r))
	}
	return c
}

// copyInto adds the reservations with the given IDs to c, a Change of key, because a replica that has confirmed them may be gone.
// It also adds unconfirmed ones, until c.Reserved has most entries. It sets the State if c has none.
func (rs *reservations) copyInto(now Instant, key string, ids []string, most int, c *Change) {
	i, at := rs.table.shardIndex(c.Partition), shardKey{rs.table.numberOf(c.Partition), key}
	all := rs.byShard[i]
	if all == nil || all.byKey[at] == nil {
		return
	}
	var some []*reservation
	isNamed := make(map[string]bool, len(ids))
	for _, id := range ids {
		if res := all.byID[reservationKey{at, id}]; res != nil && !isNamed[id] {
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

// appendInOrder exports some, the oldest change first, because a replica lists reservations in the order in which it learns of them.
func (rs *reservations) appendInOrder(now Instant, i int, to []Reserved, some []*reservation) []Reserved {
	slices.SortFunc(some, func(a, b *reservation) int { return cmp.Compare(a.version, b.version) })
	to = slices.Grow(to, len(some))
	for _, res := range some {
		to = append(to, rs.export(now, i, res))
	}
	return to
}

// repeatUnconfirmed adds the unconfirmed reservations of its key to c, a Change of shard i. If they do not all fit, it prefers
// those that have ended, and then the newest ones.
//
// The debt in c includes their tokens and refunds, and the message that first had them may be late or lost. As the next holder, a
// replica with this debt alone could not settle the new ones, and would refund the ended ones again on a retry.
func (rs *reservations) repeatUnconfirmed(now Instant, i int, c *Change) {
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
	if some := slices.DeleteFunc(k.unconfirmed.first(copyMost(c.Key)-len(c.Reserved), isListed), isSlot); len(some) > 0 {
		c.Reserved, c.Version = append(rs.appendInOrder(now, i, nil, some), c.Reserved...), all.version
	}
	c.Replaces = c.Replaces || slices.ContainsFunc(c.Reserved, mayHaveRefunded)
}

// mayHaveRefunded reports whether r, or an earlier round of it, may have returned tokens. A replica that learns of r has to take
// the lower debt too, because it would ignore a retry of that refund.
func mayHaveRefunded(r Reserved) bool {
	return r.Limit.Window != Concurrency && (r.Settled && r.Charged < r.Cost || r.Undone || r.Round > 1 && !r.isHold())
}

// addUnconfirmed records that no replica has the present state of res.
func (all *shardReservations) addUnconfirmed(res *reservation) {
	all.version++
	res.version = all.version
	res.siblings.unconfirmed.add(res)
}

// confirm records that a replica of partition part has received r, in a Change with the given Version.
func (rs *reservations) confirm(part int, r *Reserved, version uint64) {
	all := rs.byShard[rs.table.shardIndex(part)]
	if all == nil {
		return
	}
	if res := all.byID[reservationKey{shardKey{rs.table.numberOf(part), r.Key}, r.ID}]; res != nil && res.version <= version {
		res.unconfirmed.unlink()
	}
}
