package bucket

import (
	"container/heap"
	"slices"
	"time"
)

// When a reservation of tokens expires, its tokens count as spent, and it stops counting against MaxReservations. It keeps its
// place in keyReservations.returnable, so a late settlement follows the same rules as any other: it returns no tokens that
// refill, a reset or a new period has replaced. Each store lets its own copy expire, so expiry needs no message.

// SettleGrace is how long after its expiry a reservation can still be settled. It does not apply to the slots of a Concurrency
// limit. A Store keeps about MaxReservations expired reservations, and 8,192 for one key. Beyond that, it drops the oldest.
const SettleGrace = 10 * time.Minute

// maxExpiredOfKey bounds how far expired reservations lengthen keyReservations.returnable, which each settlement scans.
const maxExpiredOfKey = 1 << 13

// hasEnded reports whether res is settled or undone.
func (res *reservation) hasEnded() bool { return res.state == settled || res.state == undone }

func (res *reservation) isLiving() bool { return res.state == living }

// expiry returns when res expires or has expired. If res has ended, it returns when res is forgotten.
func (res *reservation) expiry() Instant {
	if res.state == expired {
		return res.until - Instant(SettleGrace)
	}
	return res.until
}

// The caller of each method below has locked shard i.

// expireReservation begins the grace period of res, a living reservation of tokens.
func (s *Store) expireReservation(i int, res *reservation) {
	all, k := s.reservations[i], res.siblings
	s.counts.release(k.key.key)
	s.counts.expired.Add(1)
	res.state, res.until = expired, res.until+Instant(SettleGrace)
	heap.Fix(&all.due, res.at)
	all.listExpired(res)
	if k.expired > maxExpiredOfKey {
		if at := slices.IndexFunc(k.returnable, func(o *reservation) bool { return o.state == expired }); at >= 0 {
			res = k.returnable[at]
		}
		s.removeReservation(i, res)
	} else if s.counts.expired.Load() > s.counts.most {
		s.removeReservation(i, all.expired.Front().Value.(*reservation))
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
func (s *Store) rememberUntil(now Instant, res *reservation) Instant {
	until := now + Instant(endedFor)
	if res.expiry() > until || s.plans.at(res.plan).HasSlots() {
		return until
	}
	return max(until, res.expiry()+Instant(SettleGrace))
}
