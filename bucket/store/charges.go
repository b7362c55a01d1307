package store

import (
	"hash/fnv"
	"hash/maphash"
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/internal/steps"
)

// A multi-limit check contacts all holders concurrently. If one denies, the others must refund.
// Meanwhile the client may retry with the same request IDs on other nodes. Each try is an Attempt,
// and a hold is its right to refund a charge. The rules are:
//
//   - Each attempt has a hold on each of its charges. A duplicate attempt holds the original charge.
//   - A charge is refunded when its last hold is released.
//   - A duplicate request outside any attempt finalizes the charge.
//   - An attempt that keeps its holds for HoldFor has succeeded. So success needs no message, and a
//     crash in mid-check refunds nothing. The store's owner can extend that time: see Store.Expire.
//   - Charges move with their partition, and holds on Sync charges are replicated: see holds.go.

// HoldFor is the minimum time for which an attempt can refund its charges.
const HoldFor = 10 * time.Second

const (
	// localHoldFor is HoldFor for TakeAll.
	localHoldFor = 2 * time.Minute

	// maxCharges bounds refundable charges, about 500 bytes each. Beyond it, the oldest become final.
	maxCharges = 1 << 17
)

// A charge records what one request took, while it is refundable.
type charge struct {
	perKey       *keyCharges
	until        bucket.Instant // when the last hold expires
	number       uint64         // sequence number in the shard
	name         uint64         // identifies it across stores: a hash of id, or random; 0 if it has no ID and is local only
	final        bool           // not refundable anymore
	refunded     bool
	ephemeral    bool // not replicated
	isReplicated bool // a replica may know which attempts hold it
	imported     bool // another store made it, and sent its name but not its ID
	inOneCopy    bool // only one of two merged copies has it: see merging.go
	isDetached   bool // a merged copy had canceled its reservation, but that refund is missing here

	part          int
	id            string // request ID; "" if absent or unknown
	plan          *bucket.Plan
	receipt       bucket.Receipt
	take          steps.TakeID // its sliding window entry; 0 if not refundable
	credits       credits      // the key's refund and reset totals at the time of the charge
	leaf          int          // index in the tree of perKey.rates; 0 if it is not listed
	least         int64        // maximum refund under a refilling limit, while it is not listed
	round         uint64       // use count of its reservation's ID; 0 without a reservation
	refundedUnits int64
	copySlack     int64 // the maximum refund before a merge, in units; 0 once it is known which copies have the charge
	attempts      []Attempt
	attemptBuf    [1]Attempt // backing array for attempts
	releasedBy    []Attempt  // recent attempts that released a charge with this name
}

// maxReleasedBy suffices because messages are reordered by milliseconds at most, and no client
// reconnects that often.
const maxReleasedBy = 16

func (c *charge) recordRelease(by Attempt) {
	if slices.Contains(c.releasedBy, by) {
		return
	}
	if len(c.releasedBy) == maxReleasedBy {
		c.releasedBy = slices.Delete(c.releasedBy, 0, 1)
	}
	c.releasedBy = append(c.releasedBy, by)
}

// keyCharges tracks one key's charges, as long as it has any.
type keyCharges struct {
	indexEntry
	count           int               // charges in the queue
	rates           debtList[*charge] // maximum refunds under a refilling limit; read it through list
	unlisted        []*charge         // to be added to rates
	unlistedBuf     [2]*charge        // backing array for unlisted
	replacedAt      uint64            // chargeQueue.added when a holder's state last replaced the bucket
	localCredits    credits
	importedCredits credits
	named           map[uint64]*charge
	imported        map[Attempt][]*charge // by imported hold
	changes         []holdChange          // for replicas
}

// shardCharges has the charges of a shard. It is guarded by the shard's mu.
type shardCharges struct {
	queue    chargeQueue
	canceled cancellations

	byKey          chargeIndex
	hadHoldChanges bool                     // otherwise replication need not look up its keys
	merging        map[uint32]*pendingMerge // imports in progress, by partition number
}

// refunds tracks a Store's refundable charges and their holds, and returns tokens to buckets.
// Store.refundCharge undoes reservations and request IDs.
type refunds struct {
	table   *table
	plans   *plans
	tracker *changeTracker
	extras  *extraTable

	byShard   []*shardCharges // entries may be nil; guarded by the shard's mu
	count     atomic.Int64
	expiredAt atomic.Int64 // the Instant of the last Store.Expire; initially the maximum
}

func chargeName(id string) uint64 {
	if id == "" {
		return 0
	}
	h := fnv.New64a()
	h.Write([]byte(id))
	return max(h.Sum64(), 1)
}

// holdTime returns the clock for hold expiry: now, but no later than the last Store.Expire.
func (rf *refunds) holdTime(now bucket.Instant) bucket.Instant {
	return min(now, bucket.Instant(rf.expiredAt.Load()))
}

func (rf *refunds) hash(key string) uint64 { return maphash.String(rf.table.seed, key) }

// The refunds methods below, except expireCharges, require the shard lock.

func (rf *refunds) findCharges(part int, key string) *keyCharges {
	if all := rf.byShard[rf.table.shardIndex(part)]; all != nil {
		return all.byKey.find(rf.hash(key), shardKey{rf.table.numberOf(part), key})
	}
	return nil
}

