package store

import (
	"fmt"

	"github.com/noriahq/noria/bucket"
)

// This file decides several requests atomically: it locks their shards, charges copies of their
// buckets, and commits if all are allowed.

// A workingCopy is one key's bucket in a txn. It is written back if all items are allowed.
type workingCopy struct {
	item       int           // the first item with the key
	record     *record       // nil if the key has no record; valid until another key gets one
	before     bucket.Bucket // under the item's limit
	bucket     bucket.Bucket
	waived     bucket.Waiver
	hasCost    bool // an item requests tokens
	replicated bool // such an item is not Ephemeral
	shared     bool // by the keys beyond Config.LimitKeys: see overflow.go
	slots      bool // a Concurrency limit, which has no bucket

	parks   bool // the key switches periods, so its debt is saved in a parked record: see parked.go
	resumes bool // the bucket includes a parked debt
}

// try decides with all shards locked. done is false if new keys do not fit.
func (tx *txn) try() (done bool, err error) {
	tx.lockShards()
	defer tx.unlockShards()
	for i := range tx.items {
		if tx.s.table.isFrozen(tx.items[i].Partition) {
			return false, ErrMoved
		}
		if tx.s.cold.awaits(tx.now, tx.s, tx.items[i].Partition, tx.items[i].Request) {
			return false, errAwaited
		}
		tx.s.closer.closeDue(tx.now, tx.items[i].Partition)
		if r := tx.items[i].Request; r.Cost > 0 || r.Reserve > 0 { // even a denied request may give its key another limit
			tx.s.markModified()
		}
	}
	if err := tx.loadBuckets(); err != nil {
		return false, err
	}
	if !tx.decide() {
		tx.reportLevels()
		tx.keepConverted()
		for i := range tx.items {
			item := &tx.items[i]
			tx.s.banDenied(tx.now, item.Partition, item.Request, &item.Decision)
			if !item.Decision.Allowed {
				tx.sample(item)
			}
		}
		return true, nil
	}
	return tx.commit()
}

func (tx *txn) lockShards() {
	for _, i := range tx.shards {
		tx.s.table.shards[i].mu.Lock()
		tx.now = max(tx.now, tx.s.minTime[i])
	}
}

func (tx *txn) unlockShards() {
	if tx.overflowLocked {
		tx.overflowLocked = false
		tx.s.overflow.mu.Unlock()
	}
	for _, i := range tx.shards {
		tx.s.table.shards[i].mu.Unlock()
	}
}

func (tx *txn) loadBuckets() error {
	tx.work = tx.work[:0]
	for i := range tx.items {
		item := &tx.items[i]
		if item.work = tx.findWork(i); item.work < len(tx.work) {
			first := &tx.items[tx.work[item.work].item]
			if first.Request.Limit != item.Request.Limit {
				return fmt.Errorf("%w: key %q under limits %q and %q",
					bucket.ErrConflict, item.Request.Key, first.Request.Limit, item.Request.Limit)
			}
			item.plan = first.plan
		} else if err := tx.loadBucket(i); err != nil {
			return err
		}
		if item.Request.Reserve > 0 {
			if err := tx.checkReservationKind(item); err != nil {
				return err
			}
		}
		w := &tx.work[item.work]
		w.hasCost = w.hasCost || item.Request.Cost > 0
		w.replicated = w.replicated || item.Request.Cost > 0 && item.Request.Durability != bucket.Ephemeral
	}
	return nil
}

// findWork returns the index of item i's key in tx.work, or len(tx.work).
func (tx *txn) findWork(i int) int {
	item := &tx.items[i]
	for w := range tx.work {
		first := &tx.items[tx.work[w].item]
		if first.tag == item.tag && first.Partition == item.Partition && first.Request.Key == item.Request.Key {
			return w
		}
	}
	return len(tx.work)
}

// loadBucket copies the bucket of item i, converted to the item's limit.
func (tx *txn) loadBucket(i int) (err error) {
	item := &tx.items[i]
	w := workingCopy{item: i, record: tx.s.table.shardOf(item.Partition).find(item.tag, item.Request.Key)}
	if tx.checked == 0 {
		if w.record == nil || hasMarker(item.Request.Key) || !tx.s.plans.at(w.record.plan()).Covers(item.Request) {
			return errUnchecked
		}
		item.plan = w.record.plan()
	}
	if tx.checked > 0 && tx.s.plans.at(item.plan).HasSlots() { // otherwise this is the plan of the record, which has no slots
		tx.loadSlots(w)
		return nil
	}
	if w.record != nil {
		tx.s.extras.refresh(tx.now, tx.s.table.shardIndex(item.Partition), w.record)
		w.before, w.waived = tx.s.extras.bucketUnder(tx.now, tx.s.table.shardIndex(item.Partition), w.record, item.plan)
	}
	if item.Request.Limit.Ban.First != 0 && item.Request.Cost > 0 {
		if err := tx.s.extras.checkBanRoom(tx.s.table.shardIndex(item.Partition), w.record, item.plan, item.Request); err != nil {
			tx.bansFull = tx.s.plans.at(item.plan)
			return err
		}
	}
	var parked *record
	if w.record == nil || w.record.plan() != item.plan {
		w.parks, parked = w.record != nil && tx.s.mustPark(tx.now, w.record, item.plan), tx.findParked(item)
	}
	switch {
	case parked != nil:
		w.before, w.resumes = tx.s.resumedBucket(tx.now, item.Partition, item.Request.Key, parked, w.before), true
	case w.record != nil:
	case tx.overflows(i):
		item.work, err = tx.shareBucket(i)
		return err
	default:
		w.before = tx.s.newBucket(tx.now, item.Partition, tx.s.plans.at(item.plan), item.Request.ColdStart)
	}
	w.bucket = w.before
	tx.work = append(tx.work, w)
	return nil
}

