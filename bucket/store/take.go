package store

import (
	"errors"
	"hash/maphash"
	"slices"

	"github.com/noriahq/noria/bucket"
)

// This file has the entry points for checks. The fast path finds the record by its tag (a hash of
// the key) and reuses its plan (the compiled limit). Everything else runs as a transaction: see
// txn.go.

// Take decides r and, if allowed, takes its cost. Errors wrap ErrKey, ErrLimit, ErrCost, ErrID or
// ErrReserve for an invalid request, ErrMoved if the partition is not held here, and ErrFull if a
// new key does not fit. On error, nothing is taken. Take does not retain r's strings.
func (s *Store) Take(now bucket.Instant, part int, r *bucket.Request) (d bucket.Decision, err error) {
	err = s.takeIntoZero(now, part, r, &d)
	return d, err
}

// TakeInto is like Take, but writes to *d, which saves a copy (about 5 ns). On error, *d is zero.
func (s *Store) TakeInto(now bucket.Instant, part int, r *bucket.Request, d *bucket.Decision) error {
	*d = bucket.Decision{}
	return s.takeIntoZero(now, part, r, d)
}

// takeIntoZero requires a zeroed *d.
func (s *Store) takeIntoZero(now bucket.Instant, part int, r *bucket.Request, d *bucket.Decision) error {
	if !s.table.hasPartition(part) {
		return ErrMoved
	}
	number := s.table.numberOf(part)
	tag := tagOf(number, s.table.width, maphash.String(s.table.seed, r.Key))
	sh, isLocked := s.table.shardOf(part), true
	sh.mu.Lock()
	defer func() {
		if isLocked { // only after a panic, which must not block other callers
			sh.mu.Unlock()
		}
	}()
	if rec := sh.find(tag, r.Key); rec != nil && !sh.isFrozen(number) && !hasMarker(r.Key) {
		if plan := s.plans.at(rec.plan()); plan.Covers(r) && !s.mayBeUnknown(r) && !needsClosing(plan, r.Key) {
			if rec.bits&hasExtras == 0 && !s.refunds.hasCharges(s.table.shardIndex(part)) {
				rec.bucket.TakeRequest(now, plan, r, d)
			} else {
				s.takeWithExtras(now, s.table.shardIndex(part), rec, r, d)
			}
			if d.Allowed && r.Cost > 0 {
				s.markModified()
				if s.tracker.isOn() && rec.bits&changed == 0 && r.Durability != bucket.Ephemeral {
					s.tracker.listChanged(s.table.shardIndex(part), rec)
				}
			}
			weight := sh.sample()
			isLocked = false
			sh.mu.Unlock()
			if weight != 0 && !IsBookkeeping(r.Key) {
				s.top.Add(r.Key, weight)
			}
			return nil
		}
	}
	isFrozen := sh.isFrozen(number)
	isLocked = false
	sh.mu.Unlock()
	return s.takeSlow(now, part, r, d, isFrozen)
}

// takeWithExtras requires the shard lock.
func (s *Store) takeWithExtras(now bucket.Instant, i int, rec *record, r *bucket.Request, d *bucket.Decision) {
	s.extras.refresh(now, i, rec)
	if s.extras.isBanned(i, rec) {
		*d = s.extras.probe(now, i, rec, s.plans.at(rec.plan()), rec.bucket, r.Cost)
		return
	}
	next := rec.bucket
	next.TakeRequest(now, s.plans.at(rec.plan()), r, d)
	if d.Delay > 0 {
		s.refunds.recordDebt(now, i, rec, next)
	}
	rec.bucket = next
	if !d.Allowed && rec.bits&hasExtras != 0 {
		s.extras.find(i, rec).leases.lowerRetryAfter(now, r.Cost, d)
	}
}

// takeSlow validates and decides requests with a new key, a changed limit, an ID or invalid fields.
func (s *Store) takeSlow(now bucket.Instant, part int, r *bucket.Request, d *bucket.Decision, isFrozen bool) error {
	switch {
	case r.Limit.Window == bucket.DenyAll && r.Check() == nil:
		*d = bucket.Denied()
		return nil
	case isFrozen:
		return ErrMoved
	}
	tx := s.newTxn()
	defer tx.release()
	tx.request = *r // keeps r from escaping to the heap
	tx.item[0] = Item{Partition: part, Request: &tx.request}
	if err := tx.begin(now, tx.item[:]); err != nil {
		return err
	}
	if err := tx.runChecked(); err != nil {
		return err
	}
	*d = tx.item[0].Decision
	return nil
}

