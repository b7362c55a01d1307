package bucket

import (
	"slices"
	"strings"
)

// An Attempt identifies one attempt at a check of several limits, on all nodes that take part in it. The zero Attempt
// means no attempt.
type Attempt struct {
	Asker  uint64 // the node that decides whether the attempt succeeds
	Number uint64 // counts the attempts of Asker
}

// A Hold is an attempt's hold on the charge that TakeFor made for one item. It is for Store.Refund.
type Hold struct {
	attempt Attempt
	charge  *charge
}

// Of returns the partition and the key of the charge.
func (h *Hold) Of() (part int, key string) { return h.charge.part, h.charge.key.key }

// Refund gives up holds, after their attempt has failed. A charge that no other attempt holds is refunded, and its
// request ID can be used again. The refund returns only the tokens that are still missing (see Bucket.Refund). There is
// no refund if the bucket was reset or is under another limit, unless only the amount of a quota or a window differs. Nor
// is there one if its partition has moved to another node: see Cancel. Giving up a Hold twice has no further effect.
func (s *Store) Refund(now Instant, holds []Hold) {
	for i := range holds {
		s.refundHold(now, &holds[i])
	}
}

// refundHold is Refund for one Hold.
func (s *Store) refundHold(now Instant, h *Hold) {
	if sh, _, err := s.lockHeld(now, h.charge.part); err == nil {
		defer sh.mu.Unlock()
		s.giveUpHold(now, h.charge, h.attempt)
	}
}

// Cancel gives up the given attempt's hold on the charge of r, as Refund does. It also works for a hold that was
// imported with the partition. It returns ErrMoved if the partition is not held here.
func (s *Store) Cancel(now Instant, part int, r *Request, by Attempt) error {
	if !s.hasPartition(part) {
		return ErrMoved
	}
	sh, _, err := s.lockHeld(now, part)
	if err != nil {
		return err
	}
	defer sh.mu.Unlock()
	k := s.findCharges(part, r.Key)
	if k == nil {
		return nil
	}
	name := chargeName(r.ID)
	if c := k.named[name]; c != nil {
		c.id = strings.Clone(r.ID)
		s.giveUpHold(now, c, by)
	}
	for _, c := range k.imported[by] {
		if name == 0 || c.name == name {
			s.giveUpHold(now, c, by)
		}
	}
	return nil
}

// Except for beginMerge, the caller of each method of Store below has locked the shard.

// giveUpHold ends the hold of an attempt on c. If it was the last hold, c gets a refund.
func (s *Store) giveUpHold(now Instant, c *charge, by Attempt) {
	at, all := slices.Index(c.attempts, by), s.charges[c.part>>s.width]
	if at < 0 || c.final || all == nil || all.queue.indexOf(c) < 0 { // dropOldestCharge drops a charge without setting final
		return
	}
	c.recordGivenUp(by)
	c.unlistImportedHold(by)
	if c.attempts = slices.Delete(c.attempts, at, at+1); len(c.attempts) == 0 {
		c.final, c.refunded = true, true
		if c.name == 0 && !c.isReplicated && !c.imported { // no other node knows the charge
			s.dropCharge(c.part>>s.width, c)
		}
		s.refundCharge(now, c)
	}
	s.queueHold(c, by)
}

// refundCharge returns the tokens of c to its bucket.
func (s *Store) refundCharge(now Instant, c *charge) {
	if c.round != 0 && !s.cancelReservation(now, c) {
		return // the reservation was settled, or has expired
	}
	i, r := c.part>>s.width, s.find(c.part, c.key.key)
	if c.id != "" && c.siblings.named[c.name] == c { // otherwise the ID was forgotten, and has been charged again
		s.ids.forget(c.part, c.id, c.key.key)
		if r != nil && !c.silent {
			s.queueID(c.part, r, c.id)
			s.markChanged(c.part, r, lowered)
		}
	}
	if r == nil || !countsAlike(s.plans.at(r.plan()), c.plan) {
		return
	}
	s.refresh(now, i, r)
	since := s.loweredSince(now, r, c, refundsMost)
	slack := r.bucket.Slack(now, c.plan, c.receipt, since)
	c.givenBack = r.bucket.Refund(now, c.plan, c.receipt, since)
	if c.givenBack <= 0 {
		return
	}
	if k := s.openCredits(i, r); k != nil {
		k.recordRefund(&s.charges[i].queue, c.plan, c.receipt.Below(since), c.givenBack)
		k.recordGiven(c.plan, c.givenBack, c.inOneCopy)
	}
	if c.round == 0 {
		s.lowerReturnable(i, r, slack, c.givenBack)
	}
	s.refresh(now, i, r)
	if !c.silent {
		s.markChanged(c.part, r, lowered)
	}
}

