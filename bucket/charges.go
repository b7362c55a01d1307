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

// For a check of several limits, a node asks all their holders at the same time. If one holder denies, the other
// holders must return their tokens. Meanwhile the client may disconnect, and send the check again with the same
// request IDs, to another node or to several. The rules for this are:
//
//   - Each attempt has a hold of its own on each of its charges. An attempt that gets a remembered answer holds the
//     charge of the attempt that was answered first.
//   - A charge gets a refund when the last attempt that holds it gives it up.
//   - A request that gets a remembered answer and belongs to no attempt makes the charge final.
//   - An attempt has succeeded if it does not give up its holds within HoldFor. Its charges then stay. So success
//     needs no message, and if a node dies in the middle of a check, nothing is refunded.
//   - Charges move with their partition, and the holds on Sync charges are replicated: see holdstate.go.

// HoldFor is the minimum time for which an attempt can give up its holds.
const HoldFor = 10 * time.Second

const (
	// unnamedFor is HoldFor for the Holds of TakeAll.
	unnamedFor = 2 * time.Minute

	// chargesMost is how many charges a Store keeps for refunds, some 250 bytes each. If there are more, the oldest
	// become final.
	chargesMost = 1 << 17

	// scanEvery is how often a Store looks for keyCharges that no charge needs. A scan reads those of all keys with a recent
	// Sync charge.
	scanEvery = HoldFor / 2
)

// A charge records what one request took, as long as a refund is possible.
type charge struct {
	siblings     *keyCharges // nil as long as the key needs none
	until        Instant     // when the last attempt that holds the charge counts as successful
	number       uint64      // of the shard's charges
	name         uint64      // its name among the key's charges, in all stores; 0 if it has no ID and no other store has it
	final        bool        // a refund is no longer possible, or has been given
	refunded     bool
	silent       bool // it is not replicated
	isReplicated bool // a replica may know which attempts hold it
	imported     bool // another store made it
	inOneCopy    bool // two copies of the bucket were merged, and only one has the charge: see merging.go

	key         shardKey // a copy that shares no memory with requests
	part        int
	id          string // of the request; "" if the request has none, or if only the charge's name is known
	plan        *limit.Plan
	receipt     limit.Receipt
	take        steps.Name // under a sliding window, 0 if it can get no refund
	credits     credits    // of the key, at the time of the charge
	round       uint64     // of the request's reservation, 0 for none
	givenBack   int64      // units that the refund returned
	copySlack   int64      // the maximum refund before a merge, in units; 0 once it is known which copies have the charge
	attempts    []Attempt
	attemptRoom [1]Attempt // for attempts
	gaveUp      []Attempt  // the last attempts that gave up this charge, or an earlier one with the same name
}

// gaveUpMost is how many attempts that gave up a charge are remembered. Messages are reordered by a few milliseconds at
// most, and a client does not disconnect that many times in so short a time.
const gaveUpMost = 16

// recordGivenUp records that an attempt gave c up.
func (c *charge) recordGivenUp(by Attempt) {
	if slices.Contains(c.gaveUp, by) {
		return
	}
	if len(c.gaveUp) == gaveUpMost {
		c.gaveUp = slices.Delete(c.gaveUp, 0, 1)
	}
	c.gaveUp = append(c.gaveUp, by)
}

// keyCharges is the bookkeeping for the charges of one key. Only two kinds of keys need it: a key that has a named
// charge, and a key whose debt was lowered after a charge.
type keyCharges struct {
	key       shardKey              // a copy that shares no memory with requests
	loweredAt uint64                // how many charges the shard had seen when the bucket's debt was last lowered
	count     int                   // charges in the queue
	here      credits               // for charges that were made here
	there     credits               // for imported charges
	named     map[uint64]*charge    // nil for none
	imported  map[Attempt][]*charge // the charges that an attempt holds by imported holds; nil for none
	refunds   []pastRefund          // the last ones under a limit that refills, the oldest first
	changes   []holdChange          // for replicas
}

// shardCharges has the charges of a shard. It is guarded by the shard's mu, and fills one cache line.
type shardCharges struct {
	queue      chargeQueue
	quietUntil Instant // no charge in the queue ends before this time

	byKey   map[shardKey]*keyCharges // nil for none
	merging map[uint32]*merging      // partitions of which a copy is being imported, by their number
}

