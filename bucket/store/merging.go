package store

import (
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/internal/steps"
)

// When two copies of a bucket merge by keeping the larger debt, a refund must not erase the other
// copy's spend. So a charge that only one copy has is refunded at most down to the other copy's
// debt. A charge from before they diverged is in both, and is refunded in full.

// A pendingMerge is a partition import in progress: first buckets, then holds, the rights to refund
// their charges.
type pendingMerge struct {
	wasEmpty bool                    // no local buckets, so there is only one copy
	owed     map[shardKey]int64      // local debts before the merge
	steps    map[shardKey]*steps.Log // incoming logs of the sliding windows that also exist locally
}

// The methods below, except beginMerge, require the shard lock.

func (rf *refunds) beginMerge(part int) {
	sh := rf.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	all, number := rf.ensureShard(rf.table.shardIndex(part)), rf.table.numberOf(part)
	if all.merging[number] != nil {
		return
	}
	if all.merging == nil {
		all.merging = make(map[uint32]*pendingMerge)
	}
	all.merging[number] = &pendingMerge{wasEmpty: sh.count(number, rf.table.width) == 0}
}

func (rf *refunds) endMerge(part int) {
	all := rf.byShard[rf.table.shardIndex(part)]
	if all == nil || all.merging[rf.table.numberOf(part)] == nil {
		return
	}
	delete(all.merging, rf.table.numberOf(part))
	for c := range all.queue.all() {
		if c.part == part {
			c.copySlack = 0
		}
	}
	if all.queue.first() == nil && len(all.merging) == 0 && len(all.canceled) == 0 { // most imports have no charges
		rf.byShard[rf.table.shardIndex(part)] = nil
	}
}

// recordMerge takes the local and incoming debts before the merge, in units. Until the copy's holds
// are imported, all local charges count as inOneCopy.
func (rf *refunds) recordMerge(now bucket.Instant, part int, r *record, owed, incoming int64) {
	i := rf.table.shardIndex(part)
	all, key := rf.ensureShard(i), rf.table.shardKey(r)
	m := all.merging[key.number]
	if m == nil || m.wasEmpty {
		return
	}
	key.key = strings.Clone(key.key)
	if m.owed == nil {
		m.owed = map[shardKey]int64{}
	}
	m.owed[key] = owed
	owes := rf.extras.owed(now, i, r)
	for c := range all.queue.all() {
		if c.perKey.key != key || c.final || !compatiblePlans(rf.plans.at(r.plan()), c.plan) {
			continue
		}
		c.copySlack = rf.maxRefund(now, r, c)
		rf.boundRefund(now, r, c, min(c.copySlack, owes-incoming))
		c.inOneCopy = true
	}
}

// Merging sliding windows keeps the refunds of both copies. Refunding a charge again would return
// the tokens of other requests in the same step (time slice). So a charge stays refundable only if
// its copy has seen all refunds of that step.

// recordStepMerge is recordMerge for a sliding window. Call it before merging the logs.
func (rf *refunds) recordStepMerge(part int, r *record, here, incoming *steps.Log) {
	all, key := rf.ensureShard(rf.table.shardIndex(part)), rf.table.shardKey(r)
	if m := all.merging[key.number]; m != nil {
		if m.steps == nil {
			m.steps = map[shardKey]*steps.Log{}
		}
		m.steps[shardKey{key.number, strings.Clone(key.key)}] = incoming
	}
	for c := range all.queue.all() {
		if c.perKey.key == key && incoming.Returned(c.take) > here.Returned(c.take) {
			c.take = 0
		}
	}
}

// refundableTake returns h.take, or 0 if it may have been refunded here.
func (rf *refunds) refundableTake(part int, h *holdState) steps.TakeID {
	i, key := rf.table.shardIndex(part), shardKey{rf.table.numberOf(part), h.key}
	if m := rf.ensureShard(i).merging[key.number]; m != nil && m.steps[key] != nil {
		if merged := rf.extras.steps.load(i, rf.table.find(part, h.key)); merged.Returned(h.take) > m.steps[key].Returned(h.take) {
			return 0
		}
	}
	return h.take
}

// boundRefund sets c's maximum refund to slack units.
func (rf *refunds) boundRefund(now bucket.Instant, r *record, c *charge, slack int64) {
	c.setRefundable(r.bucket.ReceiptOf(now, c.plan, c.receipt.Units(), slack), slack)
}

// confirmInBothCopies records that the last merged copy also has c, with a maximum refund of least
// units.
func (rf *refunds) confirmInBothCopies(now bucket.Instant, c *charge, least int64) {
	r := rf.table.find(c.part, c.perKey.key.key)
	if c.copySlack == 0 || r == nil || !compatiblePlans(rf.plans.at(r.plan()), c.plan) {
		return
	}
	rf.boundRefund(now, r, c, min(c.copySlack, least))
	c.inOneCopy, c.copySlack = false, 0
}
