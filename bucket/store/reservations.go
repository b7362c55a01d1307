package store

import (
	"container/heap"
	"container/list"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/internal/steps"
)

// endedRetention is how long ended reservations are kept to deduplicate settlements.
const endedRetention = 2 * time.Minute

type reservationState uint8

const (
	active  reservationState = iota
	settled                  // its cost is known
	undone                   // canceled: it counts as never made, and its ID can be used again
	expired                  // its tokens count as spent, but it can still be settled: see expired.go
)

// A reservation holds back tokens until a call is settled.
type reservation struct {
	perKey    *keyReservations
	id        string
	plan      planNumber   // reference-counted
	round     uint64       // counts the reservations with the same key and ID
	version   uint64       // shardReservations.version at its last change
	cost      int64        // reserved tokens
	charged   int64        // final cost, once settled
	take      steps.TakeID // under a sliding window
	state     reservationState
	until     bucket.Instant // expiry if active, otherwise end of retention
	ephemeral bool           // not replicated
	notSync   bool           // created locally without Sync
	changed   bool           // in shardReservations.changed
	removed   bool           // from shardReservations
	hasLapsed bool           // a slot that is undone because it expired: see expired.go

	followsSettled bool // it replaced a settled reservation with its ID, or may have on another node

	// waived is the peak debt set aside by a lowered burst since the reservation. A settlement
	// refunds these units first, as if they had never been consumed.
	waived int64

	// These are the fields of Reserved for a merge: see mergerefunds.go. A Captured reads settledOn
	// without a lock, while Store.Branch may replace 0 by the branch that it stands for.
	settledOn     atomic.Uint64
	earlierRefund int64

	// endedUnder is an ended reservation's plan. Once it is set, a Captured may call export without a lock.
	endedUnder *bucket.Plan

	at     int           // index in shardReservations.due
	leaf   int           // index in the tree of keyReservations.returnable, 0 if it is not listed
	logAt  int           // index in its reservationLog
	slotAt int           // index in keyReservations.slotsDue
	listed *list.Element // in shardReservations.expired, or nil

	unconfirmed unconfirmedLinks
}

type keyReservations struct {
	key        shardKey // cloned
	count      int
	expired    int
	slots      int64          // concurrency slots in use
	slotsDue   slotHeap       // their reservations
	last       bucket.Instant // when the last slot expires
	returnable returnList     // refundable reservations, active or expired
	isSync     bool           // its last reservation waited for a replica, here or at a former holder

	unconfirmed unconfirmedList
}

func (k *keyReservations) returnableTokens(ps *plans) int64 {
	if k == nil {
		return 0
	}
	return k.returnable.activeTokens(ps)
}

// shardReservations is guarded by the shard's mu.
type shardReservations struct {
	byID    map[reservationKey]*reservation
	byKey   map[shardKey]*keyReservations
	due     dueHeap
	logs    []reservationLog // by the number of the partition
	ended   []*reservation   // oldest first; may include removed ones
	expired list.List        // of *reservation, oldest first
	changed []*reservation   // for Changes
	version uint64           // counts the changes that are to be replicated
}

type reservationKey struct {
	shardKey
	id string
}

type reservationCounts struct {
	maxActive int64
	active    atomic.Int64 // without the copies
	copies    atomic.Int64 // active copies under a key's former limits: see parkedreserve.go
	ended     atomic.Int64
	expired   atomic.Int64
}

// importFactor lets imports exceed MaxReservations, because dropping one would let its key exceed the limit.
const importFactor = 4

func (c *reservationCounts) makeRoom(n, most int64) bool { return addUpTo(&c.active, n, most) }

// makeExtraRoom counts an imported or copied reservation, if it fits. The bound on copies allows
// one per reservation and former limit.
func (c *reservationCounts) makeExtraRoom(key string, state reservationState) bool {
	if state == expired {
		return addUpTo(&c.expired, 1, c.maxActive*importFactor)
	}
	if reservationKind(key).rules().count == countAsCopy {
		return addUpTo(&c.copies, 1, c.maxActive*maxParked)
	}
	return c.makeRoom(1, c.maxActive*importFactor)
}