// refunds has the charges of a Store that can still get a refund, and the holds of attempts on them. It reads the table, the plans
// and the extras, marks records as changed, and returns tokens to their buckets. It touches neither reservations nor
// remembered request IDs: Store.refundCharge undoes those.
type refunds struct {
	table   *table
	plans   *plans
	tracker *changeTracker
	extras  *extraTable

	byShard []*shardCharges // of each shard, nil for none; guarded by the shard's mu
	count   atomic.Int64    // of all charges
	scanAt  atomic.Int64    // the Instant from which expireCharges looks for unused keyCharges again
}

// chargeName returns the name of the charge of a request with id, or 0 if id is empty.
func chargeName(id string) uint64 {
	if id == "" {
		return 0
	}
	h := fnv.New64a()
	h.Write([]byte(id))
	return max(h.Sum64(), 1)
}

// Each method of refunds below, except expireCharges, requires that the caller has locked the shard. That is shard i, or
// the shard of partition part or of the charge.

// findCharges returns the keyCharges of key in partition part, nil if it has none.
func (rf *refunds) findCharges(part int, key string) *keyCharges {
	if all := rf.byShard[rf.table.shardIndex(part)]; all != nil {
		return all.byKey[shardKey{rf.table.numberOf(part), key}]
	}
	return nil
}

// findNamed returns the charge of key in partition part with that name, or nil.
func (rf *refunds) findNamed(part int, key string, name uint64) *charge {
	if k := rf.findCharges(part, key); k != nil {
		return k.named[name]
	}
	return nil
}

// hasCharges reports whether shard i may have charges.
func (rf *refunds) hasCharges(i int) bool { return rf.byShard[i] != nil }

// openCharges returns the keyCharges of key in partition part. It creates them if there are none.
func (rf *refunds) openCharges(part int, key string) *keyCharges {
	if k := rf.findCharges(part, key); k != nil {
		return k
	}
	k, all := &keyCharges{key: shardKey{rf.table.numberOf(part), strings.Clone(key)}}, rf.openShard(rf.table.shardIndex(part))
	if all.byKey == nil {
		all.byKey = make(map[shardKey]*keyCharges)
	}
	all.byKey[k.key] = k
	return k
}

// openShard returns the charges of shard i. It creates them if there are none.
func (rf *refunds) openShard(i int) *shardCharges {
	if rf.byShard[i] == nil {
		rf.byShard[i] = new(shardCharges)
	}
	return rf.byShard[i]
}

// linkCharge adds c to the keyCharges of its key.
func (rf *refunds) linkCharge(c *charge) {
	if c.siblings == nil {
		c.siblings = rf.openCharges(c.part, c.key.key)
		c.siblings.count++
		rf.byShard[rf.table.shardIndex(c.part)].queue.recordLinked(c)
	}
}

// addCharge adds c, which is new.
func (rf *refunds) addCharge(now Instant, c *charge) {
	i := rf.table.shardIndex(c.part)
	all := rf.openShard(i)
	if c.name != 0 || len(all.byKey) > 0 && all.byKey[c.key] != nil {
		rf.linkCharge(c)
		c.credits = *c.siblings.creditsOf(c)
	}
	rf.dropPastCharges(now, i, rf.count.Add(1) > chargesMost)
	all.queue.add(c)
	if c.name != 0 {
		c.siblings.listByName(c)
	}
}

// listByName records c as the charge with its name.
func (k *keyCharges) listByName(c *charge) {
	if k.named == nil {
		k.named = make(map[uint64]*charge)
	}
	if was := k.named[c.name]; was != nil {
		c.gaveUp = slices.Clone(was.gaveUp)
	}
	k.named[c.name] = c
}

// dropPastCharges drops the charges of shard i that can get no refund any more. If isFull is true, it drops at least
// one more.
func (rf *refunds) dropPastCharges(now Instant, i int, isFull bool) {
	all := rf.byShard[i]
	if all == nil {
		return
	}
	if isFull {
		rf.dropOldestCharge(i)
	}
	if now < all.quietUntil {
		return
	}
	for c := all.queue.first(); c != nil && c.end() < now; c = all.queue.first() {
		rf.dropOldestCharge(i)
	}
	all.quietUntil = now + Instant(HoldFor)
	if all.queue.first() != nil {
		all.quietUntil = all.queue.first().end()
	}
}

