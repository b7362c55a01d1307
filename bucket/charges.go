package bucket

import (
	"hash/fnv"
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket/internal/steps"
	"github.com/noriahq/noria/bucket/limit"
)

// A multi-limit check contacts all holders concurrently. If one denies, the others must refund.
// Meanwhile the client may retry with the same request IDs on other nodes. Each try is an Attempt.
// The rules are:
//
//   - Each attempt has a hold on each of its charges. A duplicate attempt holds the original charge.
//   - A charge is refunded when its last hold is released.
//   - A duplicate request outside any attempt finalizes the charge.
//   - An attempt that keeps its holds for HoldFor has succeeded. So success needs no message, and a
//     crash in mid-check refunds nothing.
//   - Charges move with their partition, and holds on Sync charges are replicated: see holds.go.

// HoldFor is the minimum time for which an attempt can refund its charges.
const HoldFor = 10 * time.Second

const (
	// localHoldFor is HoldFor for TakeAll.
	localHoldFor = 2 * time.Minute

	// maxCharges bounds refundable charges, about 250 bytes each. Beyond it, the oldest become final.
	maxCharges = 1 << 17

	// chargeScanInterval paces the scan for unused keyCharges, which visits every key with a recent
	// Sync charge.
	chargeScanInterval = HoldFor / 2
)

