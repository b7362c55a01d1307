package bucket

import (
	"strings"

	"github.com/noriahq/noria/bucket/internal/steps"
)

// When two copies of a bucket are merged after a network partition, the larger debt counts: see Store.Import. The debt
// of one copy does not include charges that only the other copy has. Therefore a refund of such a charge can lower the
// debt no further than to the debt of the other copy. A charge from before the network partition is in both copies, so
// it is refunded in full.

// merging is the import of a copy of a partition. Its buckets are imported first, and then the holds on their
// charges.
type merging struct {
	isRepeated bool                    // there were no buckets here before, so there is only one copy
	owed       map[shardKey]int64      // debts of the buckets that were here
	steps      map[shardKey]*steps.Log // of the copy, for the sliding windows that were here
}

// Except for beginMerge, the caller of each method below has locked the shard.

// beginMerge records that Import is adding a copy of partition part.
func (rf *refunds) beginMerge(part int) {
	sh := rf.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	all, number := rf.openShard(rf.table.shardIndex(part)), rf.table.numberOf(part)
	if all.merging[number] != nil {
		return
	}
	if all.merging == nil {
		all.merging = make(map[uint32]*merging)
	}
	all.merging[number] = &merging{isRepeated: sh.count(number, rf.table.width) == 0, owed: map[shardKey]int64{}, steps: map[shardKey]*steps.Log{}}
}

// endMerge records that all holds in the copy of partition part have been imported.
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
}

// recordMerge records that r's bucket in partition part was merged with a copy. The arguments owed and came are the
// debts of the bucket and of the copy before the merge, in units. Until the holds in the copy are imported, all charges
// here count as charges of only one copy.
func (rf *refunds) recordMerge(now Instant, part int, r *record, owed, came int64) {
	i := rf.table.shardIndex(part)
	all, key := rf.openShard(i), rf.table.shardKey(r)
	m := all.merging[key.number]
	if m == nil || m.isRepeated {
		return
	}
	key.key = strings.Clone(key.key)
	m.owed[key] = owed
	owes := rf.extras.owed(now, i, r)
	for c := range all.queue.all() {
		if c.key != key || c.final || !countsAlike(rf.plans.at(r.plan()), c.plan) {
			continue
		}
		rf.linkCharge(c)
		c.copySlack = r.bucket.Slack(now, c.plan, c.receipt, rf.loweredSince(now, r, c, refundsRead))
		c.boundRefund(now, r, min(c.copySlack, owes-came))
		c.inOneCopy = true
	}
}

// A merge of sliding windows keeps the refunds of both copies. A second refund of a charge would return the tokens of other takes in
// its step. So a hold counts only if its copy knows all refunds of that step.

// recordStepMerge is recordMerge for a sliding window. Call it before the log here is merged with the one that came.
func (rf *refunds) recordStepMerge(part int, r *record, here, came *steps.Log) {
	all, key := rf.openShard(rf.table.shardIndex(part)), rf.table.shardKey(r)
	if m := all.merging[key.number]; m != nil {
		m.steps[shardKey{key.number, strings.Clone(key.key)}] = came
	}
	for c := range all.queue.all() {
		if c.key == key && came.Returned(c.take) > here.Returned(c.take) {
			c.take = 0
		}
	}
}

// refundableTake returns the take of the imported hold h, in partition part, or 0 if it may have been refunded here.
func (rf *refunds) refundableTake(part int, h *holdState) steps.Name {
	i, key := rf.table.shardIndex(part), shardKey{rf.table.numberOf(part), h.key}
	if m := rf.openShard(i).merging[key.number]; m != nil && m.steps[key] != nil {
		if merged := rf.extras.steps.load(i, rf.table.find(part, h.key)); merged.Returned(h.take) > m.steps[key].Returned(h.take) {
			return 0
		}
	}
	return h.take
}

// boundRefund limits a refund of c to slack units of r's bucket.
func (c *charge) boundRefund(now Instant, r *record, slack int64) {
	c.receipt = r.bucket.ReceiptOf(now, c.plan, c.receipt.Units(), slack)
	c.credits = *c.siblings.creditsOf(c)
}

// confirmInBothCopies records that the copy that was merged last also has c. The argument least is the maximum refund
// in that copy, in units.
func (rf *refunds) confirmInBothCopies(now Instant, c *charge, least int64) {
	r := rf.table.find(c.part, c.key.key)
	if c.copySlack == 0 || r == nil || !countsAlike(rf.plans.at(r.plan()), c.plan) {
		return
	}
	c.boundRefund(now, r, min(c.copySlack, least))
	c.inOneCopy, c.copySlack = false, 0
}