// holdCharge adds a hold of the group's attempt on the charge for item: a new charge, or the earlier charge if item got
// a remembered answer. The argument round is the round of a new reservation.
func (g *group) holdCharge(item *Item, round uint64) {
	r, part := item.Request, item.Partition
	if item.receipt.Units() == 0 {
		g.joinCharge(item)
		return
	}
	if g.by == (Attempt{}) {
		if k := g.s.findCharges(part, r.Key); k != nil && r.ID != "" {
			delete(k.named, chargeName(r.ID)) // an older charge, whose ID was forgotten
		}
		return
	}
	if g.charges == nil {
		g.holds = slices.Grow(g.holds, len(g.items))
		g.charges = make([]charge, len(g.items))
	}
	c := &g.charges[len(g.holds)]
	*c = charge{
		key: shardKey{g.s.numberOf(part), strings.Clone(r.Key)}, part: part, id: strings.Clone(r.ID), name: chargeName(r.ID),
		plan: g.s.plans.at(item.plan), receipt: item.receipt, until: g.now + Instant(HoldFor), round: round,
		silent: r.Durability == Ephemeral, attemptRoom: [1]Attempt{g.by},
	}
	if g.by.Asker == 0 {
		c.until = g.now + Instant(unnamedFor)
	}
	c.attempts = c.attemptRoom[:]
	g.s.addCharge(g.now, c)
	if r.Durability == Sync {
		g.s.nameCharge(c)
		g.s.queueHold(c, g.by)
	}
	g.holds = append(g.holds, Hold{g.by, c})
}

// joinCharge is for an item that got a remembered answer. It adds a hold of the group's attempt on the original charge.
// If there is no attempt, it makes that charge final.
func (g *group) joinCharge(item *Item) {
	r := item.Request
	if r.ID == "" || r.Cost == 0 {
		return
	}
	k := g.s.findCharges(item.Partition, r.Key)
	if k == nil {
		return
	}
	c := k.named[chargeName(r.ID)]
	switch {
	case c == nil || c.final || slices.Contains(c.attempts, g.by):
		return
	case g.by == (Attempt{}):
		c.final = true
		g.s.queueHold(c, Attempt{})
		return
	}
	c.id = strings.Clone(r.ID)
	c.attempts = append(c.attempts, g.by)
	c.until = max(c.until, g.now+Instant(HoldFor))
	if c.isReplicated {
		g.s.queueHold(c, g.by)
	}
	g.holds = append(g.holds, Hold{g.by, c})
}

// When two copies of a bucket are merged after a network partition, the larger debt counts: see Store.Import. The debt
// of one copy does not include charges that only the other copy has. Therefore a refund of such a charge can lower the
// debt no further than to the debt of the other copy. A charge from before the network partition is in both copies, so
// it is refunded in full.

// merging is the import of a copy of a partition. Its buckets are imported first, and then the holds on their
// charges.
type merging struct {
	isRepeated bool               // there were no buckets here before, so there is only one copy
	owed       map[shardKey]int64 // debts of the buckets that were here
}

// beginMerge records that Import is adding a copy of partition part.
func (s *Store) beginMerge(part int) {
	sh := s.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	all, number := s.openShardCharges(part>>s.width), s.numberOf(part)
	if all.merging[number] != nil {
		return
	}
	if all.merging == nil {
		all.merging = make(map[uint32]*merging)
	}
	all.merging[number] = &merging{isRepeated: sh.count(number, s.width) == 0, owed: make(map[shardKey]int64)}
}

// endMerge records that all holds in the copy of partition part have been imported.
func (s *Store) endMerge(part int) {
	all := s.charges[part>>s.width]
	if all == nil || all.merging[s.numberOf(part)] == nil {
		return
	}
	delete(all.merging, s.numberOf(part))
	for c := range all.queue.all() {
		if c.part == part {
			c.copySlack = 0
		}
	}
}

// recordMerge records that r's bucket in partition part was merged with a copy. The arguments owed and came are the
// debts of the bucket and of the copy before the merge, in units. Until the holds in the copy are imported, all charges
// here count as charges of only one copy.
func (s *Store) recordMerge(now Instant, part int, r *record, owed, came int64) {
	i := part >> s.width
	all, key := s.openShardCharges(i), s.shardKey(r)
	m := all.merging[key.number]
	if m == nil || m.isRepeated {
		return
	}
	key.key = strings.Clone(key.key)
	m.owed[key] = owed
	owes := s.owed(now, i, r)
	for c := range all.queue.all() {
		if c.key != key || c.final || !countsAlike(s.plans.at(r.plan()), c.plan) {
			continue
		}
		s.linkCharge(c)
		c.copySlack = r.bucket.Slack(now, c.plan, c.receipt, s.loweredSince(now, r, c, refundsRead))
		c.boundRefund(now, r, min(c.copySlack, owes-came))
		c.inOneCopy = true
	}
}

// boundRefund limits a refund of c to slack units of r's bucket.
func (c *charge) boundRefund(now Instant, r *record, slack int64) {
	c.receipt = r.bucket.ReceiptOf(now, c.plan, c.receipt.Units(), slack)
	c.credits = *c.siblings.creditsOf(c)
}

// confirmInBothCopies records that the copy that was merged last also has c. The argument least is the maximum refund
// in that copy, in units.
func (s *Store) confirmInBothCopies(now Instant, c *charge, least int64) {
	r := s.find(c.part, c.key.key)
	if c.copySlack == 0 || r == nil || !countsAlike(s.plans.at(r.plan()), c.plan) {
		return
	}
	c.boundRefund(now, r, min(c.copySlack, least))
	c.inOneCopy, c.copySlack = false, 0
}