func (rf *refunds) chargesOf(i int, r *record) *keyCharges {
	if all := rf.byShard[i]; all != nil {
		return all.byKey.find(rf.hash(r.key()), rf.table.shardKey(r))
	}
	return nil
}

func (rf *refunds) findNamed(part int, key string, name uint64) *charge {
	if k := rf.findCharges(part, key); k != nil {
		return k.named[name]
	}
	return nil
}

func (rf *refunds) hasCharges(i int) bool { return rf.byShard[i] != nil }

func (rf *refunds) ensureShard(i int) *shardCharges {
	if rf.byShard[i] == nil {
		rf.byShard[i] = new(shardCharges)
	}
	return rf.byShard[i]
}

// addCharge adds c, a charge on key. The caller then sets what is refundable.
func (rf *refunds) addCharge(now bucket.Instant, key string, c *charge) {
	i := rf.table.shardIndex(c.part)
	all := rf.ensureShard(i)
	// Once the owner calls Store.Expire, nothing expires between its calls.
	if isFull := rf.count.Add(1) > maxCharges; isFull || rf.holdTime(now) == now {
		rf.dropExpiredCharges(rf.holdTime(now), i, isFull)
	}
	if c.perKey = rf.findCharges(c.part, key); c.perKey == nil {
		c.perKey = &keyCharges{hash: rf.hash(key), key: shardKey{rf.table.numberOf(c.part), strings.Clone(key)}}
		c.perKey.unlisted = c.perKey.unlistedBuf[:0]
		all.byKey.add(c.perKey)
	}
	c.perKey.count++
	all.queue.add(c)
	if c.name != 0 {
		c.perKey.indexByName(c)
	}
}

func (k *keyCharges) indexByName(c *charge) {
	if k.named == nil {
		k.named = make(map[uint64]*charge)
	}
	if was := k.named[c.name]; was != nil {
		c.releasedBy = slices.Clone(was.releasedBy)
	}
	k.named[c.name] = c
}

// dropExpiredCharges also drops the oldest charge if isFull.
func (rf *refunds) dropExpiredCharges(now bucket.Instant, i int, isFull bool) {
	all := rf.byShard[i]
	if all == nil {
		return
	}
	for c := all.queue.first(); c != nil && (isFull || c.until < now); c = all.queue.first() {
		rf.dropCharge(i, c)
		isFull = false
	}
}

func (rf *refunds) dropCharge(i int, c *charge) {
	k := c.perKey
	rf.byShard[i].queue.drop(c)
	c.final = true
	rf.count.Add(-1)
	if k.rates.has(c) { // the refund may follow
		c.least = k.rates.maxRefund(c)
		k.rates.remove(c)
	}
	if k.named[c.name] == c {
		delete(k.named, c.name)
	}
	for _, by := range c.attempts {
		c.unindexImportedHold(by)
	}
	k.changes = slices.DeleteFunc(k.changes, func(h holdChange) bool { return h.charge == c })
	k.count--
	if k.count == 0 {
		rf.byShard[i].byKey.remove(k)
	}
}

func (rf *refunds) dropPartition(part int) {
	i := rf.table.shardIndex(part)
	all := rf.byShard[i]
	if all == nil {
		return
	}
	delete(all.merging, rf.table.numberOf(part))
	for c := range all.queue.all() {
		if c.part == part {
			rf.dropCharge(i, c)
		}
	}
}

func (rf *refunds) expireCharges(now bucket.Instant) {
	rf.expiredAt.Store(int64(now))
	if rf.count.Load() == 0 {
		return
	}
	rf.table.eachShard(func(i int, _ *shard) {
		rf.dropExpiredCharges(now, i, false)
		if all := rf.byShard[i]; all != nil && all.queue.first() == nil && len(all.merging) == 0 && all.canceled.haveExpired(now) {
			rf.byShard[i] = nil
		}
	})
}

// A chargeQueue is a FIFO of a shard's charges.
type chargeQueue struct {
	charges []*charge // valid from head, which is never a gap
	head    int
	added   uint64 // total ever added
}

func (q *chargeQueue) add(c *charge) {
	if q.head > len(q.charges)/2 {
		left := copy(q.charges, q.charges[q.head:])
		clear(q.charges[left:])
		q.charges, q.head = q.charges[:left], 0
	}
	c.number = q.added
	q.added++
	q.charges = append(q.charges, c)
}

func (q *chargeQueue) first() *charge {
	if q.head == len(q.charges) {
		return nil
	}
	return q.charges[q.head]
}

// drop requires that c is in q.
func (q *chargeQueue) drop(c *charge) {
	q.charges[len(q.charges)-int(q.added-c.number)] = nil
	for q.head < len(q.charges) && q.charges[q.head] == nil {
		q.head++
	}
}

// all yields the charges, oldest first. The caller may drop any while iterating.
func (q *chargeQueue) all() iter.Seq[*charge] {
	return func(yield func(*charge) bool) {
		for _, c := range q.charges[q.head:] {
			if c != nil && !yield(c) {
				return
			}
		}
	}
}
