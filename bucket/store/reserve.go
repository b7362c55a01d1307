package store

import (
	"fmt"

	"github.com/noriahq/noria/bucket"
)

// This file creates, renews and cancels reservations as part of a check.

// checkReservationKind rejects a slot request whose ID belongs to an active token reservation, and
// vice versa.
func (tx *txn) checkReservationKind(item *Item) error {
	r := item.Request
	if r.Cost == 0 {
		return nil
	}
	res := tx.s.reservations.find(tx.now, item.Partition, r.Key, r.ID)
	if res == nil || res.state != active || tx.s.plans.at(res.plan).HasSlots() == tx.s.plans.at(item.plan).HasSlots() {
		return nil
	}
	return fmt.Errorf("%w: %q already identifies a reservation for this key under limit %q; use a different id under %q",
		bucket.ErrID, r.ID, tx.s.plans.at(res.plan).Limit(), r.Limit)
}

// findRenewed reports whether item renews an active reservation, and so takes no tokens.
func (tx *txn) findRenewed(item *Item) bool {
	r := item.Request
	if r.Reserve == 0 || r.Cost == 0 {
		return false
	}
	res := tx.s.reservations.find(tx.now, item.Partition, r.Key, r.ID)
	if res == nil || res.state != active {
		return false
	}
	tx.work[item.work].bucket.TakeInto(tx.now, tx.s.plans.at(item.plan), 0, &item.Decision)
	if tx.work[item.work].slots {
		tx.setSlotTimes(item)
	}
	item.renewed = res
	return true
}

// loadSlots adds a working copy whose consumed tokens are the key's slots in use.
func (tx *txn) loadSlots(w workingCopy) {
	item := &tx.items[w.item]
	w.record, w.slots = nil, true
	if k := tx.s.reservations.ofKey(tx.now, item.Partition, item.Request.Key); k != nil {
		w.before.Charge(tx.now, tx.s.plans.at(item.plan), k.slots)
	}
	w.bucket = w.before
	tx.work = append(tx.work, w)
}

// setSlotTimes sets RetryAfter and ResetAfter to the first and last slot expiry. Most slots are
// released earlier.
func (tx *txn) setSlotTimes(item *Item) {
	d := &item.Decision
	d.ResetAfter = 0
	if item.receipt.Units() > 0 {
		d.ResetAfter = item.Request.Reserve
	}
	k := tx.s.reservations.ofKey(tx.now, item.Partition, item.Request.Key)
	if k == nil || k.slots == 0 {
		return
	}
	d.ResetAfter = max(d.ResetAfter, k.last.Sub(tx.now))
	if !d.Allowed {
		d.RetryAfter = k.slotsDue.first().until.Sub(tx.now)
	}
}

func (item *Item) reserves() bool { return item.Request.Reserve > 0 && item.receipt.Units() > 0 }

func (tx *txn) makeReservationRoom() error {
	n := int64(0)
	for i := range tx.items {
		if tx.items[i].reserves() {
			n++
		}
	}
	if !tx.s.reservations.makeRoom(n) {
		return fmt.Errorf("%w: no room for a new reservation, MaxReservations is %d", bucket.ErrFull, tx.s.reservations.counts.maxActive)
	}
	return nil
}

// reserve adds item's reservation and returns its round (the use count of its ID), or 0 for a
// renewal.
func (tx *txn) reserve(item *Item) (round uint64) {
	r := item.Request
	switch {
	case item.renewed != nil && !item.renewed.removed:
		tx.s.reservations.renew(tx.s.table.shardIndex(item.Partition), item.renewed, tx.now+bucket.Instant(r.Reserve))
		tx.s.settleCopies(tx.now, item.Partition, &bucket.Settlement{Key: r.Key, ID: r.ID, Renew: r.Reserve})
	case item.renewed == nil && item.reserves():
		return tx.s.reservations.add(tx.now, item.Partition, item.plan, r)
	}
	return 0
}

// cancelReservation cancels the reservation of c, a charge that is being rolled back, and reports
// whether it was active. The caller refunds c. Comparing rounds keeps a late cancellation from
// hitting a newer reservation with that ID.
func (s *Store) cancelReservation(now bucket.Instant, c *charge) bool {
	res := s.reservations.find(now, c.part, c.perKey.key.key, c.id)
	if res == nil || res.state != active || res.round != c.round {
		return false
	}
	if l := &res.perKey.returnable; l.has(res) && hasPeriod(c.plan) && compatiblePlans(s.plans.at(res.plan), c.plan) {
		if r := s.table.find(c.part, c.perKey.key.key); r != nil && c.imported && !c.inOneCopy {
			s.refunds.boundRefund(now, r, c, l.maxRefund(res)) // in a replica, each settlement of the key has counted against c
		}
		l.lowerFrom(res, c.receipt.Units())
	}
	state := undone
	if res.followsSettled && c.plan.HasSlots() {
		state = settled // a slot's ID is reusable, so a late attempt takes it again. A repeated settlement must still be known
	}
	s.reservations.end(now+bucket.Instant(endedRetention), s.table.shardIndex(c.part), res, state, 0)
	s.settleCopies(now, c.part, &bucket.Settlement{Key: c.perKey.key.key, ID: c.id})
	return true
}

// mayReturn returns how much of a denied item's shortfall the key's latest reservations may refund.
func (tx *txn) mayReturn(item *Item) int64 {
	missing := item.Request.Cost - item.Decision.Remaining
	k := tx.s.reservations.ofKey(tx.now, item.Partition, item.Request.Key)
	if k == nil || missing <= 0 {
		return 0
	}
	plan := tx.s.plans.at(item.plan)
	if plan.HasSlots() {
		return min(k.slots, missing)
	}
	return k.returnable.mayReturn(plan, item.plan, tx.work[item.work].waived.Units, missing)
}