// A charge records what one request took, while it is refundable.
type charge struct {
	perKey       *keyCharges // nil until needed
	until        Instant     // when the last hold expires
	number       uint64      // sequence number in the shard
	name         uint64      // identifies it across stores: see chargeName; 0 if it has no ID and is local only
	final        bool        // not refundable anymore
	refunded     bool
	ephemeral    bool // not replicated
	isReplicated bool // a replica may know which attempts hold it
	imported     bool // another store made it, and sent its name but not its ID
	inOneCopy    bool // only one of two merged copies has it: see merging.go

	key           shardKey // cloned
	part          int
	id            string // request ID; "" if absent or unknown
	plan          *limit.Plan
	receipt       limit.Receipt
	take          steps.TakeID // its sliding window entry; 0 if not refundable
	credits       credits      // the key's refund and reset totals at the time of the charge
	position      logPosition  // in the shard's takeLog, as of receipt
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

// keyCharges tracks one key's charges. It exists only if a charge is named, or the key's debt was
// lowered after one.
type keyCharges struct {
	key             shardKey // cloned
	loweredAt       uint64   // chargeQueue.added when the debt was last lowered
	count           int      // charges in the queue
	localCredits    credits
	importedCredits credits
	named           map[uint64]*charge
	imported        map[Attempt][]*charge // by imported hold
	refunds         []pastRefund          // recent ones under a refilling limit, oldest first
	changes         []holdChange          // for replicas
}

// shardCharges has the charges of a shard. It is guarded by the shard's mu.
type shardCharges struct {
	queue      chargeQueue
	nextExpiry Instant // no charge in the queue ends before this time
	takes      takeLog
	canceled   cancellations

	byKey   map[shardKey]*keyCharges
	merging map[uint32]*pendingMerge // imports in progress, by partition number
}

// refunds tracks a Store's refundable charges and their holds, and returns tokens to buckets.
// Store.refundCharge undoes reservations and request IDs.
type refunds struct {
	table   *table
	plans   *plans
	tracker *changeTracker
	extras  *extraTable

	byShard []*shardCharges // entries may be nil; guarded by the shard's mu
	count   atomic.Int64
	scanAt  atomic.Int64 // Instant of the next keyCharges scan
}

func chargeName(id string) uint64 {
	if id == "" {
		return 0
	}
	h := fnv.New64a()
	h.Write([]byte(id))
	return max(h.Sum64(), 1)
}

// The refunds methods below, except expireCharges, require the shard lock.

func (rf *refunds) findCharges(part int, key string) *keyCharges {
	if all := rf.byShard[rf.table.shardIndex(part)]; all != nil {
		return all.byKey[shardKey{rf.table.numberOf(part), key}]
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

func (rf *refunds) ensureCharges(part int, key string) *keyCharges {
	if k := rf.findCharges(part, key); k != nil {
		return k
	}
	k, all := &keyCharges{key: shardKey{rf.table.numberOf(part), strings.Clone(key)}}, rf.ensureShard(rf.table.shardIndex(part))
	if all.byKey == nil {
		all.byKey = make(map[shardKey]*keyCharges)
	}
	all.byKey[k.key] = k
	return k
}

func (rf *refunds) ensureShard(i int) *shardCharges {
	if rf.byShard[i] == nil {
		rf.byShard[i] = new(shardCharges)
	}
	return rf.byShard[i]
}

func (rf *refunds) linkCharge(c *charge) {
	if c.perKey == nil {
		c.perKey = rf.ensureCharges(c.part, c.key.key)
		c.perKey.count++
		rf.byShard[rf.table.shardIndex(c.part)].queue.recordLinked(c)
	}
}

func (rf *refunds) addCharge(now Instant, c *charge) {
	i := rf.table.shardIndex(c.part)
	all := rf.ensureShard(i)
	if c.name != 0 || len(all.byKey) > 0 && all.byKey[c.key] != nil {
		rf.linkCharge(c)
		c.credits = *c.perKey.creditsOf(c)
	}
	rf.dropExpiredCharges(now, i, rf.count.Add(1) > maxCharges)
	all.queue.add(c)
	c.position.next = all.takes.added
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
func (rf *refunds) dropExpiredCharges(now Instant, i int, isFull bool) {
	all := rf.byShard[i]
	if all == nil {
		return
	}
	if isFull {
		rf.dropOldestCharge(i)
	}
	if now < all.nextExpiry {
		return
	}
	for c := all.queue.first(); c != nil && c.end() < now; c = all.queue.first() {
		rf.dropOldestCharge(i)
	}
	all.nextExpiry = now + Instant(HoldFor)
	if all.queue.first() != nil {
		all.nextExpiry = all.queue.first().end()
	}
}

func (rf *refunds) dropOldestCharge(i int) {
	q := &rf.byShard[i].queue
	switch c := q.first(); {
	case c == nil:
	case c.until == 0:
		rf.dropCharge(i, c.charge)
	default: // avoid reading the charge: releaseHold notices that it left the queue
		q.dropAt(q.head)
		rf.count.Add(-1)
	}
}

func (rf *refunds) dropCharge(i int, c *charge) {
	k := c.perKey
	rf.byShard[i].queue.drop(c)
	c.final = true
	rf.count.Add(-1)
	if k == nil {
		return
	}
	if k.named[c.name] == c {
		delete(k.named, c.name)
	}
	for _, by := range c.attempts {
		c.unindexImportedHold(by)
	}
	k.changes = slices.DeleteFunc(k.changes, func(h holdChange) bool { return h.charge == c })
	k.count--
	rf.byShard[i].dropIfUnused(k)
}

func (all *shardCharges) dropIfUnused(k *keyCharges) {
	if k.count == 0 && k.loweredAt <= all.queue.oldest() {
		delete(all.byKey, k.key)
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

func (rf *refunds) expireCharges(now Instant) {
	if rf.count.Load() == 0 {
		return
	}
	mustScan := int64(now) >= rf.scanAt.Load()
	if mustScan {
		rf.scanAt.Store(int64(now) + int64(chargeScanInterval))
	}
	rf.table.eachShard(func(i int, _ *shard) {
		rf.dropExpiredCharges(now, i, false)
		switch all := rf.byShard[i]; {
		case all == nil:
		case all.queue.first() == nil && len(all.merging) == 0 && all.canceled.haveExpired(now):
			rf.byShard[i] = nil
		case mustScan:
			for _, k := range all.byKey {
				all.dropIfUnused(k)
			}
		}
	})
}

// A chargeQueue is a FIFO of a shard's charges. Most are never read again, so it copies the fields
// needed to drop them without a cache miss.
type chargeQueue struct {
	charges []queuedCharge // valid from head, which is never a gap
	head    int
	added   uint64 // total ever added
}

// A queuedCharge caches charge.until, or 0 if the charge has keyCharges and must be read anyway.
type queuedCharge struct {
	charge *charge
	until  Instant
}

func (c *queuedCharge) end() Instant {
	if c.until != 0 {
		return c.until
	}
	return c.charge.until
}

func (q *chargeQueue) add(c *charge) {
	if q.head > len(q.charges)/2 {
		left := copy(q.charges, q.charges[q.head:])
		clear(q.charges[left:])
		q.charges, q.head = q.charges[:left], 0
	}
	c.number = q.added
	q.added++
	queued := queuedCharge{charge: c}
	if c.perKey == nil {
		queued.until = c.until
	}
	q.charges = append(q.charges, queued)
}

func (q *chargeQueue) indexOf(c *charge) int {
	at := len(q.charges) - int(q.added-c.number)
	if at < q.head || at >= len(q.charges) || q.charges[at].charge != c {
		return -1
	}
	return at
}

func (q *chargeQueue) first() *queuedCharge {
	if q.head == len(q.charges) {
		return nil
	}
	return &q.charges[q.head]
}

// oldest returns the oldest charge's number, or the next number if q is empty.
func (q *chargeQueue) oldest() uint64 { return q.added - uint64(len(q.charges)-q.head) }

// recordLinked records that c has gained keyCharges.
func (q *chargeQueue) recordLinked(c *charge) {
	if at := q.indexOf(c); at >= 0 {
		q.charges[at].until = 0
	}
}

func (q *chargeQueue) drop(c *charge) {
	if at := q.indexOf(c); at >= 0 {
		q.dropAt(at)
	}
}

func (q *chargeQueue) dropAt(at int) {
	q.charges[at] = queuedCharge{}
	for q.head < len(q.charges) && q.charges[q.head].charge == nil {
		q.head++
	}
}

// all yields the charges, oldest first. The caller may drop any while iterating.
func (q *chargeQueue) all() iter.Seq[*charge] {
	return func(yield func(*charge) bool) {
		for _, c := range q.charges[q.head:] {
			if c.charge != nil && !yield(c.charge) {
				return
			}
		}
	}
}
