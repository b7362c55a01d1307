package bucket

import (
	"cmp"
	"math/rand/v2"
	"slices"

	"github.com/noriahq/noria/bucket/limit"
)

// A holdChange is a change to a hold that no replica has confirmed. Every message about the bucket includes it until a
// replica confirms one of these messages. The reason is that any message may be the last before a replica becomes the
// holder. The new holder must know which attempts can still give up their charges.
type holdChange struct {
	charge  *charge
	attempt Attempt
	ended   bool
}

// holdChangesMost is how many changes to holds are queued for one key. If there are more, the oldest are dropped, and
// their charges stay.
const holdChangesMost = 1 << 12

// The caller of each method below has locked the shard.

// nameCharge gives c a name, so that other stores can know which attempts hold it.
func (rf *refunds) nameCharge(c *charge) {
	if c.name == 0 {
		rf.linkCharge(c)
		c.name = max(rand.Uint64(), 1)
		c.siblings.listByName(c)
	}
	c.isReplicated = true
}

// queueHold queues a change for replicas: an attempt has a hold on c, or has given it up. It queues nothing if no
// replica can know c.
func (rf *refunds) queueHold(c *charge, by Attempt) {
	if !c.isReplicated || c.silent || !rf.tracker.covers(c.part) {
		return
	}
	r := rf.table.find(c.part, c.key.key)
	if r == nil {
		return
	}
	rf.tracker.markChanged(c.part, r, 0)
	k, ended := c.siblings, c.final || !slices.Contains(c.attempts, by)
	if at := k.findHoldChange(c.name, by); at >= 0 {
		k.changes[at].ended = ended
		return
	}
	if len(k.changes) == holdChangesMost {
		k.changes = slices.Delete(k.changes, 0, holdChangesMost/2)
	}
	k.changes = append(k.changes, holdChange{c, by, ended})
}

// findHoldChange returns the index of the change to an attempt's hold on the charge with that name, -1 if there is none.
func (k *keyCharges) findHoldChange(name uint64, by Attempt) int {
	return slices.IndexFunc(k.changes, func(h holdChange) bool { return h.attempt == by && h.charge.name == name })
}

// confirmHold records that a replica of partition part has received the hold h.
func (rf *refunds) confirmHold(part int, h *holdState) {
	k := rf.findCharges(part, h.key)
	if k == nil {
		return
	}
	if at := k.findHoldChange(h.name, h.attempt); at >= 0 && k.changes[at].ended == (h.isGivenUp || h.isFinal) {
		k.changes = slices.Delete(k.changes, at, at+1)
	}
}

// markUnconfirmed does the work of Store.RetellHolds.
func (rf *refunds) markUnconfirmed(part int) {
	all := rf.byShard[rf.table.shardIndex(part)]
	if all == nil || rf.table.isFrozen(part) {
		return
	}
	for _, k := range all.byKey {
		if k.key.number != rf.table.numberOf(part) || len(k.changes) == 0 {
			continue
		}
		if r := rf.table.find(part, k.key.key); r != nil {
			rf.tracker.markChanged(part, r, lowered) // the end of a hold may have caused a refund
		}
	}
}

// requeueHold queues the hold h, in partition part, again.
func (rf *refunds) requeueHold(part int, h *holdState) {
	if c := rf.findNamed(part, h.key, h.name); c != nil {
		rf.queueHold(c, h.attempt)
	}
}

// clearHoldChanges clears the changes to holds of partition part.
func (rf *refunds) clearHoldChanges(part int) {
	if all := rf.byShard[rf.table.shardIndex(part)]; all != nil {
		for _, k := range all.byKey {
			if k.key.number == rf.table.numberOf(part) {
				k.changes = nil
			}
		}
	}
}

// pendingHolds returns the unconfirmed changes to holds on charges of r, in shard i.
func (rf *refunds) pendingHolds(now Instant, i int, r *record) (holds []Reserved) {
	all := rf.byShard[i]
	if all == nil {
		return nil
	}
	k := all.byKey[rf.table.shardKey(r)]
	if k == nil {
		return nil
	}
	for _, h := range k.changes {
		holds = append(holds, rf.exportHold(now, h.charge, h.attempt))
	}
	return holds
}

