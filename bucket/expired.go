package bucket

import (
	"cmp"
	"container/heap"
	"time"
)

// When a reservation of tokens expires, its tokens count as spent, and it stops counting against MaxReservations. It keeps its
// place in keyReservations.returnable, so a late settlement follows the same rules as any other: it returns no tokens that
// refill, a reset or a new period has replaced. Each store lets its own copy expire, so expiry needs no message.

// SettleGrace is how long after its expiry a reservation can still be settled. It does not apply to the slots of a Concurrency
// limit. A Store keeps about MaxReservations expired reservations, and 8,192 for one key. Beyond that, it drops the oldest.
const SettleGrace = 10 * time.Minute

// maxExpiredOfKey bounds the expired reservations of one key, so that it does not displace those of others.
const maxExpiredOfKey = 1 << 13

// hasEnded reports whether res is settled or undone.
func (res *reservation) hasEnded() bool { return res.state == settled || res.state == undone }

// expiry returns when res expires or has expired. If res has ended, it returns when res is forgotten.
func (res *reservation) expiry() Instant {
	if res.state == expired {
		return res.until - Instant(SettleGrace)
	}
	return res.until
}

// endAllOverdue is endOverdue for all shards. It locks one at a time.
func (rs *reservations) endAllOverdue(now Instant) (over int) {
	if rs.counts.living.Load()+rs.counts.copies.Load()+rs.counts.ended.Load()+rs.counts.expired.Load() == 0 {
		return 0
	}
	rs.table.eachShard(func(i int, _ *shard) {
		if rs.byShard[i] != nil {
			over += rs.endOverdue(now, i)
		}
	})
	return over
}

// The caller of each method below has locked shard i.

// expire begins the grace period of res, a living reservation of tokens.
func (rs *reservations) expire(i int, res *reservation) {
	all, k := rs.byShard[i], res.siblings
	rs.counts.release(k.key.key)
	rs.counts.expired.Add(1)
	res.state, res.until = expired, res.until+Instant(SettleGrace)
	heap.Fix(&all.due, res.at)
	all.listExpired(res)
	k.returnable.noteExpired(res)
	if k.expired > maxExpiredOfKey {
		rs.remove(i, cmp.Or(k.returnable.oldestExpired(), res))
	} else if rs.counts.expired.Load() > rs.counts.most {
		rs.remove(i, all.expired.Front().Value.(*reservation))
	}
}

// listExpired adds res to the expired reservations.
func (all *shardReservations) listExpired(res *reservation) {
	res.listed = all.expired.PushBack(res)
	res.siblings.expired++
}

// unlistExpired undoes listExpired.
func (all *shardReservations) unlistExpired(res *reservation) {
	all.expired.Remove(res.listed)
	res.listed = nil
	res.siblings.expired--
}

// rememberUntil returns until when the settlement of res at now is remembered. If res expires within endedFor, that is the end
// of its grace period. Otherwise an outdated copy of the partition could bring res back, and a retry would settle it twice.
func (rs *reservations) rememberUntil(now Instant, res *reservation) Instant {
	until := now + Instant(endedFor)
	if res.expiry() > until || rs.plans.at(res.plan).HasSlots() {
		return until
	}
	return max(until, res.expiry()+Instant(SettleGrace))
}

// endOverdue lets the overdue reservations of shard i expire, and removes those that expired or ended long ago.
func (rs *reservations) endOverdue(now Instant, i int) (over int) {
	all := rs.byShard[i]
	for len(all.due) > 0 && all.due[0].until <= now {
		res := all.due[0]
		if res.state != expired {
			over++
		}
		if res.state == living && !rs.plans.at(res.plan).HasSlots() {
			rs.expire(i, res)
		} else {
			rs.remove(i, res)
		}
	}
	return over
}
