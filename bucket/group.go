package bucket

import (
	"fmt"

	"github.com/noriahq/noria/bucket/limit"
)

// A work is the working copy of one key's bucket in a group. It is written back if all items are allowed.
type work struct {
	item   int          // the first item with the key
	record *record      // nil if the key has no record; valid until another key gets one
	before limit.Bucket // under the item's limit
	bucket limit.Bucket
	waived limit.Waiver // part of the bucket's debt that is waived
	asked  bool         // whether an item asks for tokens
	loud   bool         // whether an item that asks for tokens is replicated
	shared bool         // whether other keys share the bucket: see crowd.go
	slots  bool         // whether the key has no bucket because it is under a Concurrency limit

	parks   bool // whether the key leaves a period, and has to park its debt: see parked.go
	resumes bool // whether the bucket includes a parked debt
}

// try decides with all shards locked. done is false if there is no room for the keys that it would add.
func (g *group) try() (done bool, err error) {
	g.lockShards()
	defer g.unlockShards()
	for i := range g.items {
		if g.s.table.isFrozen(g.items[i].Partition) {
			return false, ErrMoved
		}
		g.s.closer.closeDue(g.now, g.items[i].Partition)
		if r := g.items[i].Request; r.Cost > 0 || r.Reserve > 0 { // even a denied request may give its key another limit
			g.s.markModified()
		}
	}
	if err := g.loadBuckets(); err != nil {
		return false, err
	}
	if !g.decide() {
		g.showLevels()
		g.keepConverted()
		for i := range g.items {
			g.s.banDenied(g.now, g.items[i].Partition, g.items[i].Request, &g.items[i].Decision)
		}
		return true, nil
	}
	return g.commit()
}

func (g *group) lockShards() {
	for _, i := range g.shards {
		g.s.table.shards[i].mu.Lock()
		g.now = max(g.now, g.s.seen[i])
	}
}

func (g *group) unlockShards() {
	if g.sharing {
		g.sharing = false
		g.s.crowds.mu.Unlock()
	}
	for _, i := range g.shards {
		g.s.table.shards[i].mu.Unlock()
	}
}

// loadBuckets copies the buckets of the items' keys.
func (g *group) loadBuckets() error {
	g.work = g.work[:0]
	for i := range g.items {
		item := &g.items[i]
		if item.work = g.findWork(i); item.work < len(g.work) {
			first := &g.items[g.work[item.work].item]
			if first.Request.Limit != item.Request.Limit {
				return fmt.Errorf("%w: key %q under limits %q and %q", ErrConflict, item.Request.Key, first.Request.Limit, item.Request.Limit)
			}
			item.plan = first.plan
		} else if err := g.loadBucket(i); err != nil {
			return err
		}
		if item.Request.Reserve > 0 {
			if err := g.checkReservationKind(item); err != nil {
				return err
			}
		}
		w := &g.work[item.work]
		w.asked = w.asked || item.Request.Cost > 0
		w.loud = w.loud || item.Request.Cost > 0 && item.Request.Durability != Ephemeral
	}
	return nil
}

// findWork returns the index in g.work of item i's key, or len(g.work) if the key has no entry.
func (g *group) findWork(i int) int {
	item := &g.items[i]
	for w := range g.work {
		first := &g.items[g.work[w].item]
		if first.tag == item.tag && first.Partition == item.Partition && first.Request.Key == item.Request.Key {
			return w
		}
	}
	return len(g.work)
}

// loadBucket copies the bucket of item i, converted to the item's limit.
func (g *group) loadBucket(i int) (err error) {
	item := &g.items[i]
	w := work{item: i, record: g.s.table.shardOf(item.Partition).find(item.tag, item.Request.Key)}
	if g.checked == 0 {
		if w.record == nil || !g.s.plans.at(w.record.plan()).Covers(item.Request) {
			return errUnchecked
		}
		item.plan = w.record.plan()
	}
	if g.checked > 0 && g.s.plans.at(item.plan).HasSlots() { // otherwise this is the plan of the record, which has no slots
		g.loadSlots(w)
		return nil
	}
	if w.record != nil {
		g.s.extras.refresh(g.now, g.s.table.shardIndex(item.Partition), w.record)
		w.before, w.waived = g.s.extras.bucketUnder(g.now, g.s.table.shardIndex(item.Partition), w.record, item.plan)
	}
	if item.Request.Limit.Ban.First != 0 && item.Request.Cost > 0 {
		if err := g.s.extras.checkBanRoom(g.s.table.shardIndex(item.Partition), w.record, item.plan, item.Request); err != nil {
			g.bansFull = g.s.plans.at(item.plan)
			return err
		}
	}
	var parked *record
	if w.record == nil || w.record.plan() != item.plan {
		w.parks, parked = w.record != nil && g.s.mustPark(g.now, w.record, item.plan), g.findParked(item)
	}
	switch {
	case parked != nil:
		w.before, w.resumes = g.s.resumedBucket(g.now, item.Partition, item.Request.Key, parked, w.before), true
	case w.record != nil:
	case g.isCrowded(i):
		item.work, err = g.shareBucket(i)
		return err
	default:
		w.before = g.s.newBucket(g.now, item.Partition, g.s.plans.at(item.plan), item.Request.ColdStart)
	}
	w.bucket = w.before
	g.work = append(g.work, w)
	return nil
}

