package store

import (
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
)

// This file rolls back the charges of a failed attempt, one try of a multi-limit check: see
// charges.go.

// A Hold is an attempt's right to refund one of TakeFor's charges with Store.Refund.
type Hold struct {
	attempt Attempt
	charge  *charge
}

// of returns the partition and the key of the held charge.
func (h *Hold) of() (part int, key string) { return h.charge.part, h.charge.perKey.key.key }

// Refund idempotently releases a failed attempt's holds. A charge without other holds is refunded,
// less refill (see Bucket.refund), and its request ID becomes reusable. There is no refund after a
// reset, a limit change other than a quota's or window's amount, or a handoff (see Cancel).
func (s *Store) Refund(now bucket.Instant, holds []Hold) {
	for i := range holds {
		s.refundHold(now, &holds[i])
	}
}

func (s *Store) refundHold(now bucket.Instant, h *Hold) {
	if sh, _, err := s.lockHeld(now, h.charge.part); err == nil {
		defer sh.mu.Unlock()
		s.releaseHold(now, h.charge, h.attempt)
	}
}

// Cancel releases the attempt's hold on r's charge like Refund, even if it was imported. It returns
// ErrMoved if the partition is not held here.
func (s *Store) Cancel(now bucket.Instant, part int, r *bucket.Request, by Attempt) error {
	if !s.table.hasPartition(part) {
		return ErrMoved
	}
	sh, _, err := s.lockHeld(now, part)
	if err != nil {
		return err
	}
	defer sh.mu.Unlock()
	s.refunds.eachChargeOf(part, r, by, func(c *charge) { s.releaseHold(now, c, by) })
	if r.Durability == bucket.Sync && r.Limit.Tokens == 0 && r.ID == "" { // see cancellation
		all := s.refunds.ensureShard(s.table.shardIndex(part))
		all.canceled = all.canceled.with(now, by)
	}
	return nil
}

// RequeueHolds makes Changes resend a partition's unacknowledged hold changes.
func (s *Store) RequeueHolds(part int) {
	if !s.table.hasPartition(part) {
		return
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.refunds.markUnconfirmed(part)
}

// ImportedHolds returns the refundable tokens of key's imported charges by attempt, or nil.
func (s *Store) ImportedHolds(now bucket.Instant, part int, key string) (tokens map[Attempt]int64) {
	if !s.table.hasPartition(part) {
		return nil
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return s.refunds.importedTokens(now, part, key)
}

// The methods below require the shard lock.

// releaseHold refunds c if this was its last hold.
func (s *Store) releaseHold(now bucket.Instant, c *charge, by Attempt) {
	if !s.refunds.releaseHold(c, by) {
		return
	}
	if c.refunded {
		s.refundCharge(now, c)
	}
	s.refunds.queueHold(c, by)
}

func (s *Store) refundCharge(now bucket.Instant, c *charge) {
	hasReservation := c.round != 0 && !c.isDetached
	if hasReservation && !s.cancelReservation(now, c) {
		return // the reservation was settled, or has expired
	}
	i, r := s.table.shardIndex(c.part), s.table.find(c.part, c.perKey.key.key)
	if c.id != "" && c.perKey.named[c.name] == c { // otherwise the ID left the cache, and has been charged again
		s.ids.forget(c.part, c.id, c.perKey.key.key)
		if r != nil && !c.ephemeral {
			s.queueID(c.part, r, c.id)
			s.tracker.markChanged(c.part, r, lowered)
		}
	}
	if s.extras.steps.slides(r) {
		s.extras.refresh(now, i, r)
		if c.refundedUnits = s.extras.steps.refund(now, i, r, c.take, c.receipt.Units()); c.refundedUnits > 0 && !c.ephemeral {
			s.tracker.markChanged(c.part, r, lowered)
		}
		return
	}
	if r == nil || !compatiblePlans(s.plans.at(r.plan()), c.plan) {
		return
	}
	s.extras.refresh(now, i, r)
	// slack excludes the tokens that refill or a reset has already replaced.
	slack := s.refunds.maxRefund(now, r, c)
	if c.refundedUnits = r.bucket.Credit(now, c.plan, min(c.receipt.Units(), slack)); c.refundedUnits <= 0 {
		return
	}
	s.refunds.recordRefund(i, r, slack, c.refundedUnits, c.inOneCopy)
	if l := s.extras.returnableOf(i, r); l != nil && (!hasReservation || c.plan.Refills()) { // see cancelReservation
		l.noteRefund(slack, c.refundedUnits)
	}
	s.extras.refresh(now, i, r)
	if !c.ephemeral {
		s.tracker.markChanged(c.part, r, lowered)
	}
}

// holdCharge adds the attempt's hold to item's new charge or, for a duplicate request, to the
// original. round is the use count of the ID of the reservation that item made, or 0.
func (tx *txn) holdCharge(item *Item, round uint64) {
	r, part := item.Request, item.Partition
	if item.receipt.Units() == 0 {
		if c := tx.s.refunds.joinCharge(tx.now, part, r, tx.by); c != nil {
			tx.holds = append(tx.holds, Hold{tx.by, c})
		}
		return
	}
	if tx.by == (Attempt{}) {
		tx.s.refunds.forgetName(part, r)
		return
	}
	if tx.charges == nil {
		tx.holds = slices.Grow(tx.holds, len(tx.items))
		tx.charges = make([]charge, len(tx.items))
	}
	c := &tx.charges[len(tx.holds)]
	*c = charge{
		part: part, id: strings.Clone(r.ID), name: chargeName(r.ID),
		plan: tx.s.plans.at(item.plan), until: tx.now + bucket.Instant(HoldFor), round: round,
		ephemeral: r.Durability == bucket.Ephemeral, attemptBuf: [1]Attempt{tx.by},
	}
	if c.plan.Slides() {
		c.take = tx.s.extras.steps.latest(tx.s.table.shardIndex(part), tx.s.table.find(part, r.Key))
	}
	if tx.by.Coordinator == 0 {
		c.until = tx.now + bucket.Instant(localHoldFor)
	}
	c.attempts = c.attemptBuf[:]
	tx.s.refunds.addCharge(tx.now, r.Key, c)
	c.setRefundable(item.receipt, tx.work[item.work].bucket.Slack(tx.now, c.plan, item.receipt, 0))
	if r.Durability == bucket.Sync {
		tx.s.refunds.nameCharge(c)
		tx.s.refunds.queueHold(c, tx.by)
	}
	tx.holds = append(tx.holds, Hold{tx.by, c})
}