func (c *reservationCounts) release(key string) {
	if reservationKind(key).rules().count == countAsCopy {
		c.copies.Add(-1)
	} else {
		c.active.Add(-1)
	}
}

// addUpTo adds n to count unless that exceeds most, and reports whether it did.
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

// A dueHeap is a min-heap of reservations by expiry.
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

// reservations tracks the lifecycle of a Store's reservations and slots. Taking and refunding
// tokens is left to the Store.
type reservations struct {
	table   *table
	plans   *plans
	tracker *changeTracker
	extras  *extraTable

	byShard []*shardReservations // entries may be nil; guarded by the shard's mu
	counts  reservationCounts
}

func (rs *reservations) makeRoom(n int64) bool { return rs.counts.makeRoom(n, rs.counts.maxActive) }

// The methods below require the shard lock.

func (rs *reservations) ensureShard(i int) *shardReservations {
	if rs.byShard[i] == nil {
		rs.byShard[i] = &shardReservations{byID: make(map[reservationKey]*reservation), byKey: make(map[shardKey]*keyReservations)}
		rs.byShard[i].logs = make([]reservationLog, 1<<rs.table.width)
	}
	return rs.byShard[i]
}

func (rs *reservations) ofKey(now bucket.Instant, part int, key string) *keyReservations {
	all := rs.byShard[rs.table.shardIndex(part)]
	if all == nil {
		return nil
	}
	rs.endOverdue(now, rs.table.shardIndex(part))
	return all.byKey[shardKey{rs.table.numberOf(part), key}]
}

func (rs *reservations) find(now bucket.Instant, part int, key, id string) *reservation {
	all := rs.byShard[rs.table.shardIndex(part)]
	if all == nil {
		return nil
	}
	rs.endOverdue(now, rs.table.shardIndex(part))
	return all.byID[reservationKey{shardKey{rs.table.numberOf(part), key}, id}]
}

// ofPartition returns a read-only view.
func (rs *reservations) ofPartition(part int) (log reservationLog) {
	if all := rs.byShard[rs.table.shardIndex(part)]; all != nil {
		log = all.logs[rs.table.numberOf(part)]
	}
	return log
}

// add creates r's reservation. The caller has made room.
func (rs *reservations) add(now bucket.Instant, part int, number planNumber, r *bucket.Request) (round uint64) {
	i := rs.table.shardIndex(part)
	rs.plans.retain(number)
	for _, copied := range rs.copiesOf(now, part, r.Key, r.ID) {
		if copied.state == expired { // it belongs to an earlier call with the same ID
			rs.end(copied.until, i, copied, undone, 0)
		}
	}
	res := &reservation{
		plan: number, round: rs.extras.refunds.lastRound(part, r) + 1, cost: r.Cost, until: now + bucket.Instant(r.Reserve),
		ephemeral: r.Durability == bucket.Ephemeral, notSync: r.Durability != bucket.Sync,
	}
	if old := rs.find(now, part, r.Key, r.ID); old != nil && res.round <= old.round+1 { // no round is missing
		res.earlierRefund = old.leastRefund()
	}
	rs.put(i, reservationKey{shardKey{rs.table.numberOf(part), r.Key}, r.ID}, res)
	res.perKey.isSync = needsConfirmation(r)
	if !rs.plans.at(number).HasSlots() {
		rec := rs.table.find(part, r.Key)
		res.take = rs.extras.steps.latest(i, rec)
		rs.extras.makeReturnable(now, i, rec, res, bucket.MaxDebt)
	}
	rs.queueChange(i, res)
	return res.round
}

