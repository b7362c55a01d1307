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
//
// An expired slot lapses: it is freed, and retained like a canceled one so that the next use of its
// ID gets a higher round. No other copy has to agree, so an active copy always replaces it.

// SettleGrace is how long an expired reservation, other than a concurrency slot, can still be
// settled. A Store keeps about MaxReservations of them, 8,192 per key, and drops the oldest beyond
// that.
const SettleGrace = 10 * time.Minute

// maxExpiredPerKey keeps one key from displacing the others' expired reservations.
const maxExpiredPerKey = 1 << 13

// hasEnded reports whether res is settled or canceled.
func (res *reservation) hasEnded() bool { return res.state == settled || res.state == undone }

// expiry returns when res expires or has expired. If res was settled or canceled, it returns when res
// is forgotten.
func (res *reservation) expiry() bucket.Instant {
	switch {
	case res.state == expired:
		return res.until - bucket.Instant(SettleGrace)
	case res.hasLapsed:
		return res.until - bucket.Instant(endedRetention)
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

// lapse frees an active slot that has expired.
func (rs *reservations) lapse(i int, res *reservation) {
	rs.release(i, res)
	res.state, res.hasLapsed, res.until = undone, true, res.until+bucket.Instant(endedRetention)
	res.unconfirmed.unlink()
	heap.Fix(&rs.byShard[i].due, res.at)
	rs.countEnded(i, res)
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
		if res.state != expired && !res.hasLapsed {
			over++
		}
		switch {
		case res.state != active:
			rs.remove(i, res)
		case rs.plans.at(res.plan).HasSlots():
			rs.lapse(i, res)
		default:
			rs.expire(i, res)
		}
	}
	return over
}
