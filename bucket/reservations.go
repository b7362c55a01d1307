package bucket

import (
	"container/heap"
	"container/list"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket/internal/steps"
	"github.com/noriahq/noria/bucket/limit"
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
	version  uint64     // shardReservations.version at its last change
	cost     int64      // reserved tokens
	charged  int64      // tokens that were charged, after it is settled
	take     steps.Name // under a sliding window
	state    reservationState
	until    Instant // when it expires, or, unless it is living, when it is forgotten
	silent   bool    // it is not replicated
	notSync  bool    // it was made in this store, with another durability than Sync
	changed  bool    // whether it is in shardReservations.changed
	removed  bool    // whether it has been removed from shardReservations

	// waived is the highest waived part of the bucket's debt since the reservation. A settlement pays these units
	// first, as if the bucket had not owed them when the limit was lowered.
	waived int64

	// endedUnder is the plan of an ended reservation. From then on, a Captured may read what export reads, without a lock.
	endedUnder *limit.Plan

	at     int           // index in shardReservations.due
	leaf   int           // index in the tree of keyReservations.returnable, 0 if it is not listed
	logAt  int           // index in its reservationLog
	slotAt int           // index in keyReservations.slotsDue
	listed *list.Element // in shardReservations.expired, or nil

	unconfirmed unconfirmedLinks
}

// keyReservations has the reservations of one key.
type keyReservations struct {
	key        shardKey // a copy that shares no memory with requests
	count      int
	expired    int        // how many of them are in the state expired
	slots      int64      // tokens of the living reservations under Concurrency limits
	slotsDue   slotHeap   // these reservations
	last       Instant    // when the last slot expires
	returnable returnList // the living and expired reservations that can return tokens, the oldest first

	unconfirmed unconfirmedList
}

// returnableTokens is returnList.livingTokens for a k that may be nil.
func (k *keyReservations) returnableTokens(ps *plans) int64 {
	if k == nil {
		return 0
	}
	return k.returnable.livingTokens(ps)
}

