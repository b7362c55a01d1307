package core

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

type simReservations struct {
	rng  *rand.Rand // separate, to keep other events stable
	keys []*simReservedKey

	made int
}

type simReservedKey struct {
	simKey
	all []*simReservation
}

// A simReservation uses the simulator's clock, not a node's.
type simReservation struct {
	k          *simReservedKey
	id         string
	cost       int64
	use        int64 // the final cost
	ttl        time.Duration
	admitted   bool
	at         time.Duration // when it was admitted or renewed
	mayBeLost  bool
	lostAt     time.Duration
	settled    bool
	settlement bucket.Settled // the reply to its settlement
	settledAt  time.Duration
	waived     bool // a charge beyond the reserved cost may be lost
	ends       bool // the client settles it, or has crashed
}

func (k *simReservedKey) hasSlots() bool { return k.limit.Window == bucket.Concurrency }

// drifts bounds the relative error of a measured duration.
const drifts = 3 * maxDrift

// hasSlots reports whether b certainly still has its slots.
func (b *simReservation) hasSlots(now time.Duration) bool {
	return b.admitted && !b.settled && now < b.at+time.Duration(float64(b.ttl)*(1-drifts))
}

// usage returns k's used or reserved tokens. most is exact, and least excludes what faults may have lost.
func (s *sim) usage(k *simReservedKey) (least, most int64) {
	for _, b := range k.all {
		tokens := s.usageOf(k, b)
		most += tokens
		if !b.mayBeLost {
			least += tokens
		}
		if b.waived && !b.mayBeLost {
			least -= b.settlement.Charged - b.cost
		}
	}
	return least - k.maxUndercount(), most
}