func (tx *txn) findParked(item *Item) *record {
	return tx.s.findParked(tx.now, item.Partition, item.tag, item.Request.Key, item.plan)
}

// decide takes from the copies, and reports whether every item is allowed.
func (tx *txn) decide() bool {
	all := true
	for i := range tx.items {
		item := &tx.items[i]
		item.Decision, item.receipt, item.renewed = bucket.Decision{}, bucket.Receipt{}, nil
		if !tx.recallDecision(i) && !tx.s.rejectUnknown(tx.now, item.Partition, tx.s.plans.at(item.plan), item.Request, &item.Decision) {
			tx.decideItem(item)
		}
		all = all && item.Decision.Allowed
	}
	return all
}

func (tx *txn) decideItem(item *Item) {
	r, d, w := item.Request, &item.Decision, &tx.work[item.work]
	i, plan := tx.s.table.shardIndex(item.Partition), tx.s.plans.at(item.plan)
	hasExtra := w.record != nil && w.record.bits&hasExtras != 0
	if hasExtra && tx.s.extras.isBanned(i, w.record) {
		*d = tx.s.extras.probe(tx.now, i, w.record, plan, w.bucket, r.Cost)
		return
	}
	w.bucket.TakeRequest(tx.now, plan, r, d)
	switch isTaken := d.Allowed && r.Cost > 0; {
	case isTaken:
		item.receipt = w.bucket.Receipt(plan, r.Cost).Without(tx.leasedUnits(item))
	case plan.Slides():
		*d = tx.s.extras.probe(tx.now, i, w.record, plan, w.bucket, r.Cost)
	}
	if w.slots {
		tx.setSlotTimes(item)
	}
	if !d.Allowed && hasExtra {
		tx.s.extras.find(i, w.record).leases.lowerRetryAfter(tx.now, r.Cost, d)
	}
	if !d.Allowed && r.Reserve > 0 {
		d.Reserved = tx.mayReturn(item)
	}
}

func (tx *txn) leasedUnits(item *Item) int64 {
	r := tx.work[item.work].record
	if r == nil || r.bits&hasExtras == 0 {
		return 0
	}
	return tx.s.plans.at(item.plan).Units(tx.s.extras.find(tx.s.table.shardIndex(item.Partition), r).leases.lent)
}

// recallDecision copies the decision of an earlier request with item i's ID and key, from the cache
// or this txn, and reports whether there was one.
func (tx *txn) recallDecision(i int) bool {
	item := &tx.items[i]
	if item.Request.ID == "" {
		return false
	}
	for j := range tx.items[:i] {
		if r := tx.items[j].Request; r.Cost > 0 && r.ID == item.Request.ID && r.Key == item.Request.Key {
			item.Decision = tx.items[j].Decision
			return true
		}
	}
	if tx.findRenewed(item) {
		return true
	}
	if tx.s.plans.at(item.plan).HasSlots() { // the ID can be used again when the slot is free
		return false
	}
	d, ok := tx.s.ids.lookup(tx.now, item.Partition, item.Request)
	if ok && item.Request.Reserve > 0 && tx.s.reservations.isUndone(tx.now, item.Partition, item.Request) {
		tx.s.ids.forget(item.Partition, item.Request.ID, item.Request.Key) // a replica may have missed that the refund freed the ID
		return false
	}
	if ok {
		item.Decision = d
	}
	return ok
}

// reportLevels resets allowed items' decisions to their prior levels, after another item was denied.
func (tx *txn) reportLevels() {
	for i := range tx.items {
		item := &tx.items[i]
		if !item.Decision.Allowed || item.Request.Cost == 0 {
			continue
		}
		w := &tx.work[item.work]
		level := tx.s.extras.probe(tx.now, tx.s.table.shardIndex(item.Partition), w.record, tx.s.plans.at(item.plan), w.before, 0)
		item.Decision.Remaining, item.Decision.ResetAfter = level.Remaining, level.ResetAfter
		item.receipt = (bucket.Receipt{})
		if w.slots {
			tx.setSlotTimes(item)
		}
	}
}