// Check is r.Check. It is faster if s knows the limit.
func (s *Store) Check(r *bucket.Request) error {
	if s.plans.isRecent(&r.Limit) {
		return bucket.CheckBesidesLimit(r)
	}
	number, err := s.plans.acquire(r.Limit)
	if err != nil {
		return err
	}
	s.plans.release(number)
	return bucket.CheckBesidesLimit(r)
}

// An Item is one request of an all-or-nothing check.
type Item struct {
	Partition int
	Request   *bucket.Request
	Decision  bucket.Decision // set by TakeAll

	tag     uint32
	plan    planNumber     // referenced by the txn or the key's record
	work    int            // index into txn.work
	receipt bucket.Receipt // of the tokens taken
	renewed *reservation
}

// TakeAll atomically takes the costs of all items or none. If it denies one, the others are Allowed
// and report their levels. It returns the errors of Take, and ErrConflict if a key has two limits.
// With hold, it returns Holds that let Refund undo the call for at least two minutes.
func (s *Store) TakeAll(now bucket.Instant, items []Item, hold bool) ([]Hold, error) {
	var by Attempt
	if hold {
		by.Number = s.attempts.Add(1)
	}
	return s.TakeFor(now, items, by)
}

// TakeFor is TakeAll for a check that spans nodes. It returns one Hold, valid for HoldFor, per new
// or deduplicated charge. A charge shared with an earlier attempt is refunded only after both
// release it. The zero Attempt gets no Holds, and its charges are final.
func (s *Store) TakeFor(now bucket.Instant, items []Item, by Attempt) ([]Hold, error) {
	tx := s.newTxn()
	defer tx.release()
	tx.by = by
	err := tx.run(now, items)
	return tx.holds, err
}

// A txn is one call of TakeAll or takeSlow, with inline storage for the latter. Pooling saves four
// allocations.
type txn struct {
	s              *Store
	now            bucket.Instant
	items          []Item
	request        bucket.Request
	item           [1]Item
	shards         []int         // sorted and unique
	work           []workingCopy // one per key
	by             Attempt       // the zero Attempt if nothing can be refunded
	holds          []Hold
	charges        []charge // preallocated storage for holds
	overflowLocked bool
	checked        int // items validated so far, each referencing its plan

	hasAskedForRoom bool // an earlier try returned errQuotaRoom, so a quota has been evicted

	bansFull *bucket.Plan // of the item that got ErrBansFull, or nil
}

func (s *Store) newTxn() *txn {
	tx, ok := s.txns.Get().(*txn)
	if !ok {
		tx = new(txn)
	}
	tx.s = s
	return tx
}

func (tx *txn) release() {
	for i := range tx.items[:tx.checked] {
		tx.s.plans.release(tx.items[i].plan)
	}
	s := tx.s
	clear(tx.work)
	*tx = txn{shards: tx.shards[:0], work: tx.work[:0]}
	s.txns.Put(tx)
}

// errUnchecked means that a request needs the slow path.
var errUnchecked = errors.New("request has to be checked")

// run decides items. Usually their buckets exist under the same limits, which makes validation
// unnecessary and takes a third of the time.
func (tx *txn) run(now bucket.Instant, items []Item) error {
	if err := tx.begin(now, items); err != nil {
		return err
	}
	if _, err := tx.try(); !errors.Is(err, errUnchecked) {
		return err
	}
	return tx.runChecked()
}

// runChecked validates each request first.
func (tx *txn) runChecked() error {
	if err := tx.checkRequests(); err != nil {
		return err
	}
	err := tx.s.retryWithRoom(tx.now, tx.try)
	if errors.Is(err, errQuotaRoom) {
		tx.reportRejectedQuota()
	}
	if tx.bansFull != nil {
		tx.s.onQuotaRejected(tx.bansFull.Limit())
	}
	return err
}

func (tx *txn) begin(now bucket.Instant, items []Item) error {
	tx.now, tx.items, tx.hasAskedForRoom = now, items, false
	for i := range tx.items {
		item := &tx.items[i]
		if !tx.s.table.hasPartition(item.Partition) {
			return ErrMoved
		}
		item.tag = tx.s.table.requestTag(item.Partition, item.Request.Key)
		tx.shards = append(tx.shards, tx.s.table.shardIndex(item.Partition))
	}
	if len(tx.shards) > 1 {
		slices.Sort(tx.shards)
		tx.shards = slices.Compact(tx.shards)
	}
	return nil
}

func (tx *txn) checkRequests() error {
	for i := range tx.items {
		item := &tx.items[i]
		plan, err := tx.s.plans.acquire(item.Request.Limit)
		if err != nil {
			return err
		}
		item.plan, tx.checked = plan, i+1
		if err := bucket.CheckBesidesLimit(item.Request); err != nil {
			return err
		}
	}
	return nil
}
