package bucket

import (
	"slices"
	"strings"
)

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
	if !s.table.hasPartition(part) {
		return ErrMoved
	}
	sh, _, err := s.lockHeld(now, part)
	if err != nil {
		return err
	}
	defer sh.mu.Unlock()
	s.refunds.eachChargeOf(part, r, by, func(c *charge) { s.giveUpHold(now, c, by) })
	return nil
}

// RetellHolds marks the buckets of partition part that have unconfirmed changes to holds, so that Changes returns them
// again.
func (s *Store) RetellHolds(part int) {
	if !s.table.hasPartition(part) {
		return
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.refunds.markUnconfirmed(part)
}

// ImportedHolds returns the attempts that hold charges of key which another store has made, with the tokens that each of them may
// still get back. The key is in partition part. The result is nil if there are none.
func (s *Store) ImportedHolds(now Instant, part int, key string) (tokens map[Attempt]int64) {
	if !s.table.hasPartition(part) {
		return nil
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return s.refunds.importedTokens(now, part, key)
}

// The caller of each method of Store below has locked the shard.

// giveUpHold ends the hold of an attempt on c. If it was the last hold, c gets a refund.
func (s *Store) giveUpHold(now Instant, c *charge, by Attempt) {
	if !s.refunds.releaseHold(c, by) {
		return
	}
	if c.refunded {
		s.refundCharge(now, c)
	}
	s.refunds.queueHold(c, by)
}

// refundCharge returns the tokens of c to its bucket.
func (s *Store) refundCharge(now Instant, c *charge) {
	if c.round != 0 && !s.cancelReservation(now, c) {
		return // the reservation was settled, or has expired
	}
	i, r := s.table.shardIndex(c.part), s.table.find(c.part, c.key.key)
	if c.id != "" && c.siblings.named[c.name] == c { // otherwise the ID was forgotten, and has been charged again
		s.ids.forget(c.part, c.id, c.key.key)
		if r != nil && !c.silent {
			s.queueID(c.part, r, c.id)
			s.tracker.markChanged(c.part, r, lowered)
		}
	}
	if s.extras.steps.slides(r) {
		s.extras.refresh(now, i, r)
		if c.givenBack = s.extras.steps.refund(now, i, r, c.take, c.receipt.Units()); c.givenBack > 0 && !c.silent {
			s.tracker.markChanged(c.part, r, lowered)
		}
		return
	}
	if r == nil || !countsAlike(s.plans.at(r.plan()), c.plan) {
		return
	}
	s.extras.refresh(now, i, r)
	slack := s.refunds.giveBack(now, i, r, c)
	if c.givenBack <= 0 {
		return
	}
	if l := s.extras.returnableOf(i, r); l != nil && c.round == 0 {
		l.noteRefund(slack, c.givenBack)
	}
	s.extras.refresh(now, i, r)
	if !c.silent {
		s.tracker.markChanged(c.part, r, lowered)
	}
}

// holdCharge adds a hold of the group's attempt on the charge for item: a new charge, or the earlier charge if item got
// a remembered answer. The argument round is the round of a new reservation.
func (g *group) holdCharge(item *Item, round uint64) {
	r, part := item.Request, item.Partition
	if item.receipt.Units() == 0 {
		if c := g.s.refunds.joinCharge(g.now, part, r, g.by); c != nil {
			g.holds = append(g.holds, Hold{g.by, c})
		}
		return
	}
	if g.by == (Attempt{}) {
		g.s.refunds.forgetName(part, r)
		return
	}
	if g.charges == nil {
		g.holds = slices.Grow(g.holds, len(g.items))
		g.charges = make([]charge, len(g.items))
	}
	c := &g.charges[len(g.holds)]
	*c = charge{
		key: shardKey{g.s.table.numberOf(part), strings.Clone(r.Key)}, part: part, id: strings.Clone(r.ID), name: chargeName(r.ID),
		plan: g.s.plans.at(item.plan), receipt: item.receipt, until: g.now + Instant(HoldFor), round: round,
		silent: r.Durability == Ephemeral, attemptRoom: [1]Attempt{g.by},
	}
	if c.plan.Slides() {
		c.take = g.s.extras.steps.latest(g.s.table.shardIndex(part), g.s.table.find(part, r.Key))
	}
	if g.by.Asker == 0 {
		c.until = g.now + Instant(unnamedFor)
	}
	c.attempts = c.attemptRoom[:]
	g.s.refunds.addCharge(g.now, c)
	if r.Durability == Sync {
		g.s.refunds.nameCharge(c)
		g.s.refunds.queueHold(c, g.by)
	}
	g.holds = append(g.holds, Hold{g.by, c})
}
