package bucket

import (
	"cmp"
	"container/heap"
	"container/list"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// endedFor is how long an ended reservation is remembered, so that a repeated settlement gets the first answer.
const endedFor = 2 * time.Minute

// A reservationState is the state of a reservation.
type reservationState uint8

const (
	living  reservationState = iota
	settled                  // its cost is known
	undone                   // it counts as never made, and its ID can be used again
	expired                  // its tokens count as spent, but it can still be settled: see expired.go
)

// A reservation has tokens that are held back until a call is settled. After its end, it is kept for a while to
// answer repeated settlements.
type reservation struct {
	siblings *keyReservations
	id       string
	plan     planNumber // the reservation holds a reference to it
	round    uint64     // counts the reservations with the same key and ID
	turn     uint64     // rises with each reservation of the shard
	version  uint64     // shardReservations.version at its last change
	cost     int64      // reserved tokens
	charged  int64      // tokens that were charged, after it is settled
	state    reservationState
	until    Instant // when it expires, or, unless it is living, when it is forgotten
	silent   bool    // it is not replicated
	notSync  bool    // it was made in this store, with another durability than Sync
	changed  bool    // whether it is in shardReservations.changed
	removed  bool    // whether it has been removed from shardReservations

	// least is the lowest debt of the bucket, in units, between this reservation and the next one of the key. No more
	// than this can be returned: without the reservation, the bucket would have been full at times, and a full bucket
	// gains no refill.
	least int64

	// waived is the highest waived part of the bucket's debt since the reservation. A settlement pays these units
	// first, as if the bucket had not owed them when the limit was lowered.
	waived int64

	at     int           // index in shardReservations.due
	listed *list.Element // in shardReservations.expired, or nil
}

// keyReservations has the reservations of one key.
type keyReservations struct {
	key        shardKey // a copy that shares no memory with requests
	count      int
	expired    int            // how many of them are in the state expired
	slots      int64          // tokens of the living reservations under Concurrency limits
	last       Instant        // when the last slot expires
	returnable []*reservation // the living and expired reservations that can return tokens, the oldest first

	unconfirmed []*reservation // those whose last change no replica has confirmed, the oldest change first; copyMost at most
}

// shardReservations has the reservations of a shard. It is guarded by the shard's mu.
type shardReservations struct {
	byID    map[reservationKey]*reservation
	byKey   map[shardKey]*keyReservations
	due     dueHeap
	turn    uint64
	ended   []*reservation // in the order in which they ended; some have been removed
	expired list.List      // of *reservation, in the order in which they expired
	changed []*reservation // for Changes
	version uint64         // counts the changes that are to be replicated
}

type reservationKey struct {
	shardKey
	id string
}

// reservationCounts counts the reservations of a Store.
type reservationCounts struct {
	most    int64
	living  atomic.Int64 // without the copies
	copies  atomic.Int64 // the living reservations of parked records
	ended   atomic.Int64
	expired atomic.Int64
}

// importMore is the factor by which imports may exceed MaxReservations. Imports get this extra room because dropping a
// reservation would let its key exceed the limit.
const importMore = 4

// makeRoom adds n to the count of living reservations. If the count would exceed the argument most, it changes nothing
// and returns false.
func (c *reservationCounts) makeRoom(n, most int64) bool { return addUpTo(&c.living, n, most) }

// makeExtraRoom counts a living or expired reservation of key that is imported or is a copy. It returns false if there is no room. Copies
// have their own bound, which is enough for each reservation in each period that its key can park.
func (c *reservationCounts) makeExtraRoom(key string, state reservationState) bool {
	if state == expired {
		return addUpTo(&c.expired, 1, c.most*importMore)
	}
	if isParked(key) {
		return addUpTo(&c.copies, 1, c.most*parkedMost)
	}
	return c.makeRoom(1, c.most*importMore)
}

// release stops counting a living reservation of key.
func (c *reservationCounts) release(key string) {
	if isParked(key) {
		c.copies.Add(-1)
	} else {
		c.living.Add(-1)
	}
}

// addUpTo adds n to count. If the result would exceed the argument most, it changes nothing and returns false.
func addUpTo(count *atomic.Int64, n, most int64) bool {
	for n > 0 {
		have := count.Load()
		if have+n > most {
			return false
		}
		if count.CompareAndSwap(have, have+n) {
			return true
		}
	}
	return true
}

// A dueHeap is a heap of reservations. The reservation that expires first is at index 0.
type dueHeap []*reservation

// Len implements heap.Interface.
func (d *dueHeap) Len() int { return len(*d) }

// Less implements heap.Interface.
func (d *dueHeap) Less(i, j int) bool { return (*d)[i].until < (*d)[j].until }

// Swap implements heap.Interface.
func (d *dueHeap) Swap(i, j int) {
	all := *d
	all[i], all[j] = all[j], all[i]
	all[i].at, all[j].at = i, j
}

// Push implements heap.Interface.
func (d *dueHeap) Push(x any) {
	res := x.(*reservation)
	res.at = len(*d)
	*d = append(*d, res)
}

// Pop implements heap.Interface.
func (d *dueHeap) Pop() any {
	last := len(*d) - 1
	res := (*d)[last]
	(*d)[last] = nil
	*d = (*d)[:last]
	return res
}

// Except for Expire, the caller of each method below has locked shard i, or the shard of partition part.

// openReservations returns the reservations of shard i. It creates them if there are none.
func (s *Store) openReservations(i int) *shardReservations {
	if s.reservations[i] == nil {
		s.reservations[i] = &shardReservations{byID: make(map[reservationKey]*reservation), byKey: make(map[shardKey]*keyReservations)}
	}
	return s.reservations[i]
}

// keyReservations returns the reservations of key in partition part, or nil.
func (s *Store) keyReservations(now Instant, part int, key string) *keyReservations {
	all := s.reservations[part>>s.width]
	if all == nil {
		return nil
	}
	s.endOverdue(now, part>>s.width)
	return all.byKey[shardKey{s.numberOf(part), key}]
}

// findReservation returns the reservation of key in partition part with that ID. It returns nil if there is none.
func (s *Store) findReservation(now Instant, part int, key, id string) *reservation {
	all := s.reservations[part>>s.width]
	if all == nil {
		return nil
	}
	s.endOverdue(now, part>>s.width)
	return all.byID[reservationKey{shardKey{s.numberOf(part), key}, id}]
}

// reservationsOf returns the reservations of partition part, the oldest first.
func (s *Store) reservationsOf(part int) (all []*reservation) {
	if s.reservations[part>>s.width] == nil {
		return nil
	}
	for _, res := range s.reservations[part>>s.width].byID {
		if res.siblings.key.number == s.numberOf(part) {
			all = append(all, res)
		}
	}
	slices.SortFunc(all, func(a, res *reservation) int { return cmp.Compare(a.turn, res.turn) })
	return all
}

// putReservation adds res under key. The caller has made room for it. It replaces an older reservation that has
// ended or expired.
func (s *Store) putReservation(i int, key reservationKey, res *reservation) {
	all := s.openReservations(i)
	if old := all.byID[key]; old != nil {
		res.round = max(res.round, old.round+1)
		s.removeReservation(i, old)
	}
	k := all.byKey[key.shardKey]
	if k == nil {
		k = &keyReservations{key: shardKey{key.number, strings.Clone(key.key)}}
		all.byKey[k.key] = k
	}
	k.count++
	all.turn++
	res.siblings, res.id, res.turn = k, strings.Clone(key.id), all.turn
	all.byID[reservationKey{k.key, res.id}] = res
	heap.Push(&all.due, res)
	switch {
	case res.hasEnded():
		s.countEnded(i, res)
	case res.state == expired:
		all.listExpired(res)
	case s.plans.at(res.plan).HasSlots():
		k.slots += res.cost
		k.last = max(k.last, res.until)
	}
}

// renewReservation extends res to the given deadline, if that is later than its present end.
func (s *Store) renewReservation(i int, res *reservation, until Instant) {
	if until <= res.until {
		return
	}
	res.until = until
	heap.Fix(&s.reservations[i].due, res.at)
	if s.plans.at(res.plan).HasSlots() {
		res.siblings.last = max(res.siblings.last, until)
	}
	s.queueReservation(i, res)
}

// endReservation ends the living or expired reservation res, as settled or as undone. The argument charged is its final cost. The
// Store remembers res until the given time, and sends its end to replicas.
func (s *Store) endReservation(until Instant, i int, res *reservation, state reservationState, charged int64) {
	s.releaseReservation(i, res)
	res.state, res.charged, res.until = state, charged, until
	heap.Fix(&s.reservations[i].due, res.at)
	s.countEnded(i, res)
	s.queueReservation(i, res)
}

// releaseReservation stops counting res as living or expired. Its slot is free again, or its tokens stay taken.
func (s *Store) releaseReservation(i int, res *reservation) {
	if res.state == expired {
		s.counts.expired.Add(-1)
		s.reservations[i].unlistExpired(res)
	} else {
		s.counts.release(res.siblings.key.key)
	}
	if s.plans.at(res.plan).HasSlots() {
		res.siblings.slots -= res.cost
		return
	}
	s.endReturnable(i, res)
}

// countEnded counts res, which has ended. If there are too many ended ones, it removes the one that ended first.
func (s *Store) countEnded(i int, res *reservation) {
	all := s.reservations[i]
	all.ended = append(all.ended, res)
	tooMany := s.counts.ended.Add(1) > s.counts.most
	for len(all.ended) > 1 {
		switch first := all.ended[0]; {
		case first.removed:
		case tooMany:
			s.removeReservation(i, first)
			tooMany = false
		default:
			return
		}
		all.ended[0], all.ended = nil, all.ended[1:]
	}
}

// endOverdue lets the overdue reservations of shard i expire, and removes those that expired or ended long ago.
func (s *Store) endOverdue(now Instant, i int) (over int) {
	all := s.reservations[i]
	for len(all.due) > 0 && all.due[0].until <= now {
		res := all.due[0]
		if res.state != expired {
			over++
		}
		if res.state == living && !s.plans.at(res.plan).HasSlots() {
			s.expireReservation(i, res)
		} else {
			s.removeReservation(i, res)
		}
	}
	return over
}

// removeReservation removes res. Its tokens stay taken.
func (s *Store) removeReservation(i int, res *reservation) {
	all := s.reservations[i]
	if !res.hasEnded() {
		s.releaseReservation(i, res)
	} else {
		s.counts.ended.Add(-1)
	}
	heap.Remove(&all.due, res.at)
	delete(all.byID, reservationKey{res.siblings.key, res.id})
	res.removed = true
	res.siblings.dropUnconfirmed(res)
	s.plans.release(res.plan)
	if res.siblings.count--; res.siblings.count == 0 {
		delete(all.byKey, res.siblings.key)
	}
}

// queueReservation records that res has changed, for Changes and for Change.
func (s *Store) queueReservation(i int, res *reservation) {
	if res.silent || !s.tracks.Load() || s.shards[i].isFrozen(res.siblings.key.number) {
		return
	}
	if s.reservations[i].addUnconfirmed(res); res.changed {
		return
	}
	res.changed = true
	s.reservations[i].changed = append(s.reservations[i].changed, res)
	s.announceChange(i)
}

// clearReservationChanges clears the queue of the partition with that number in shard i.
func (s *Store) clearReservationChanges(i int, number uint32) {
	all := s.reservations[i]
	if all == nil {
		return
	}
	all.changed = slices.DeleteFunc(all.changed, func(res *reservation) bool {
		res.changed = res.changed && res.siblings.key.number != number
		return !res.changed
	})
}

// Expire ends expired reservations and returns their number. Other methods notice an expiry anyway. Call it every
// second or so, to keep memory small and Stats exact.
func (s *Store) Expire(now Instant) (over int) {
	s.expireCharges(now)
	if s.counts.living.Load()+s.counts.copies.Load()+s.counts.ended.Load()+s.counts.expired.Load() == 0 {
		return 0
	}
	s.eachShard(func(i int, _ *shard) {
		if s.reservations[i] != nil {
			over += s.endOverdue(now, i)
		}
	})
	return over
}
