package bucket

import (
	"slices"

	"github.com/noriahq/noria/bucket/limit"
)

// A parked debt includes the tokens of the reservations that were living when the key left the period. Each of them has a
// copy: an ordinary reservation with the same ID under the parked record's key. The copy is renewed, settled and
// cancelled with the original, so the parked debt ends up with the final cost.
//
// The caller of each method below has locked the shard.

// copyReservations gives the parked record p, in partition part, copies of its owner's reservations. If there is no room
// for a copy, its tokens stay spent, both in the parked debt and in the owner's bucket.
func (s *Store) copyReservations(now Instant, part int, owner string, p *record) {
	i, k := part>>s.width, s.keyReservations(now, part, owner)
	if k == nil {
		return
	}
	for at, least := range k.mostReturnedOfAll() {
		res := k.returnable[at]
		if !s.counts.makeExtraRoom(p.key(), res.state) {
			if res.state == expired {
				continue
			}
			s.endReturnableFrom(i, k, at) // or they would count as made meanwhile, and be added to the parked debt again
			return
		}
		copied := &reservation{plan: p.plan(), round: 1, cost: res.cost, state: res.state, until: res.until, silent: res.silent, notSync: res.notSync}
		s.plans.retain(copied.plan)
		s.putReservation(i, reservationKey{s.shardKey(p), res.id}, copied)
		s.makeReturnable(now, i, p, copied, least)
		s.queueReservation(i, copied)
	}
}

// mostReturnedOfAll returns the result of mostReturned for each reservation in k.returnable.
func (k *keyReservations) mostReturnedOfAll() []int64 {
	most, least := make([]int64, len(k.returnable)), int64(limit.MaxDebt)
	for at, res := range slices.Backward(k.returnable) {
		least = min(least, res.least)
		most[at] = least
	}
	return most
}

// findUnsettled returns the living or expired reservation of key in partition part with that ID, or nil.
func (s *Store) findUnsettled(now Instant, part int, key, id string) *reservation {
	if res := s.findReservation(now, part, key, id); res != nil && !res.hasEnded() {
		return res
	}
	return nil
}

// copiesOf returns the unsettled copies of the reservation of key in partition part with that ID.
func (s *Store) copiesOf(now Instant, part int, key, id string) (copies []*reservation) {
	for _, p := range s.parkedOf(part, s.tagFor(part, key), key) {
		if copied := s.findUnsettled(now, part, p.key(), id); copied != nil {
			copies = append(copies, copied)
		}
	}
	return copies
}

// settleCopies applies st to the copies of its reservation.
func (s *Store) settleCopies(now Instant, part int, st *Settlement) {
	for _, copied := range s.copiesOf(now, part, st.Key, st.ID) {
		parked := *st
		parked.Key = copied.siblings.key.key
		s.applySettlement(now, part, copied, &parked) // it needs no room, because the parked record exists
	}
}

// endCopies undoes the reservations of the parked record p, in shard i. Its debt stays.
func (s *Store) endCopies(i int, p *record) {
	if x := s.extrasOf(i, p); x != nil && x.reservations != nil {
		for _, copied := range s.endReturnableFrom(i, x.reservations, 0) {
			s.endReservation(copied.until, i, copied, undone, 0)
		}
	}
}

// endReturnableFrom is endReturnable for all of k.returnable[from:], in linear time. It returns those reservations.
func (s *Store) endReturnableFrom(i int, k *keyReservations, from int) []*reservation {
	ended, least := slices.Clone(k.returnable[from:]), k.mostReturned(from)
	k.returnable = slices.Delete(k.returnable, from, len(k.returnable))
	k.noteOwed(least)
	if x := s.extras[i][k.key]; x != nil && from == 0 {
		x.reservations = nil
	}
	return ended
}

// reservedMeanwhile returns the living reservations that key, in partition part, has made since it parked p.
func (s *Store) reservedMeanwhile(now Instant, part int, key string, p *record) (later []*reservation) {
	k := s.keyReservations(now, part, key)
	if k == nil {
		return nil
	}
	for _, res := range k.returnable {
		if res.state == living && s.findUnsettled(now, part, p.key(), res.id) == nil {
			later = append(later, res)
		}
	}
	return later
}

// resumedTokens returns the tokens that the reservations of key, in partition part, can return once it has resumed the debt
// of its parked record p.
func (s *Store) resumedTokens(now Instant, part int, key string, p *record) int64 {
	tokens := s.returnableTokens(s.keyReservations(now, part, p.key()))
	for _, res := range s.reservedMeanwhile(now, part, key, p) {
		tokens = min(tokens+res.cost, MaxQuota)
	}
	return tokens
}

// resumeReservations records what the reservations of r can return, after r has resumed the debt of its parked record p.
// They can return as much as if the key had never left the period, and had taken nothing else meanwhile.
func (s *Store) resumeReservations(now Instant, part int, r, p *record) {
	i, k := part>>s.width, s.keyReservations(now, part, r.key())
	if k == nil {
		return
	}
	later := s.reservedMeanwhile(now, part, r.key(), p)
	s.endReturnableFrom(i, k, 0)
	resume := func(res *reservation, least int64) {
		s.moveToPlan(res, r.plan())
		res.waived = 0
		s.makeReturnable(now, i, r, res, least)
		s.queueReservation(i, res)
	}
	if copies := s.keyReservations(now, part, p.key()); copies != nil {
		for at, least := range copies.mostReturnedOfAll() {
			if res := s.findUnsettled(now, part, r.key(), copies.returnable[at].id); res != nil && !s.plans.at(res.plan).HasSlots() {
				resume(res, least)
			}
		}
	}
	debt := s.owed(now, i, p)
	for _, res := range later {
		debt = limit.AddDebts(debt, res.cost)
		resume(res, debt)
	}
}