// findParked returns the record in which item's key has parked a debt of the period of item's limit, or nil.
func (g *group) findParked(item *Item) *record {
	return g.s.findParked(g.now, item.Partition, item.tag, item.Request.Key, item.plan)
}

// decide takes from the copies, and reports whether every item is allowed.
func (g *group) decide() bool {
	all := true
	for i := range g.items {
		item := &g.items[i]
		item.Decision, item.receipt, item.renewed = Decision{}, limit.Receipt{}, nil
		if !g.recallDecision(i) && !g.s.refuseUnknown(g.now, item.Partition, g.s.plans.at(item.plan), item.Request, &item.Decision) {
			g.decideItem(item)
		}
		all = all && item.Decision.Allowed
	}
	return all
}

// decideItem decides on an item that has no earlier decision.
func (g *group) decideItem(item *Item) {
	r, d, w := item.Request, &item.Decision, &g.work[item.work]
	i, plan := g.s.table.shardIndex(item.Partition), g.s.plans.at(item.plan)
	hasExtra := w.record != nil && w.record.bits&hasExtras != 0
	if hasExtra && g.s.extras.isBanned(i, w.record) {
		*d = g.s.extras.probe(g.now, i, w.record, plan, w.bucket, r.Cost)
		return
	}
	w.bucket.TakeRequest(g.now, plan, r, d)
	switch isTaken := d.Allowed && r.Cost > 0; {
	case isTaken && g.needsReceipt(r):
		item.receipt = w.bucket.Receipt(plan, r.Cost).Without(g.lentUnits(item))
	case !isTaken && plan.Slides():
		*d = g.s.extras.probe(g.now, i, w.record, plan, w.bucket, r.Cost)
	}
	if w.slots {
		g.setSlotTimes(item)
	}
	if !d.Allowed && hasExtra {
		g.s.extras.find(i, w.record).leases.lowerRetryAfter(g.now, r.Cost, d)
	}
	if !d.Allowed && r.Reserve > 0 {
		d.Reserved = g.mayReturn(item)
	}
}

// needsReceipt reports whether the charge for r has to be remembered: for a refund, a repetition or a settlement. A reservation
// always has an ID.
func (g *group) needsReceipt(r *Request) bool { return r.ID != "" || g.by != (Attempt{}) }

// lentUnits returns the units of item's bucket that are lent. The bucket owes at least as much.
func (g *group) lentUnits(item *Item) int64 {
	r := g.work[item.work].record
	if r == nil || r.bits&hasExtras == 0 {
		return 0
	}
	return g.s.plans.at(item.plan).Units(g.s.extras.find(g.s.table.shardIndex(item.Partition), r).leases.lent)
}

// recallDecision looks for an earlier request with the ID and key of item i, in memory or among the items before it.
// If there is one, it copies that decision to item i and returns true.
func (g *group) recallDecision(i int) bool {
	item := &g.items[i]
	if item.Request.ID == "" {
		return false
	}
	for j := range g.items[:i] {
		if r := g.items[j].Request; r.Cost > 0 && r.ID == item.Request.ID && r.Key == item.Request.Key {
			item.Decision = g.items[j].Decision
			return true
		}
	}
	if g.findRenewed(item) {
		return true
	}
	if g.s.plans.at(item.plan).HasSlots() { // the ID can be used again when the slot is free
		return false
	}
	d, ok := g.s.ids.recall(g.now, item.Partition, item.Request)
	if ok && item.Request.Reserve > 0 && g.s.reservations.isUndone(g.now, item.Partition, item.Request) {
		g.s.ids.forget(item.Partition, item.Request.ID, item.Request.Key) // a replica may have missed that the refund freed the ID
		return false
	}
	if ok {
		item.Decision = d
	}
	return ok
}

// showLevels sets the decisions on the allowed items to the levels that their buckets had before the check. Nothing is
// taken, because another item was denied.
func (g *group) showLevels() {
	for i := range g.items {
		item := &g.items[i]
		if !item.Decision.Allowed || item.Request.Cost == 0 {
			continue
		}
		w := &g.work[item.work]
		level := g.s.extras.probe(g.now, g.s.table.shardIndex(item.Partition), w.record, g.s.plans.at(item.plan), w.before, 0)
		item.Decision.Remaining, item.Decision.ResetAfter = level.Remaining, level.ResetAfter
		item.receipt = (limit.Receipt{})
		if w.slots {
			g.setSlotTimes(item)
		}
	}
}

