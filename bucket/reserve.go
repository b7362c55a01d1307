package bucket

import (
	"fmt"
	"slices"

	"github.com/noriahq/noria/bucket/limit"
)

// checkReservationKind returns an error if item asks for a slot and its ID belongs to a living reservation of tokens,
// or the reverse.
func (g *group) checkReservationKind(item *Item) error {
	r := item.Request
	if r.Cost == 0 {
		return nil
	}
	res := g.s.findReservation(g.now, item.Partition, r.Key, r.ID)
	if res == nil || res.state != living || g.s.plans.at(res.plan).HasSlots() == g.s.plans.at(item.plan).HasSlots() {
		return nil
	}
	return fmt.Errorf("%w: %q already identifies a reservation for this key under limit %q; use a different id under %q", ErrID, r.ID, g.s.plans.at(res.plan).Limit(), r.Limit)
}

// findRenewed reports whether the ID of item belongs to a living reservation. If so, item renews it and takes no
// tokens.
func (g *group) findRenewed(item *Item) bool {
	r := item.Request
	if r.Reserve == 0 || r.Cost == 0 {
		return false
	}
	res := g.s.findReservation(g.now, item.Partition, r.Key, r.ID)
	if res == nil || res.state != living {
		return false
	}
	g.work[item.work].bucket.TakeInto(g.now, g.s.plans.at(item.plan), 0, &item.Decision)
	if g.work[item.work].slots {
		g.setSlotTimes(item)
	}
	item.renewed = res
	return true
}

// isUndone reports whether the last reservation with the key and ID of r, in partition part, got a refund.
func (s *Store) isUndone(now Instant, part int, r *Request) bool {
	res := s.findReservation(now, part, r.Key, r.ID)
	return res != nil && res.state == undone && !s.plans.at(res.plan).HasSlots()
}

// loadSlots adds an entry to g.work for a key under a Concurrency limit. The debt of its bucket is the number of the
// key's slots in use.
func (g *group) loadSlots(w work) {
	item := &g.items[w.item]
	w.record, w.slots = nil, true
	if k := g.s.keyReservations(g.now, item.Partition, item.Request.Key); k != nil {
		w.before.Charge(g.now, g.s.plans.at(item.plan), k.slots)
	}
	w.bucket = w.before
	g.work = append(g.work, w)
}

// setSlotTimes sets the times in the decision on item, which is under a Concurrency limit: when the first slot
// expires, and when the last one does. Most slots are released earlier.
func (g *group) setSlotTimes(item *Item) {
	d := &item.Decision
	d.ResetAfter = 0
	if item.receipt.Units() > 0 {
		d.ResetAfter = item.Request.Reserve
	}
	k := g.s.keyReservations(g.now, item.Partition, item.Request.Key)
	if k == nil || k.slots == 0 {
		return
	}
	d.ResetAfter = max(d.ResetAfter, k.last.Sub(g.now))
	if !d.Allowed {
		d.RetryAfter = g.s.nextFreeSlot(item.Partition>>g.s.width, k).Sub(g.now)
	}
}

// nextFreeSlot returns when the first slot of k, in shard i, expires.
func (s *Store) nextFreeSlot(i int, k *keyReservations) Instant {
	next := k.last
	for _, res := range s.reservations[i].due {
		if res.siblings == k && res.state == living && res.until < next && s.plans.at(res.plan).HasSlots() {
			next = res.until
		}
	}
	return next
}

// reserves reports whether item has taken tokens for a reservation.
func (item *Item) reserves() bool { return item.Request.Reserve > 0 && item.receipt.Units() > 0 }

// makeReservationRoom makes room for the new reservations of the items. It returns ErrFull if there is none.
func (g *group) makeReservationRoom() error {
	n := int64(0)
	for i := range g.items {
		if g.items[i].reserves() {
			n++
		}
	}
	if !g.s.counts.makeRoom(n, g.s.counts.most) {
		return fmt.Errorf("%w: no room for a new reservation, MaxReservations is %d", ErrFull, g.s.counts.most)
	}
	return nil
}

// reserve adds the reservation of item and returns its round. If item only renews a reservation, the result is 0.
func (g *group) reserve(item *Item) (round uint64) {
	r := item.Request
	switch {
	case item.renewed != nil && !item.renewed.removed:
		g.s.renewReservation(item.Partition>>g.s.width, item.renewed, g.now+Instant(r.Reserve))
		g.s.settleCopies(g.now, item.Partition, &Settlement{Key: r.Key, ID: r.ID, Renew: r.Reserve})
	case item.renewed == nil && item.reserves():
		return g.s.addReservation(g.now, item.Partition, item.plan, r)
	}
	return 0
}

// addReservation adds a reservation for r in partition part, under the plan with that number, and returns its round.
// The caller has made room for it.
func (s *Store) addReservation(now Instant, part int, number planNumber, r *Request) (round uint64) {
	i := part >> s.width
	s.plans.retain(number)
	for _, copied := range s.copiesOf(now, part, r.Key, r.ID) {
		if copied.state == expired { // it belongs to an earlier call with the same ID
			s.endReservation(copied.until, i, copied, undone, 0)
		}
	}
	res := &reservation{
		plan: number, round: 1, cost: r.Cost, until: now + Instant(r.Reserve),
		silent: r.Durability == Ephemeral, notSync: r.Durability != Sync,
	}
	s.putReservation(i, reservationKey{shardKey{s.numberOf(part), r.Key}, r.ID}, res)
	if !s.plans.at(number).HasSlots() {
		s.makeReturnable(now, i, s.find(part, r.Key), res, limit.MaxDebt)
	}
	s.queueReservation(i, res)
	return res.round
}

// cancelReservation undoes the reservation that belongs to the charge c, and reports whether it was living. The caller
// refunds c.
func (s *Store) cancelReservation(now Instant, c *charge) bool {
	res := s.findReservation(now, c.part, c.key.key, c.id)
	if res == nil || res.state != living || res.round != c.round {
		return false
	}
	if at := slices.Index(res.siblings.returnable, res); at >= 0 && countsAlike(s.plans.at(res.plan), c.plan) {
		if r := s.find(c.part, c.key.key); r != nil && c.imported && !c.inOneCopy && hasPeriod(c.plan) {
			c.boundRefund(now, r, res.siblings.mostReturned(at)) // in a replica, each settlement of the key has counted against c
		}
		res.siblings.lowerFrom(at, c.receipt.Units())
	}
	s.endReservation(now+Instant(endedFor), c.part>>s.width, res, undone, 0)
	s.settleCopies(now, c.part, &Settlement{Key: c.key.key, ID: c.id})
	return true
}

// freeSlots undoes all reservations of key in partition part under Concurrency limits.
func (s *Store) freeSlots(part int, key string) {
	all := s.reservations[part>>s.width]
	if all == nil {
		return
	}
	k := all.byKey[shardKey{s.numberOf(part), key}]
	if k == nil || k.slots == 0 {
		return
	}
	for _, res := range slices.Clone(all.due) { // a clone, because endReservation changes the heap
		if res.siblings == k && res.state == living && s.plans.at(res.plan).HasSlots() {
			s.endReservation(res.until, part>>s.width, res, undone, 0)
		}
	}
}