// shardReservations has the reservations of a shard. It is guarded by the shard's mu.
type shardReservations struct {
	byID    map[reservationKey]*reservation
	byKey   map[shardKey]*keyReservations
	due     dueHeap
	logs    []reservationLog // by the number of the partition
	ended   []*reservation   // in the order in which they ended; some have been removed
	expired list.List        // of *reservation, in the order in which they expired
	changed []*reservation   // for Changes
	version uint64           // counts the changes that are to be replicated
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

// reservations has the reservations and slots of a Store, from their creation until they are forgotten. It reads the table, holds
// references to plans, links a key's returnList to its extras, and announces its changes to the tracker. It neither takes nor
// returns tokens: the Store does that.
type reservations struct {
	table   *table
	plans   *plans
	tracker *changeTracker
	extras  *extraTable

	byShard []*shardReservations // of each shard, nil for none; guarded by the shard's mu
	counts  reservationCounts
}

// makeRoom counts n reservations that requests are about to add. It returns false if they do not fit.
func (rs *reservations) makeRoom(n int64) bool { return rs.counts.makeRoom(n, rs.counts.most) }

// The caller of each method below has locked shard i, or the shard of partition part.

// openShard returns the reservations of shard i. It creates them if there are none.
func (rs *reservations) openShard(i int) *shardReservations {
	if rs.byShard[i] == nil {
		rs.byShard[i] = &shardReservations{byID: make(map[reservationKey]*reservation), byKey: make(map[shardKey]*keyReservations)}
		rs.byShard[i].logs = make([]reservationLog, 1<<rs.table.width)
	}
	return rs.byShard[i]
}

// ofKey returns the reservations of key in partition part, or nil.
func (rs *reservations) ofKey(now Instant, part int, key string) *keyReservations {
	all := rs.byShard[rs.table.shardIndex(part)]
	if all == nil {
		return nil
	}
	rs.endOverdue(now, rs.table.shardIndex(part))
	return all.byKey[shardKey{rs.table.numberOf(part), key}]
}

// find returns the reservation of key in partition part with that ID. It returns nil if there is none.
func (rs *reservations) find(now Instant, part int, key, id string) *reservation {
	all := rs.byShard[rs.table.shardIndex(part)]
	if all == nil {
		return nil
	}
	rs.endOverdue(now, rs.table.shardIndex(part))
	return all.byID[reservationKey{shardKey{rs.table.numberOf(part), key}, id}]
}

// ofPartition returns the reservations of partition part, for reading.
func (rs *reservations) ofPartition(part int) (log reservationLog) {
	if all := rs.byShard[rs.table.shardIndex(part)]; all != nil {
		log = all.logs[rs.table.numberOf(part)]
	}
	return log
}

// add adds a reservation for r in partition part, under the plan with that number, and returns its round.
// The caller has made room for it.
func (rs *reservations) add(now Instant, part int, number planNumber, r *Request) (round uint64) {
	i := rs.table.shardIndex(part)
	rs.plans.retain(number)
	for _, copied := range rs.copiesOf(now, part, r.Key, r.ID) {
		if copied.state == expired { // it belongs to an earlier call with the same ID
			rs.end(copied.until, i, copied, undone, 0)
		}
	}
	res := &reservation{
		plan: number, round: 1, cost: r.Cost, until: now + Instant(r.Reserve),
		silent: r.Durability == Ephemeral, notSync: r.Durability != Sync,
	}
	rs.put(i, reservationKey{shardKey{rs.table.numberOf(part), r.Key}, r.ID}, res)
	if !rs.plans.at(number).HasSlots() {
		rec := rs.table.find(part, r.Key)
		res.take = rs.extras.steps.latest(i, rec)
		rs.extras.makeReturnable(now, i, rec, res, limit.MaxDebt)
	}
	rs.queueChange(i, res)
	return res.round
}

// put adds res under key. The caller has made room for it. It replaces an older reservation that has
// ended or expired.
func (rs *reservations) put(i int, key reservationKey, res *reservation) {
	all := rs.openShard(i)
	if old := all.byID[key]; old != nil {
		res.round = max(res.round, old.round+1)
		rs.remove(i, old)
	}
	k := all.byKey[key.shardKey]
	if k == nil {
		k = &keyReservations{key: shardKey{key.number, strings.Clone(key.key)}}
		all.byKey[k.key] = k
	}
	k.count++
	res.siblings, res.id = k, strings.Clone(key.id)
	all.logs[key.number].add(res)
	all.byID[reservationKey{k.key, res.id}] = res
	heap.Push(&all.due, res)
	switch {
	case res.hasEnded():
		rs.countEnded(i, res)
	case res.state == expired:
		all.listExpired(res)
	case rs.plans.at(res.plan).HasSlots():
		k.slots += res.cost
		heap.Push(&k.slotsDue, res)
		k.last = max(k.last, res.until)
	}
}

// renew extends res to the given deadline, if that is later than its present end.
func (rs *reservations) renew(i int, res *reservation, until Instant) {
	if until <= res.until {
		return
	}
	res.until = until
	heap.Fix(&rs.byShard[i].due, res.at)
	if rs.plans.at(res.plan).HasSlots() {
		heap.Fix(&res.siblings.slotsDue, res.slotAt)
		res.siblings.last = max(res.siblings.last, until)
	}
	rs.queueChange(i, res)
}

// end ends the living or expired reservation res, as settled or as undone. The argument charged is its final cost. The
// Store remembers res until the given time, and sends its end to replicas.
func (rs *reservations) end(until Instant, i int, res *reservation, state reservationState, charged int64) {
	rs.release(i, res)
	res.state, res.charged, res.until = state, charged, until
	heap.Fix(&rs.byShard[i].due, res.at)
	rs.countEnded(i, res)
	rs.queueChange(i, res)
}

// release stops counting res as living or expired. Its slot is free again, or its tokens stay taken.
func (rs *reservations) release(i int, res *reservation) {
	if res.state == expired {
		rs.counts.expired.Add(-1)
		rs.byShard[i].unlistExpired(res)
	} else {
		rs.counts.release(res.siblings.key.key)
	}
	if rs.plans.at(res.plan).HasSlots() {
		res.siblings.slots -= res.cost
		heap.Remove(&res.siblings.slotsDue, res.slotAt)
		return
	}
	rs.extras.endReturnable(i, res)
}

// countEnded counts res, which has ended. If there are too many ended ones, it removes the one that ended first.
func (rs *reservations) countEnded(i int, res *reservation) {
	all := rs.byShard[i]
	res.endedUnder = rs.plans.at(res.plan)
	all.logs[res.siblings.key.number].noteEnded(res)
	all.ended = append(all.ended, res)
	tooMany := rs.counts.ended.Add(1) > rs.counts.most
	for len(all.ended) > 1 {
		switch first := all.ended[0]; {
		case first.removed:
		case tooMany:
			rs.remove(i, first)
			tooMany = false
		default:
			return
		}
		all.ended[0], all.ended = nil, all.ended[1:]
	}
}

// remove removes res. Its tokens stay taken.
func (rs *reservations) remove(i int, res *reservation) {
	all := rs.byShard[i]
	if !res.hasEnded() {
		rs.release(i, res)
	} else {
		rs.counts.ended.Add(-1)
	}
	heap.Remove(&all.due, res.at)
	delete(all.byID, reservationKey{res.siblings.key, res.id})
	all.logs[res.siblings.key.number].remove(res)
	res.removed = true
	res.unconfirmed.unlink()
	rs.plans.release(res.plan)
	res.siblings.count--
	if res.siblings.count == 0 {
		delete(all.byKey, res.siblings.key)
	}
}

// dropPartition removes the reservations of partition part.
func (rs *reservations) dropPartition(part int) {
	for _, e := range slices.Backward(slices.Clone(rs.ofPartition(part).entries)) { // the newest are the cheapest to remove from the heap
		if e.res != nil {
			rs.remove(rs.table.shardIndex(part), e.res)
		}
	}
}

// convert converts the reservations of r's bucket, in shard i, to the plan with that number. Call it before
// the bucket itself is converted. The argument waived is the part of the bucket's debt that the new plan waives. Under
// a limit with a queue, reservations return no tokens.
func (rs *reservations) convert(i int, r *record, plan planNumber, waived int64) {
	x := rs.extras.find(i, r)
	if x == nil || x.returnable == nil {
		return
	}
	from, to := rs.plans.at(r.plan()), rs.plans.at(plan)
	if to.Limit().Queue > 0 {
		x.returnable.noteOwed(0)
		return
	}
	x.returnable.convert(from, to, x.waived.Units, waived, func(res *reservation) {
		rs.moveToPlan(res, plan)
		rs.queueChange(i, res)
	})
}

// moveToPlan changes the plan of res to the one with that number.
func (rs *reservations) moveToPlan(res *reservation, plan planNumber) {
	rs.plans.retain(plan)
	rs.plans.release(res.plan)
	res.plan = plan
}

// isUndone reports whether the last reservation with the key and ID of r, in partition part, got a refund.
func (rs *reservations) isUndone(now Instant, part int, r *Request) bool {
	res := rs.find(now, part, r.Key, r.ID)
	return res != nil && res.state == undone && !rs.plans.at(res.plan).HasSlots()
}