// keepConverted writes the buckets back even though an item was denied, because the items' limits apply to them from
// now on. If there is room, it also keeps the buckets of keys that begin empty, so that a Reset can fill them.
func (g *group) keepConverted() {
	for i := range g.work {
		g.work[i].bucket = g.work[i].before
	}
	if g.checkQuotaRoom() != nil || !g.s.capacity.makeRoom(g.added()) {
		for i := range g.work {
			switch w := &g.work[i]; {
			case w.record == nil:
				w.bucket = limit.Bucket{}
			case w.parks:
				w.asked = false // the key stays under its limit, because its debt cannot be parked
			}
		}
	}
	g.writeBuckets()
}

// commit writes the copies back. done is false if there is no room for new keys.
func (g *group) commit() (done bool, err error) {
	if err := g.checkQuotaRoom(); err != nil {
		return false, err
	}
	if added := g.added(); !g.s.capacity.makeRoom(added) {
		if added > g.s.capacity.maxKeys {
			return false, g.s.capacity.errNoRoom()
		}
		return false, nil
	}
	if err := g.makeReservationRoom(); err != nil {
		g.s.capacity.releaseRoom(g.added())
		return false, err
	}
	g.writeBuckets()
	for i := range g.items {
		g.finishItem(&g.items[i])
	}
	return true, nil
}

// added returns how many keys writeBuckets adds.
func (g *group) added() int64 {
	added := int64(0)
	for i := range g.work {
		if w := &g.work[i]; w.isNew() || w.parks && w.asked {
			added++
		}
	}
	return added
}

// isNew reports whether w's key gets a record.
func (w *work) isNew() bool {
	return w.record == nil && w.asked && w.bucket != (limit.Bucket{}) && !w.slots && !w.shared
}

// writeBuckets writes back the copies of those buckets from which items asked for tokens.
func (g *group) writeBuckets() {
	g.parkDebts()
	for i := range g.work { // before the other loop, because adding a record moves other records
		w := &g.work[i]
		if w.shared && w.asked {
			g.writeShared(w)
		}
		if w.record == nil || !w.asked {
			continue
		}
		item := &g.items[w.item]
		g.s.writeBucket(g.now, item.Partition, w.record, item.plan, w.bucket, w.waived, !w.loud)
	}
	for i := range g.work {
		w := &g.work[i]
		if !w.isNew() {
			continue
		}
		item := &g.items[w.item]
		r := g.s.addRecord(g.now, item.Partition, item.tag, item.Request.Key, item.plan, w.bucket)
		if !w.resumes {
			g.s.extras.assumed.set(g.s.table.shardIndex(item.Partition), r, w.before)
		}
		if w.loud {
			g.s.tracker.markChanged(item.Partition, r, 0)
		}
	}
	g.unparkDebts()
}

// parkDebts parks the debts of the keys that leave their periods.
func (g *group) parkDebts() {
	for i := range g.work {
		if w := &g.work[i]; w.parks && w.asked {
			g.s.park(g.now, g.items[w.item].Partition, w.record)
			g.findRecordsAgain()
		}
	}
}

// findRecordsAgain updates the records in g.work, after they may have moved.
func (g *group) findRecordsAgain() {
	for i := range g.work {
		if w := &g.work[i]; w.record != nil {
			w.record = g.s.table.find(g.items[w.item].Partition, g.items[w.item].Request.Key)
		}
	}
}

// unparkDebts drops the parked records whose debts were written to the buckets of their keys.
func (g *group) unparkDebts() {
	for i := range g.work {
		w := &g.work[i]
		if !w.resumes || !w.asked {
			continue
		}
		item := &g.items[w.item]
		if r, p := g.s.table.find(item.Partition, item.Request.Key), g.findParked(item); r != nil && p != nil {
			g.s.unpark(g.now, item.Partition, r, p)
		}
	}
}

// finishItem records the effects of the charge for item: its reservation, its ID, and the hold of the group's
// attempt.
func (g *group) finishItem(item *Item) {
	r := item.Request
	round := uint64(0)
	if r.Reserve > 0 {
		round = g.reserve(item)
	}
	if r.ID != "" && !g.work[item.work].slots {
		g.s.ids.remember(g.now, item.Partition, r, &item.Decision)
		if r.Durability != Ephemeral && item.receipt.Units() > 0 {
			if rec := g.s.table.shardOf(item.Partition).find(item.tag, r.Key); rec != nil {
				g.s.queueID(item.Partition, rec, r.ID)
			}
		}
	}
	if weight := g.s.table.shardOf(item.Partition).sample(); weight != 0 && !IsBookkeeping(r.Key) {
		g.s.top.Add(r.Key, weight)
	}
	if g.needsReceipt(r) {
		g.holdCharge(item, round)
	}
}