// leastRefund returns the tokens that res and each earlier round of its ID have refunded at least.
func (res *reservation) leastRefund() int64 {
	if !res.hasEnded() || res.endedUnder.HasSlots() {
		return 0
	}
	refund := max(res.cost-res.charged, 0)
	if res.round > 1 {
		refund = min(refund, res.earlierRefund)
	}
	return refund
}

// put stores res, replacing an ended or expired predecessor. The caller has made room.
func (rs *reservations) put(i int, key reservationKey, res *reservation) {
	all := rs.ensureShard(i)
	if old := all.byID[key]; old != nil {
		res.round = max(res.round, old.round+1)
		res.followsSettled = res.followsSettled || old.state == settled
		rs.remove(i, old)
	}
	k := all.byKey[key.shardKey]
	if k == nil {
		k = &keyReservations{key: shardKey{key.number, strings.Clone(key.key)}}
		all.byKey[k.key] = k
	}
	k.count++
	res.perKey, res.id = k, strings.Clone(key.id)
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

func (rs *reservations) renew(i int, res *reservation, until bucket.Instant) {
	if until <= res.until {
		return
	}
	res.until = until
	heap.Fix(&rs.byShard[i].due, res.at)
	if rs.plans.at(res.plan).HasSlots() {
		heap.Fix(&res.perKey.slotsDue, res.slotAt)
		res.perKey.last = max(res.perKey.last, until)
	}
	rs.queueChange(i, res)
}

// end marks res settled or canceled at the final cost charged, replicates that, and retains res
// until the given time.
func (rs *reservations) end(until bucket.Instant, i int, res *reservation, state reservationState, charged int64) {
	rs.release(i, res)
	res.state, res.charged, res.until = state, charged, until
	heap.Fix(&rs.byShard[i].due, res.at)
	rs.countEnded(i, res)
	rs.queueChange(i, res)
}

// release stops counting res as active or expired. Slots are freed, but tokens stay taken.
func (rs *reservations) release(i int, res *reservation) {
	if res.state == expired {
		rs.counts.expired.Add(-1)
		rs.byShard[i].unlistExpired(res)
	} else {
		rs.counts.release(res.perKey.key.key)
	}
	if rs.plans.at(res.plan).HasSlots() {
		res.perKey.slots -= res.cost
		heap.Remove(&res.perKey.slotsDue, res.slotAt)
		return
	}
	rs.extras.endReturnable(i, res)
}

// countEnded evicts the oldest ended reservation if there are too many.
func (rs *reservations) countEnded(i int, res *reservation) {
	all := rs.byShard[i]
	res.endedUnder = rs.plans.at(res.plan)
	all.logs[res.perKey.key.number].noteEnded(res)
	all.ended = append(all.ended, res)
	tooMany := rs.counts.ended.Add(1) > rs.counts.maxActive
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
	delete(all.byID, reservationKey{res.perKey.key, res.id})
	all.logs[res.perKey.key.number].remove(res)
	res.removed = true
	res.unconfirmed.unlink()
	rs.plans.release(res.plan)
	res.perKey.count--
	if res.perKey.count == 0 {
		delete(all.byKey, res.perKey.key)
	}
}

func (rs *reservations) dropPartition(part int) {
	for _, e := range slices.Backward(slices.Clone(rs.ofPartition(part).entries)) { // the newest are the cheapest to remove from the heap
		if e.res != nil {
			rs.remove(rs.table.shardIndex(part), e.res)
		}
	}
}

// convert moves r's reservations to plan, and must precede the bucket's conversion. waived is the
// debt that plan waives. Under a limit with a queue, reservations refund nothing.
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

func (rs *reservations) moveToPlan(res *reservation, plan planNumber) {
	rs.plans.retain(plan)
	rs.plans.release(res.plan)
	res.plan = plan
}

func (rs *reservations) isUndone(now bucket.Instant, part int, r *bucket.Request) bool {
	res := rs.find(now, part, r.Key, r.ID)
	return res != nil && res.state == undone && !rs.plans.at(res.plan).HasSlots()
}
