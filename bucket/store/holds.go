package store

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/internal/steps"
)

// This file replicates refundable charges, so that an attempt (one try of a multi-limit check) can
// still roll back after a failover. A hold is its right to refund one charge, and releasing the
// last hold refunds it. A final charge is not refundable. A round counts the uses of a reservation
// ID.

// A holdState is a hold as stores exchange it. A Sync charge replicates together with its holds,
// and a refund with the last release.
type holdState struct {
	key     string
	name    uint64 // of the charge
	attempt Attempt
	cost    int64         // tokens
	round   uint64        // of the request's reservation, 0 for none
	left    time.Duration // until the attempt counts as successful
	take    steps.TakeID  // under a sliding window

	isFinal, isReleased bool
	refundedUnits       int64 // if isReleased
	refundable, debt    int64 // otherwise the maximum refund and the bucket's consumption, in units
}

// A holdChange is an unacknowledged change to a hold. Every message about the bucket repeats it,
// because any may be the last before a failover.
type holdChange struct {
	charge  *charge
	attempt Attempt
	ended   bool
}

// maxHoldChanges bounds a key's queue. On overflow the oldest are dropped, and their charges stay.
const maxHoldChanges = 1 << 12

// The methods below require the shard lock.

// nameCharge gives c a name, by which other stores identify it, and marks it as replicated.
func (rf *refunds) nameCharge(c *charge) {
	if c.name == 0 {
		c.name = max(rand.Uint64(), 1)
		c.perKey.indexByName(c)
	}
	c.isReplicated = true
}

// queueHold queues an acquired or released hold for replication, if a replica can know c.
func (rf *refunds) queueHold(c *charge, by Attempt) {
	if !c.isReplicated || c.ephemeral || !rf.tracker.isTracking(c.part) {
		return
	}
	r := rf.table.find(c.part, c.perKey.key.key)
	if r == nil {
		return
	}
	rf.tracker.markChanged(c.part, r, 0)
	k, ended := c.perKey, c.final || !slices.Contains(c.attempts, by)
	if at := k.findHoldChange(c.name, by); at >= 0 {
		k.changes[at].ended = ended
		return
	}
	if len(k.changes) == maxHoldChanges {
		k.changes = slices.Delete(k.changes, 0, maxHoldChanges/2)
	}
	k.changes = append(k.changes, holdChange{c, by, ended})
	rf.byShard[rf.table.shardIndex(c.part)].hadHoldChanges = true
}

func (k *keyCharges) findHoldChange(name uint64, by Attempt) int {
	return slices.IndexFunc(k.changes, func(h holdChange) bool { return h.attempt == by && h.charge.name == name })
}

func (rf *refunds) ackHold(part int, h *holdState) {
	k := rf.findCharges(part, h.key)
	if k == nil {
		return
	}
	if at := k.findHoldChange(h.name, h.attempt); at >= 0 && k.changes[at].ended == (h.isReleased || h.isFinal) {
		k.changes = slices.Delete(k.changes, at, at+1)
	}
}

func (rf *refunds) markUnconfirmed(part int) {
	all := rf.byShard[rf.table.shardIndex(part)]
	if all == nil || rf.table.isFrozen(part) {
		return
	}
	for k := range all.byKey.all {
		if k.key.number != rf.table.numberOf(part) || len(k.changes) == 0 {
			continue
		}
		if r := rf.table.find(part, k.key.key); r != nil {
			rf.tracker.markChanged(part, r, lowered) // the end of a hold may have caused a refund
		}
	}
}

func (rf *refunds) requeueHold(part int, h *holdState) {
	if c := rf.findNamed(part, h.key, h.name); c != nil {
		rf.queueHold(c, h.attempt)
	}
}

func (rf *refunds) clearHoldChanges(part int) {
	if all := rf.byShard[rf.table.shardIndex(part)]; all != nil {
		for k := range all.byKey.all {
			if k.key.number == rf.table.numberOf(part) {
				k.changes = nil
			}
		}
	}
}

func (rf *refunds) pendingHolds(now bucket.Instant, i int, r *record) (holds []Reserved) {
	if all := rf.byShard[i]; all == nil || !all.hadHoldChanges {
		return nil
	}
	k := rf.chargesOf(i, r)
	if k == nil {
		return nil
	}
	for _, h := range k.changes {
		holds = append(holds, rf.exportHold(now, h.charge, h.attempt))
	}
	return holds
}