// dropOldestCharge drops the oldest charge of shard i, if there is one.
func (rf *refunds) dropOldestCharge(i int) {
	q := &rf.byShard[i].queue
	switch c := q.first(); {
	case c == nil:
	case c.until == 0:
		rf.dropCharge(i, c.charge)
	default: // the charge itself is not read: releaseHold will see that the queue does not have it
		q.dropAt(q.head)
		rf.count.Add(-1)
	}
}

// dropCharge makes c, in shard i, final and drops it.
func (rf *refunds) dropCharge(i int, c *charge) {
	k := c.siblings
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
		c.unlistImportedHold(by)
	}
	k.changes = slices.DeleteFunc(k.changes, func(h holdChange) bool { return h.charge == c })
	k.count--
	rf.byShard[i].dropIfUnused(k)
}

// dropIfUnused drops k if no charge needs it any more.
func (all *shardCharges) dropIfUnused(k *keyCharges) {
	if k.count == 0 && k.loweredAt <= all.queue.oldest() {
		delete(all.byKey, k.key)
	}
}

// dropPartition drops the charges of partition part.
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

// expireCharges drops all charges that can get no refund any more.
func (rf *refunds) expireCharges(now Instant) {
	if rf.count.Load() == 0 {
		return
	}
	mustScan := int64(now) >= rf.scanAt.Load()
	if mustScan {
		rf.scanAt.Store(int64(now) + int64(scanEvery))
	}
	rf.table.eachShard(func(i int, _ *shard) {
		rf.dropPastCharges(now, i, false)
		switch all := rf.byShard[i]; {
		case all == nil:
		case all.queue.first() == nil && len(all.merging) == 0:
			rf.byShard[i] = nil
		case mustScan:
			for _, k := range all.byKey {
				all.dropIfUnused(k)
			}
		}
	})
}

// A chargeQueue has the charges of a shard in order of age. Most charges are never read again, and are no longer in
// the processor's caches when they are dropped. Therefore the queue has copies of all fields that are needed to drop
// them.
type chargeQueue struct {
	charges []queuedCharge // valid from the index head on; the entry at head is never a gap
	head    int
	added   uint64 // number of charges that were ever added
}

// A queuedCharge is a charge with a copy of charge.until. The copy is 0 if the charge has keyCharges, because then the
// charge itself must be read to drop it.
type queuedCharge struct {
	charge *charge
	until  Instant
}

// end returns when the last attempt that holds the charge counts as successful.
func (c *queuedCharge) end() Instant {
	if c.until != 0 {
		return c.until
	}
	return c.charge.until
}

// add appends c and numbers it.
func (q *chargeQueue) add(c *charge) {
	if q.head > len(q.charges)/2 {
		left := copy(q.charges, q.charges[q.head:])
		clear(q.charges[left:])
		q.charges, q.head = q.charges[:left], 0
	}
	c.number = q.added
	q.added++
	queued := queuedCharge{charge: c}
	if c.siblings == nil {
		queued.until = c.until
	}
	q.charges = append(q.charges, queued)
}

// indexOf returns the index of c, -1 if it is not in the queue.
func (q *chargeQueue) indexOf(c *charge) int {
	at := len(q.charges) - int(q.added-c.number)
	if at < q.head || at >= len(q.charges) || q.charges[at].charge != c {
		return -1
	}
	return at
}

// first returns the oldest charge, nil if there is none.
func (q *chargeQueue) first() *queuedCharge {
	if q.head == len(q.charges) {
		return nil
	}
	return &q.charges[q.head]
}

// oldest returns the number of the oldest charge, or that of the next one if there is none.
func (q *chargeQueue) oldest() uint64 { return q.added - uint64(len(q.charges)-q.head) }

// recordLinked records that c has keyCharges from this time on.
func (q *chargeQueue) recordLinked(c *charge) {
	if at := q.indexOf(c); at >= 0 {
		q.charges[at].until = 0
	}
}

// drop removes c.
func (q *chargeQueue) drop(c *charge) {
	if at := q.indexOf(c); at >= 0 {
		q.dropAt(at)
	}
}

// dropAt removes the charge at the given index.
func (q *chargeQueue) dropAt(at int) {
	q.charges[at] = queuedCharge{}
	for q.head < len(q.charges) && q.charges[q.head].charge == nil {
		q.head++
	}
}

// all returns the charges, oldest first. The caller may drop any of them meanwhile.
func (q *chargeQueue) all() iter.Seq[*charge] {
	return func(yield func(*charge) bool) {
		for _, c := range q.charges[q.head:] {
			if c.charge != nil && !yield(c.charge) {
				return
			}
		}
	}
}
