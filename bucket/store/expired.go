package store

import (
	"cmp"
	"container/heap"
	"time"

	"github.com/noriahq/noria/bucket"
)

// An expired reservation's tokens count as spent, and it stops counting against MaxReservations. It
// stays in its key's list of refundable reservations (returnable), so a late settlement follows the
// usual rule: no refund of tokens that refill, a reset or a new period has replaced. Each store
// expires its own copy, without a message.

// SettleGrace is how long an expired reservation, other than a concurrency slot, can still be
// settled. A Store keeps about MaxReservations of them, 8,192 per key, and drops the oldest beyond
// that.
const SettleGrace = 10 * time.Minute

// maxExpiredPerKey keeps one key from displacing the others' expired reservations.
const maxExpiredPerKey = 1 << 13

// hasEnded reports whether res is settled or canceled.
func (res *reservation) hasEnded() bool { return res.state == settled || res.state == undone }

// expiry returns when res expires or has expired. If res has ended, it returns when res is forgotten.
func (res *reservation) expiry() bucket.Instant {
	if res.state == expired {
		return res.until - bucket.Instant(SettleGrace)
	}
	return res.until
}

func (rs *reservations) endAllOverdue(now bucket.Instant) (over int) {
	if rs.counts.active.Load()+rs.counts.copies.Load()+rs.counts.ended.Load()+rs.counts.expired.Load() == 0 {
		return 0
	}
	rs.table.eachShard(func(i int, _ *shard) {
		if rs.byShard[i] != nil {
			over += rs.endOverdue(now, i)
		}
	})
	return over
}

// The methods below require the shard lock.

// expire starts the grace period of an active token reservation.
func (rs *reservations) expire(i int, res *reservation) {
	all, k := rs.byShard[i], res.perKey
	rs.counts.release(k.key.key)
	rs.counts.expired.Add(1)
	res.state, res.until = expired, res.until+bucket.Instant(SettleGrace)
	heap.Fix(&all.due, res.at)
	all.listExpired(res)
	k.returnable.noteExpired(res)
	if k.expired > maxExpiredPerKey {
		rs.remove(i, cmp.Or(k.returnable.oldestExpired(), res))
	} else if rs.counts.expired.Load() > rs.counts.maxActive {
		rs.remove(i, all.expired.Front().Value.(*reservation))
	}
}

func (all *shardReservations) listExpired(res *reservation) {
	res.listed = all.expired.PushBack(res)
	res.perKey.expired++
}

func (all *shardReservations) unlistExpired(res *reservation) {
	all.expired.Remove(res.listed)
	res.listed = nil
	res.perKey.expired--
}

// rememberUntil returns how long to retain a settlement. If res expires within endedRetention, that
// is through its grace period, or a stale copy could resurrect it and a retry settle it twice.
func (rs *reservations) rememberUntil(now bucket.Instant, res *reservation) bucket.Instant {
	until := now + bucket.Instant(endedRetention)
	if res.expiry() > until || rs.plans.at(res.plan).HasSlots() {
		return until
	}
	return max(until, res.expiry()+bucket.Instant(SettleGrace))
}

// endOverdue expires overdue reservations, and removes those past retention.
func (rs *reservations) endOverdue(now bucket.Instant, i int) (over int) {
	all := rs.byShard[i]
	for len(all.due) > 0 && all.due[0].until <= now {
		res := all.due[0]
		if res.state != expired {
			over++
		}
		if res.state == active && !rs.plans.at(res.plan).HasSlots() {
			rs.expire(i, res)
		} else {
			rs.remove(i, res)
		}
	}
	return over
}