// holdsToCopy returns up to most holds: those for ids, then the newest unacknowledged ones. isAll
// is false if some may be missing.
func (rf *refunds) holdsToCopy(now bucket.Instant, part int, key string, ids []string, most int) (holds []Reserved, isAll bool) {
	k := rf.findCharges(part, key)
	if k == nil {
		return nil, true
	}
	isListed := make(map[holdChange]bool, len(ids))
	add := func(c *charge, by Attempt) {
		if h := (holdChange{charge: c, attempt: by}); !isListed[h] && len(holds) < most {
			holds, isListed[h] = append(holds, rf.exportHold(now, c, by)), true
		}
	}
	for _, id := range slices.Backward(ids) {
		if c := k.named[chargeName(id)]; c != nil && c.isReplicated && !c.final {
			for _, by := range slices.Backward(c.attempts) {
				add(c, by)
			}
		}
	}
	for _, h := range slices.Backward(k.changes[max(len(k.changes)-most, 0):]) {
		add(h.charge, h.attempt)
	}
	slices.Reverse(holds) // the end of a charge precedes the next charge with its ID
	return holds, len(holds) < most
}

func (rf *refunds) exportHold(now bucket.Instant, c *charge, by Attempt) Reserved {
	h := rf.stateOfHold(now, c, by)
	return h.encode(c.plan.Limit())
}

func (rf *refunds) stateOfHold(now bucket.Instant, c *charge, by Attempt) holdState {
	h := holdState{
		key: c.perKey.key.key, name: c.name, attempt: by, cost: c.plan.Tokens(c.receipt.Units()), round: c.round,
		left: max(c.until.Sub(rf.holdTime(now)), 1),
	}
	h.take = c.take
	switch {
	case c.refunded:
		h.isReleased, h.refundedUnits = true, c.refundedUnits
	case c.final:
		h.isFinal = true
	case !slices.Contains(c.attempts, by):
		h.isReleased = true
	default:
		if rec := rf.table.find(c.part, h.key); rec != nil && compatiblePlans(rf.plans.at(rec.plan()), c.plan) {
			h.debt = rf.extras.owed(now, rf.table.shardIndex(c.part), rec)
			h.refundable = rf.maxRefund(now, rec, c)
		}
	}
	return h
}

// exportHolds returns all releasable holds, even overdue ones, whose node may have stalled or
// waited for a quorum.
//
// After a merge, the charges of a quota that only one copy had share a single refund cap (see
// merging.go). An importer would apply the whole cap to each, so it is divided among them here.
func (rf *refunds) exportHolds(now bucket.Instant, part int) (holds []Reserved) {
	all := rf.byShard[rf.table.shardIndex(part)]
	if all == nil {
		return nil
	}
	allotted := map[shardKey]int64{}
	for c := range all.queue.all() {
		if c.part != part || c.final {
			continue
		}
		rf.nameCharge(c)
		before := allotted[c.perKey.key]
		for _, by := range c.attempts {
			h := rf.stateOfHold(now, c, by)
			if c.inOneCopy && !c.plan.Refills() && !c.plan.Slides() {
				h.refundable = max(h.refundable-before, 0)
				allotted[c.perKey.key] = before + min(h.refundable, c.receipt.Units())
			}
			holds = append(holds, h.encode(c.plan.Limit()))
		}
	}
	return holds
}

func (rf *refunds) importHold(now bucket.Instant, part int, number planNumber, h *holdState) {
	c, by := rf.findNamed(part, h.key, h.name), h.attempt
	if c != nil && !c.final && h.round > c.round && c.round > 0 {
		c.final, c.refunded = true, true // the ID was reserved again, so the message with the refund is late or lost
	}
	switch {
	case c != nil && !c.final && h.round > 0 && h.round < c.round: // a hold of an earlier round
	case h.isFinal:
		if c != nil {
			c.final = true
		}
	case h.isReleased && c == nil:
		rf.importUnknownRelease(now, part, number, h)
	case h.isReleased:
		c.recordRelease(by)
		if !c.final {
			c.importRelease(by, h.refundedUnits)
		}
		// a later message arrived first
	case c != nil && slices.Contains(c.releasedBy, by) && rf.byShard[rf.table.shardIndex(part)].merging[rf.table.numberOf(part)] == nil:
	case c == nil || c.refunded: // the imported copy still owes the tokens that were refunded here
		rf.importNewCharge(now, part, number, h)
	case !c.final:
		if !slices.Contains(c.attempts, by) {
			c.attempts = append(c.attempts, by)
			c.indexImportedHold(by)
		}
		c.until = max(c.until, now+bucket.Instant(min(h.left, localHoldFor)))
		c.take = cmp.Or(rf.refundableTake(part, h), c.take)
		rf.confirmInBothCopies(now, c, h.refundable)
	}
}

