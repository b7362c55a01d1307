package core

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// simBooks has the reservations of all clients.
type simBooks struct {
	rng  *rand.Rand // a separate source, so that reservations do not change the rest of the story
	keys []*simBooked
	over bool // clients make no more reservations

	made, settled, renewed, crashed, unknown int
}

// A simBooked is a key with all reservations that clients ever made of its tokens or slots.
type simBooked struct {
	simKey
	all []*simBooking
}

// A simBooking is a client's reservation. Its times come from the simulator's clock, not from a node's.
type simBooking struct {
	k          *simBooked
	id         string
	cost       int64
	use        int64 // the final cost
	ttl        time.Duration
	admitted   bool
	at         time.Duration // when it was admitted or renewed
	by         *simNode      // the node that admitted or renewed it
	forgiven   bool          // the nodes may have forgotten the reservation
	lost       time.Duration // when they may have forgotten it
	settled    bool
	settlement bucket.Settled // the reply to its settlement
	settledAt  time.Duration
	settledBy  *simNode
	waived     bool // the nodes may have forgotten a charge beyond the reserved cost
	ends       bool // the client settles it, or has crashed
}

// hasSlots reports whether k has a Concurrency limit.
func (k *simBooked) hasSlots() bool { return k.limit.Window == bucket.Concurrency }

// drifts is the largest relative error of a duration that a node measures.
const drifts = 3 * maxDrift

// hasSlots reports whether b certainly still has its slots.
func (b *simBooking) hasSlots(now time.Duration) bool {
	return b.admitted && !b.settled && now < b.at+time.Duration(float64(b.ttl)*(1-drifts))
}

// owed returns how many tokens or slots of k are used or reserved. The second result is the true number. The first excludes those
// that the nodes may have forgotten because of faults.
func (s *sim) owed(k *simBooked) (least, most int64) {
	for _, b := range k.all {
		tokens := s.owedFor(k, b)
		most += tokens
		if !b.forgiven {
			least += tokens
		}
		if b.waived && !b.forgiven {
			least -= b.settlement.Charged - b.cost
		}
	}
	return least - k.hiddenDebt(), most
}

// owedFor returns how many tokens or slots of k the reservation b uses or reserves.
func (s *sim) owedFor(k *simBooked, b *simBooking) (tokens int64) {
	switch {
	case !b.admitted:
	case k.hasSlots():
		if b.hasSlots(s.now) {
			tokens = b.cost
		}
	case b.settled:
		tokens = b.settlement.Charged
	default:
		tokens = b.cost
	}
	return tokens
}

// isExact reports whether tokens that were given back always stay available. That is false if messages can be lost: a handoff
// may be repeated and arrive after its tokens were given back. Then the larger debt counts, as always when copies are merged.
func (s *sim) isExact() bool { return s.kind == moves }

// makeReservations makes clients reserve.
func (s *sim) makeReservations() {
	if s.book.over {
		return
	}
	rng := s.book.rng
	if len(s.book.keys) == 0 || rng.IntN(12) == 0 {
		s.addBooked()
	}
	if len(s.alive) > 0 {
		keys := s.book.keys[max(0, len(s.book.keys)-6):]
		k := keys[rng.IntN(len(keys))]
		b := &simBooking{
			k: k, id: fmt.Sprint("reservation ", s.book.made), cost: 1 + rng.Int64N(8), ttl: time.Second + time.Duration(rng.Int64N(int64(3*time.Second))),
		}
		b.use = rng.Int64N(b.cost + 1)
		if rng.IntN(10) == 0 {
			b.use = b.cost + rng.Int64N(4)
		}
		if k.hasSlots() {
			b.cost, b.use = 1, 0
		}
		s.book.made++
		k.all = append(k.all, b)
		s.sendReservation(b)
	}
	s.after(time.Duration(rng.ExpFloat64()*float64(40*time.Millisecond)), s.makeReservations)
}