func (s *sim) usageOf(k *simReservedKey, b *simReservation) (tokens int64) {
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

// isExact reports whether no failover can have undone a refund in p.
func (s *sim) isExact(p ring.Partition) bool { return !s.parts[p].hasFailedOver }

func (s *sim) makeReservations() {
	if s.isLoadOver {
		return
	}
	rng := s.reservations.rng
	if len(s.reservations.keys) == 0 || rng.IntN(12) == 0 {
		s.addReservedKey()
	}
	if len(s.alive) > 0 {
		keys := s.reservations.keys[max(0, len(s.reservations.keys)-6):]
		k := keys[rng.IntN(len(keys))]
		b := &simReservation{
			k: k, id: fmt.Sprint("reservation ", s.reservations.made), cost: 1 + rng.Int64N(8),
			ttl: time.Second + time.Duration(rng.Int64N(int64(3*time.Second))),
		}
		b.use = rng.Int64N(b.cost + 1)
		if rng.IntN(10) == 0 {
			b.use = b.cost + rng.Int64N(4)
		}
		if k.hasSlots() {
			b.cost, b.use = 1, 0
		}
		s.reservations.made++
		k.all = append(k.all, b)
		s.sendReservation(b)
	}
	s.after(time.Duration(rng.ExpFloat64()*float64(40*time.Millisecond)), s.makeReservations)
}

func (s *sim) addReservedKey() {
	limits := []bucket.Limit{
		{Burst: 60},
		{Burst: 5, Window: bucket.Concurrency},
		{Tokens: 1, Per: time.Hour, Burst: 40},
		{Burst: 12, Window: bucket.Concurrency},
	}
	k := &simReservedKey{
		name: fmt.Sprint("booked ", len(s.reservations.keys)), limit: limits[len(s.reservations.keys)%len(limits)],
	}
	k.part = ring.Partition(ring.Hash(k.name) % simPartitions)
	s.reservations.keys = append(s.reservations.keys, k)
}

// sendReservation makes or renews b, sometimes twice in lossless scenarios.
func (s *sim) sendReservation(b *simReservation) {
	rng := s.reservations.rng
	n := s.alive[rng.IntN(len(s.alive))]
	s.sendRequest(&request{key: &b.k.simKey, cost: b.cost, id: b.id, at: n, reservation: b})
	if s.kind.onlyMoves() && !b.k.hasSlots() && rng.IntN(4) == 0 {
		s.after(time.Duration(rng.Int64N(int64(2*time.Second))), func() {
			if len(s.alive) > 0 {
				s.sendRequest(&request{key: &b.k.simKey, cost: b.cost, id: b.id, at: s.alive[rng.IntN(len(s.alive))], reservation: b})
			}
		})
	}
}

// sendSettlement retries until a node responds.
func (s *sim) sendSettlement(b *simReservation, try int) {
	if len(s.alive) == 0 || try > 40 {
		return
	}
	r := &request{key: &b.k.simKey, id: b.id, at: s.alive[s.reservations.rng.IntN(len(s.alive))], reservation: b, settles: true, try: 0}
	s.sendRequest(r)
	s.after(requestTimeout+10*time.Millisecond, func() {
		if !r.decided {
			s.sendSettlement(b, try+1)
		}
	})
}

func (s *sim) decideReservation(n *simNode, r *request) (bucket.Decision, bool) {
	now, b := s.clock(n), r.reservation
	if r.settles {
		said, err := n.store.Settle(now, int(r.key.part), &bucket.Settlement{Key: r.key.name, ID: b.id, Cost: b.use})
		if err != nil {
			return bucket.Decision{}, false
		}
		s.hashIn(uint64(s.now), uint64(n.id[0]), uint64(said.Charged))
		s.checkSettlement(n, b, said)
		return bucket.Decision{Allowed: said.Known}, true
	}
	d, err := n.store.Take(now, int(r.key.part),
		&bucket.Request{Key: r.key.name, Limit: r.key.limit, Cost: b.cost, ID: b.id, Reserve: b.ttl})
	if err != nil {
		return d, false
	}
	s.hashIn(uint64(s.now), uint64(n.id[0]), uint64(d.Remaining))
	s.checkReservation(n, b, d)
	return d, true
}

func (s *sim) checkReservation(n *simNode, b *simReservation, d bucket.Decision) {
	k := b.k
	switch {
	case !d.Allowed:
		if _, owed := s.usage(k); s.isExact(k.part) && !k.hasSlots() && !b.admitted && owed+b.cost < k.limit.Burst {
			s.fail("%s denies %d of %s, partition %d, limit %v, of which %d are used or reserved%s",
				n.id, b.cost, k.name, k.part, k.limit, owed,
				s.describe(k.part))
		}
		return
	case b.admitted && !k.hasSlots():
		return // it was charged before
	case b.hasSlots(s.now):
		s.recordReservation(n, b)
		return
	}
	b.admitted, b.settled = true, false
	s.recordReservation(n, b)
	if owed, _ := s.usage(k); owed > k.limit.Burst && !s.isSplit(k.part) {
		s.fail("%s: %d of %s, partition %d, limit %v, are used or reserved%s", n.id, owed, k.name, k.part, k.limit, s.describe(k.part))
	}
}

// recordReservation records that n has admitted or renewed b.
func (s *sim) recordReservation(n *simNode, b *simReservation) {
	at := s.now
	b.at, b.mayBeLost = at, false
	s.expectReplication(s.recordChange(n, &b.k.simKey, b.id, func() {
		if b.at == at {
			b.mayBeLost, b.lostAt = true, s.now
		}
	}))
}

func (s *sim) checkSettlement(n *simNode, b *simReservation, said bucket.Settled) {
	switch {
	case !b.admitted:
		s.fail("%s settles %s of %s, which was never admitted: %+v", n.id, b.id, b.k.name, said)
	case !said.Known:
		if s.kind.onlyMoves() && (b.settled || b.hasSlots(s.now)) {
			s.fail("%s does not know %s of %s, partition %d, although no node died%s", n.id, b.id, b.k.name, b.k.part, s.describe(b.k.part))
		}
	case b.settled && s.kind.onlyMoves() && said != b.settlement:
		s.fail("%s settles %s of %s again as %+v, want %+v as before", n.id, b.id, b.k.name, said, b.settlement)
	case !b.settled:
		b.settled, b.settlement, b.settledAt = true, said, s.now
		s.recordChange(n, &b.k.simKey, b.id, func() { b.waived = said.Charged > b.cost })
	}
}

// onReservationReply makes the client renew, settle or crash.
func (s *sim) onReservationReply(r *request, d bucket.Decision) {
	b, rng := r.reservation, s.reservations.rng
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
	if b.k.hasSlots() && rng.IntN(3) > 0 && !s.isLoadOver {
		s.after(b.ttl/3, func() {
			if len(s.alive) > 0 && !b.ends {
				s.sendReservation(b)
			}
		})
		return
	}
	b.ends = true
	if rng.IntN(6) == 0 {
		return
	}
	s.after(time.Duration(rng.Int64N(int64(b.ttl))), func() { s.sendSettlement(b, 0) })
}

// checkSettled verifies that all reservations eventually settle or expire.
func (s *sim) checkSettled() {
	for _, n := range s.alive {
		n.store.Expire(s.clock(n))
		if left := n.store.Stats().Reservations; left > 0 {
			s.fail("%d reservations are left at %s after their time", left, n.id)
		}
	}
	for _, k := range s.reservations.keys {
		s.checkLeft(k)
	}
}

// checkLeft verifies k's remaining tokens or slots.
func (s *sim) checkLeft(k *simReservedKey) {
	n, d := s.read(k.part, &bucket.Request{Key: k.name, Limit: k.limit})
	least, most := s.usage(k)
	atMost, atLeast := max(k.limit.Burst-least, 0), max(k.limit.Burst-most, 0)
	switch {
	case k.hasSlots() && d.Remaining != k.limit.Burst:
		s.fail("%s: %d slots are free of %s, limit %v, after all were given back", n.id, d.Remaining, k.name, k.limit)
	case d.Remaining > atMost+1, s.isExact(k.part) && d.Remaining < atLeast-1:
		s.fail("%s: %d tokens are left of %s, partition %d, limit %v, want %d to %d",
			n.id, d.Remaining, k.name, k.part, k.limit, atLeast, atMost)
	}
}