// importRelease applies a release at the holder, which refunded units if it was the last hold. The
// replaced local bucket already reflects that.
func (c *charge) importRelease(by Attempt, units int64) {
	if at := slices.Index(c.attempts, by); at >= 0 {
		c.attempts = slices.Delete(c.attempts, at, at+1)
		c.unindexImportedHold(by)
	}
	if len(c.attempts) == 0 {
		c.final, c.refunded = true, true
	}
	there := &c.perKey.importedCredits
	if units > 0 { // these tokens count as refunded, and not as forgotten
		tokens := min(c.plan.TokensUp(units), there.forgotten)
		there.forgotten -= tokens
		there.refunded += tokens
		if l := c.perKey.list(); l.has(c) { // later takes may have hidden the refund from recordReplaced
			l.noteRefund(l.maxRefund(c), units-c.plan.Units(int64(tokens)))
		}
	}
}

// importUnknownRelease leaves a tombstone for a charge whose message may still arrive.
func (rf *refunds) importUnknownRelease(now bucket.Instant, part int, number planNumber, h *holdState) {
	c := &charge{
		part: part, name: h.name, plan: rf.plans.at(number),
		until: now + bucket.Instant(min(h.left, localHoldFor)), imported: true, final: true, refunded: true,
	}
	c.recordRelease(h.attempt)
	rf.addCharge(now, h.key, c)
}

func (rf *refunds) importNewCharge(now bucket.Instant, part int, number planNumber, h *holdState) {
	c := &charge{
		part: part, name: h.name, plan: rf.plans.at(number), until: now + bucket.Instant(min(h.left, localHoldFor)),
		round: h.round, take: rf.refundableTake(part, h), isReplicated: true, imported: true, attemptBuf: [1]Attempt{h.attempt},
	}
	c.attempts = c.attemptBuf[:]
	rf.addCharge(now, h.key, c)
	c.indexImportedHold(h.attempt)
	rf.importReceipt(now, c, h)
}

func (rf *refunds) importedTokens(now bucket.Instant, part int, key string) (tokens map[Attempt]int64) {
	k := rf.findCharges(part, key)
	if k == nil {
		return nil
	}
	for by, charges := range k.imported {
		for _, c := range charges {
			if c.final || c.until < rf.holdTime(now) {
				continue
			}
			if tokens == nil {
				tokens = make(map[Attempt]int64)
			}
			tokens[by] += int64(c.plan.TokensUp(c.receipt.Units()))
		}
	}
	return tokens
}

// indexImportedHold lets Cancel find c.
func (c *charge) indexImportedHold(by Attempt) {
	k := c.perKey
	if k.imported == nil {
		k.imported = make(map[Attempt][]*charge)
	}
	k.imported[by] = append(k.imported[by], c)
}

func (c *charge) unindexImportedHold(by Attempt) {
	k := c.perKey
	switch all := k.imported[by]; {
	case !slices.Contains(all, c):
	case len(all) == 1:
		delete(k.imported, by)
	default: // a copy, because Cancel may be reading the list
		k.imported[by] = slices.DeleteFunc(slices.Clone(all), func(o *charge) bool { return o == c })
	}
}

// importReceipt sets c's receipt from h. If the local debt exceeds h.debt, it does not include this
// charge, so nothing is refundable.
func (rf *refunds) importReceipt(now bucket.Instant, c *charge, h *holdState) {
	c.credits, c.receipt = c.perKey.importedCredits, new(bucket.Bucket).ReceiptOf(now, c.plan, c.plan.Units(h.cost), 0)
	i, rec := rf.table.shardIndex(c.part), rf.table.find(c.part, h.key)
	if rec == nil || !compatiblePlans(rf.plans.at(rec.plan()), c.plan) {
		return
	}
	owes, least := rf.extras.owed(now, i, rec), h.refundable
	if owes > h.debt {
		return
	}
	if m := rf.byShard[i].merging[c.perKey.key.number]; m != nil {
		if owed, ok := m.owed[c.perKey.key]; ok {
			c.inOneCopy, least = true, min(least, owes-owed)
		}
	}
	rf.boundRefund(now, rec, c, least)
}