// addBooked adds a key without reservations.
func (s *sim) addBooked() {
	limits := []bucket.Limit{
		{Burst: 60}, {Burst: 5, Window: bucket.Concurrency}, {Tokens: 1, Per: time.Hour, Burst: 40}, {Burst: 12, Window: bucket.Concurrency},
	}
	k := &simBooked{simKey: simKey{name: fmt.Sprint("booked ", len(s.book.keys)), limit: limits[len(s.book.keys)%len(limits)]}}
	k.part = ring.Partition(ring.Hash(k.name) % simPartitions)
	s.book.keys = append(s.book.keys, k)
}

// sendReservation asks a node to make or renew the reservation b. In scenarios in which no node forgets anything, it sometimes
// asks twice.
func (s *sim) sendReservation(b *simBooking) {
	rng := s.book.rng
	n := s.alive[rng.IntN(len(s.alive))]
	s.sendRequest(&request{key: &b.k.simKey, cost: b.cost, name: b.id, at: n, booking: b})
	if s.kind.onlyMoves() && !b.k.hasSlots() && rng.IntN(4) == 0 {
		s.after(time.Duration(rng.Int64N(int64(2*time.Second))), func() {
			if len(s.alive) > 0 {
				s.sendRequest(&request{key: &b.k.simKey, cost: b.cost, name: b.id, at: s.alive[rng.IntN(len(s.alive))], booking: b})
			}
		})
	}
}

// sendSettlement reports the final cost of b to a node. It repeats that until a node answers.
func (s *sim) sendSettlement(b *simBooking, try int) {
	if len(s.alive) == 0 || try > 40 {
		return
	}
	r := &request{key: &b.k.simKey, name: b.id, at: s.alive[s.book.rng.IntN(len(s.alive))], booking: b, settles: true, try: 0}
	s.sendRequest(r)
	s.after(patience+10*time.Millisecond, func() {
		if !r.decided {
			s.sendSettlement(b, try+1)
		}
	})
}

// decideReservation decides on r at n, if n is the holder.
func (s *sim) decideReservation(n *simNode, r *request) (bucket.Decision, bool) {
	now, b := s.clock(n), r.booking
	if r.settles {
		said, err := n.store.Settle(now, int(r.key.part), &bucket.Settlement{Key: r.key.name, ID: b.id, Cost: b.use})
		if err != nil {
			return bucket.Decision{}, false
		}
		s.hashIn(uint64(s.now), uint64(n.id[0]), uint64(said.Charged))
		s.checkSettlement(n, b, said)
		return bucket.Decision{Allowed: said.Known}, true
	}
	d, err := n.store.Take(now, int(r.key.part), &bucket.Request{Key: r.key.name, Limit: r.key.limit, Cost: b.cost, ID: b.id, Reserve: b.ttl})
	if err != nil {
		return d, false
	}
	s.hashIn(uint64(s.now), uint64(n.id[0]), uint64(d.Remaining))
	s.checkReservation(n, b, d)
	return d, true
}

// checkReservation checks n's decision on b.
func (s *sim) checkReservation(n *simNode, b *simBooking, d bucket.Decision) {
	k := b.k
	switch {
	case !d.Allowed:
		if _, owed := s.owed(k); s.isExact() && !k.hasSlots() && !b.admitted && owed+b.cost < k.limit.Burst {
			s.fail("%s denies %d of %s, partition %d, limit %v, of which %d are used or reserved%s", n.id, b.cost, k.name, k.part, k.limit, owed,
				s.describe(k.part))
		}
		return
	case b.admitted && !k.hasSlots():
		return // it was charged before
	case b.hasSlots(s.now):
		s.book.renewed++
		b.at, b.by, b.forgiven = s.now, n, s.maySplit()
		return
	}
	b.admitted, b.settled, b.forgiven, b.at, b.by = true, false, false, s.now, n
	if s.maySplit() {
		b.forgiven, b.lost = true, s.now
	} else if owed, _ := s.owed(k); owed > k.limit.Burst {
		s.fail("%s: %d of %s, partition %d, limit %v, are used or reserved%s", n.id, owed, k.name, k.part, k.limit, s.describe(k.part))
	}
}