// holdsToCopy returns up to most holds on charges of r, in shard i: those of the requests with the given IDs, and the newest
// unconfirmed changes. isAll is false if it may have left some out.
func (rf *refunds) holdsToCopy(now Instant, i int, r *record, ids []string, most int) (holds []Reserved, isAll bool) {
	k := rf.findCharges(rf.table.partitionOf(i, r), r.key())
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

// exportHold returns an attempt's hold on c in the form that other stores import.
func (rf *refunds) exportHold(now Instant, c *charge, by Attempt) Reserved {
	h := holdState{key: c.key.key, name: c.name, attempt: by, cost: c.plan.Tokens(c.receipt.Units()), round: c.round, left: max(c.until.Sub(now), 1)}
	h.take = c.take
	switch {
	case c.refunded:
		h.isGivenUp, h.givenBack = true, c.givenBack
	case c.final:
		h.isFinal = true
	case !slices.Contains(c.attempts, by):
		h.isGivenUp = true
	default:
		if rec := rf.table.find(c.part, h.key); rec != nil && countsAlike(rf.plans.at(rec.plan()), c.plan) {
			h.debt = rf.extras.owed(now, rf.table.shardIndex(c.part), rec)
			h.refundable = rec.bucket.Slack(now, c.plan, c.receipt, rf.loweredSince(now, rec, c, refundsRead))
		}
	}
	return h.encode(c.plan.Limit())
}

// exportHolds returns the holds on charges of partition part that attempts may still give up. Even an old hold is
// among them, because the node that gives it up may have been paused, or may not have reached the holder.
func (rf *refunds) exportHolds(now Instant, part int) (holds []Reserved) {
	all := rf.byShard[rf.table.shardIndex(part)]
	if all == nil {
		return nil
	}
	for c := range all.queue.all() {
		if c.part != part || c.final || c.until < now {
			continue
		}
		rf.nameCharge(c)
		for _, by := range c.attempts {
			holds = append(holds, rf.exportHold(now, c, by))
		}
	}
	return holds
}

// importHold imports the hold h, in partition part, under the plan with that number.
func (rf *refunds) importHold(now Instant, part int, number planNumber, h *holdState) {
	c, by := rf.findNamed(part, h.key, h.name), h.attempt
	if c != nil && !c.final && h.round > c.round && c.round > 0 {
		c.final, c.refunded = true, true // the ID is reserved anew, and the message with the refund is late or lost
	}
	switch {
	case c != nil && !c.final && h.round > 0 && h.round < c.round: // a hold of an earlier round
	case h.isFinal:
		if c != nil {
			c.final = true
		}
	case h.isGivenUp && c == nil:
		rf.importUnknownEnd(now, part, number, h)
	case h.isGivenUp:
		c.recordGivenUp(by)
		if !c.final {
			c.importGivenUp(by, h.givenBack)
		}
	case c != nil && slices.Contains(c.gaveUp, by) && rf.byShard[rf.table.shardIndex(part)].merging[rf.table.numberOf(part)] == nil: // a later message arrived first
	case c == nil || c.refunded: // the imported copy still owes the tokens that were refunded here
		rf.importNewCharge(now, part, number, h)
	case !c.final:
		if !slices.Contains(c.attempts, by) {
			c.attempts = append(c.attempts, by)
			c.listImportedHold(by)
		}
		c.until = max(c.until, now+Instant(min(h.left, unnamedFor)))
		c.take = cmp.Or(rf.refundableTake(part, h), c.take)
		rf.confirmInBothCopies(now, c, h.refundable)
	}
}

// importGivenUp records that an attempt gave up its hold on c at the partition's holder. If that was the last hold,
// the holder refunded units. The bucket here does not owe them, because its state was replaced.
func (c *charge) importGivenUp(by Attempt, units int64) {
	if at := slices.Index(c.attempts, by); at >= 0 {
		c.attempts = slices.Delete(c.attempts, at, at+1)
		c.unlistImportedHold(by)
	}
	if len(c.attempts) == 0 {
		c.final, c.refunded = true, true
	}
	there := &c.siblings.there
	if units > 0 { // these tokens count as refunded, and not as forgotten
		tokens := min(c.plan.TokensUp(units), there.forgotten)
		there.forgotten -= tokens
		there.given += tokens
	}
}

// importUnknownEnd remembers that an attempt gave up a charge that is unknown here. The message with that charge may
// still arrive.
func (rf *refunds) importUnknownEnd(now Instant, part int, number planNumber, h *holdState) {
	c := &charge{
		key: rf.openCharges(part, h.key).key, part: part, name: h.name, plan: rf.plans.at(number),
		until: now + Instant(min(h.left, unnamedFor)), imported: true, final: true, refunded: true,
	}
	c.recordGivenUp(h.attempt)
	rf.addCharge(now, c)
}

// importNewCharge adds a charge that is unknown here, with the attempt's hold h on it.
func (rf *refunds) importNewCharge(now Instant, part int, number planNumber, h *holdState) {
	k := rf.openCharges(part, h.key)
	c := &charge{
		key: k.key, part: part, name: h.name, plan: rf.plans.at(number), until: now + Instant(min(h.left, unnamedFor)),
		round: h.round, take: rf.refundableTake(part, h), isReplicated: true, imported: true, attemptRoom: [1]Attempt{h.attempt},
	}
	c.attempts = c.attemptRoom[:]
	rf.addCharge(now, c)
	c.listImportedHold(h.attempt)
	rf.importReceipt(now, c, h)
}

// importedTokens does the work of Store.ImportedHolds.
func (rf *refunds) importedTokens(now Instant, part int, key string) (tokens map[Attempt]int64) {
	k := rf.findCharges(part, key)
	if k == nil {
		return nil
	}
	for by, charges := range k.imported {
		for _, c := range charges {
			if c.final || c.until < now {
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

// listImportedHold records that Cancel has to find c for the given attempt. c must have keyCharges.
func (c *charge) listImportedHold(by Attempt) {
	k := c.siblings
	if k.imported == nil {
		k.imported = make(map[Attempt][]*charge)
	}
	k.imported[by] = append(k.imported[by], c)
}

// unlistImportedHold undoes listImportedHold. It does nothing if the hold is not listed.
func (c *charge) unlistImportedHold(by Attempt) {
	k := c.siblings
	if k == nil {
		return
	}
	switch all := k.imported[by]; {
	case !slices.Contains(all, c):
	case len(all) == 1:
		delete(k.imported, by)
	default: // a copy, because Cancel may be reading the list
		k.imported[by] = slices.DeleteFunc(slices.Clone(all), func(o *charge) bool { return o == c })
	}
}

// importReceipt sets the receipt of c from h, a hold on c. If the bucket owes more than h.debt, it comes from a copy
// without the charge, and there will be no refund.
func (rf *refunds) importReceipt(now Instant, c *charge, h *holdState) {
	c.credits, c.receipt = c.siblings.there, new(limit.Bucket).ReceiptOf(now, c.plan, c.plan.Units(h.cost), 0)
	i, rec := rf.table.shardIndex(c.part), rf.table.find(c.part, h.key)
	if rec == nil || !countsAlike(rf.plans.at(rec.plan()), c.plan) {
		return
	}
	owes, least := rf.extras.owed(now, i, rec), h.refundable
	if owes > h.debt {
		return
	}
	if m := rf.byShard[i].merging[c.key.number]; m != nil {
		if owed, ok := m.owed[c.key]; ok {
			c.inOneCopy, least = true, min(least, owes-owed)
		}
	}
	c.receipt = rec.bucket.ReceiptOf(now, c.plan, c.plan.Units(h.cost), least)
}