// keepConverted stores limit changes despite a denial. Given room, it also keeps buckets that start
// empty, so Reset can fill them.
func (tx *txn) keepConverted() {
	for i := range tx.work {
		tx.work[i].bucket = tx.work[i].before
	}
	if tx.checkQuotaRoom() != nil || !tx.s.capacity.makeRoom(tx.newKeyCount()) {
		for i := range tx.work {
			switch w := &tx.work[i]; {
			case w.record == nil:
				w.bucket = bucket.Bucket{}
			case w.parks:
				w.hasCost = false // the key stays under its limit, because its debt cannot be parked
			}
		}
	}
	tx.writeBuckets()
}

func (tx *txn) commit() (done bool, err error) {
	if err := tx.checkQuotaRoom(); err != nil {
		return false, err
	}
	if added := tx.newKeyCount(); !tx.s.capacity.makeRoom(added) {
		if added > tx.s.capacity.maxKeys {
			return false, tx.s.capacity.errNoRoom()
		}
		return false, nil
	}
	if err := tx.makeReservationRoom(); err != nil {
		tx.s.capacity.releaseRoom(tx.newKeyCount())
		return false, err
	}
	tx.writeBuckets()
	for i := range tx.items {
		tx.finishItem(&tx.items[i])
	}
	return true, nil
}

func (tx *txn) newKeyCount() int64 {
	added := int64(0)
	for i := range tx.work {
		if w := &tx.work[i]; w.isNew() || w.parks && w.hasCost {
			added++
		}
	}
	return added
}

func (w *workingCopy) isNew() bool {
	return w.record == nil && w.hasCost && w.bucket != (bucket.Bucket{}) && !w.slots && !w.shared
}

func (tx *txn) writeBuckets() {
	tx.parkDebts()
	for i := range tx.work { // first, because adding a record moves others
		w := &tx.work[i]
		if w.shared && w.hasCost {
			tx.writeShared(w)
		}
		if w.record == nil || !w.hasCost {
			continue
		}
		item := &tx.items[w.item]
		tx.s.writeBucket(tx.now, item.Partition, w.record, item.plan, w.bucket, w.waived, !w.replicated)
	}
	for i := range tx.work {
		w := &tx.work[i]
		if !w.isNew() {
			continue
		}
		item := &tx.items[w.item]
		r := tx.s.addRecord(tx.now, item.Partition, item.tag, item.Request.Key, item.plan, w.bucket)
		if !w.resumes {
			tx.s.extras.assumed.set(tx.s.table.shardIndex(item.Partition), r, w.before)
		}
		if w.replicated {
			tx.s.tracker.markChanged(item.Partition, r, 0)
		}
	}
	tx.unparkDebts()
}

func (tx *txn) parkDebts() {
	for i := range tx.work {
		if w := &tx.work[i]; w.parks && w.hasCost {
			tx.s.park(tx.now, tx.items[w.item].Partition, w.record)
			tx.reloadRecords()
		}
	}
}

// reloadRecords refreshes pointers after records may have moved.
func (tx *txn) reloadRecords() {
	for i := range tx.work {
		if w := &tx.work[i]; w.record != nil {
			w.record = tx.s.table.find(tx.items[w.item].Partition, tx.items[w.item].Request.Key)
		}
	}
}

func (tx *txn) unparkDebts() {
	for i := range tx.work {
		w := &tx.work[i]
		if !w.resumes || !w.hasCost {
			continue
		}
		item := &tx.items[w.item]
		if r, p := tx.s.table.find(item.Partition, item.Request.Key), tx.findParked(item); r != nil && p != nil {
			tx.s.unpark(tx.now, item.Partition, r, p)
		}
	}
}

// finishItem records item's reservation, request ID and refundable charge.
func (tx *txn) finishItem(item *Item) {
	r := item.Request
	round := uint64(0)
	if r.Reserve > 0 {
		round = tx.reserve(item)
	}
	if r.ID != "" && !tx.work[item.work].slots {
		tx.s.ids.remember(tx.now, item.Partition, r, &item.Decision)
		if r.Durability != bucket.Ephemeral && item.receipt.Units() > 0 {
			if rec := tx.s.table.shardOf(item.Partition).find(item.tag, r.Key); rec != nil {
				tx.s.queueID(item.Partition, rec, r.ID)
			}
		}
	}
	tx.sample(item)
	if r.ID != "" || tx.by != (Attempt{}) { // it may be retried or refunded
		tx.holdCharge(item, round)
	}
}

// sample counts item toward the hot keys.
func (tx *txn) sample(item *Item) {
	if weight := tx.s.table.shardOf(item.Partition).sample(); weight != 0 && !IsBookkeeping(item.Request.Key) {
		tx.s.top.Add(item.Request.Key, weight)
	}
}