// checkSettlement checks n's reply to the settlement of b.
func (s *sim) checkSettlement(n *simNode, b *simBooking, said bucket.Settled) {
	switch {
	case !b.admitted:
		s.fail("%s settles %s of %s, which was never admitted: %+v", n.id, b.id, b.k.name, said)
	case !said.Known:
		s.book.unknown++
		if s.kind.onlyMoves() && (b.settled || b.hasSlots(s.now)) {
			s.fail("%s does not know %s of %s, partition %d, although no node died%s", n.id, b.id, b.k.name, b.k.part, s.describe(b.k.part))
		}
	case b.settled && s.kind.onlyMoves() && said != b.settlement:
		s.fail("%s settles %s of %s again as %+v, want %+v as before", n.id, b.id, b.k.name, said, b.settlement)
	case !b.settled:
		s.book.settled++
		b.settled, b.settlement, b.settledAt, b.settledBy = true, said, s.now, n
		b.waived = s.maySplit() && said.Charged > b.cost
	}
}

// onReservationReply makes the client of r renew or settle its reservation, or crash.
func (s *sim) onReservationReply(r *request, d bucket.Decision) {
	b, rng := r.booking, s.book.rng
	r.decided = true
	if r.settles {
		if rng.IntN(3) == 0 {
			s.after(time.Duration(rng.Int64N(int64(3*time.Second))), func() { s.sendSettlement(b, 40) })
		}
		return
	}
	if !d.Allowed || b.ends {
		return
	}
	if b.k.hasSlots() && rng.IntN(3) > 0 && !s.book.over {
		s.after(b.ttl/3, func() {
			if len(s.alive) > 0 && !b.ends {
				s.sendReservation(b)
			}
		})
		return
	}
	b.ends = true
	if rng.IntN(6) == 0 {
		s.book.crashed++
		return
	}
	s.after(time.Duration(rng.Int64N(int64(b.ttl))), func() { s.sendSettlement(b, 0) })
}

// forgiveBooked records which reservations of partition p may be forgotten. n has just become the holder of p.
func (s *sim) forgiveBooked(n *simNode, p int, all bool) {
	for _, k := range s.book.keys {
		if int(k.part) != p {
			continue
		}
		for _, b := range k.all {
			if b.admitted && s.now-b.at < maxFaultReach() && (all || b.by != n && s.mayLose(b.by, b.at) || s.mayBeUnsaved(p, b.at)) {
				if !b.forgiven {
					b.forgiven, b.lost = true, s.now
				}
			}
			if b.settled && b.settlement.Charged > b.cost && (all || b.settledBy != n && s.mayLose(b.settledBy, b.settledAt) || s.mayBeUnsaved(p, b.settledAt)) {
				b.waived = true
			}
		}
	}
}

// checkSettled waits until all reservations are settled or have expired, and checks that none is left.
func (s *sim) checkSettled() {
	s.book.over = true
	until := s.now + 10*time.Second
	for len(s.events) > 0 && s.failure == nil && s.events[0].at <= until {
		e := s.events.pop()
		s.now = e.at
		e.do()
	}
	for _, n := range s.alive {
		n.store.Expire(s.clock(n))
		if left := n.store.Stats().Reservations; left > 0 {
			s.fail("%d reservations are left at %s after their time", left, n.id)
		}
	}
	for _, k := range s.book.keys {
		s.checkLeft(k)
	}
}

// checkLeft checks how many tokens or slots of k are left at its holder.
func (s *sim) checkLeft(k *simBooked) {
	ids := s.holdersOf(k.part)
	if len(ids) != 1 {
		return // skip k while its partition is on its way
	}
	n := s.nodes[ids[0]]
	d, err := n.store.Take(s.clock(n), int(k.part), &bucket.Request{Key: k.name, Limit: k.limit})
	least, most := s.owed(k)
	atMost, atLeast := max(k.limit.Burst-least, 0), max(k.limit.Burst-most, 0)
	switch {
	case err != nil:
		s.fail("%s: %s: %v", n.id, k.name, err)
	case k.hasSlots() && d.Remaining != k.limit.Burst:
		s.fail("%s: %d slots are free of %s, limit %v, after all were given back", n.id, d.Remaining, k.name, k.limit)
	case d.Remaining > atMost+1, s.isExact() && d.Remaining < atLeast-1:
		s.fail("%s: %d tokens are left of %s, partition %d, limit %v, want %d to %d", n.id, d.Remaining, k.name, k.part, k.limit, atLeast, atMost)
	}
}
