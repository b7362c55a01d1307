package core

import (
	"fmt"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// This file generates the simulated clients' requests.

type simKey struct {
	name       string
	part       ring.Partition
	limit      bucket.Limit
	checker    checker
	hasRefunds bool
	start      bucket.ColdStart
}

func (s *sim) addKey() {
	limits := []bucket.Limit{
		{Tokens: 1, Per: time.Hour, Burst: 40},
		{Tokens: 10, Per: time.Second, Burst: 20},
		{Tokens: 3, Per: 7 * time.Second, Burst: 30},
		{Burst: 60},
		{Burst: 15},
		{Tokens: 100, Per: time.Second, Burst: 120},
	}
	l := limits[len(s.keys)%len(limits)]
	k := &simKey{name: fmt.Sprintf("key %d of %d", len(s.keys), s.rng.IntN(1000)), limit: l, start: s.nextColdStart()}
	k.part = ring.Partition(ring.Hash(k.name) % simPartitions)
	rate := 0.0
	if l.Tokens > 0 {
		rate = float64(l.Tokens) / l.Per.Seconds()
	}
	k.checker = checker{
		burst: float64(l.Burst), fastTokens: float64(l.Burst), slowTokens: float64(l.Burst), unrefunded: float64(l.Burst), at: s.now,
		fast: rate * (1 + 3*maxDrift), slow: rate * (1 - 3*maxDrift),
	}
	k.hasRefunds = len(s.keys)/len(limits)%2 == 0 && k.start == bucket.Full // otherwise a lost request ID would double a refund
	if k.startsEmpty() && s.parts[k.part].isMarked {
		k.checker.startEmpty(s.now)
	}
	s.keys = append(s.keys, k)
}

func (k *simKey) startsEmpty() bool { return k.start == bucket.Empty }

// hotKeys is how many of the newest keys get most requests. Older keys have no tokens left to lose.
const hotKeys = 12

func (s *sim) addKeysLoop() {
	s.addKey()
	s.after(400*time.Millisecond+s.randomTime(800*time.Millisecond), s.addKeysLoop)
}

func (s *sim) someKey() *simKey {
	if len(s.keys) > hotKeys && s.rng.IntN(4) > 0 {
		return pick(s, s.keys[len(s.keys)-hotKeys:])
	}
	return pick(s, s.keys)
}

// A request is a client request and its state at the entry node.
type request struct {
	key     *simKey
	cost    int64
	id      string // if "", it may be charged twice
	at      *simNode
	sentAt  time.Duration
	done    bool
	hops    int
	chain   int           // messages since the last retry
	through []ring.Member // nodes visited since then
	try     int

	isRefund    bool
	reservation *simReservation // to make, renew or settle
	settles     bool
	decided     bool // the client has the response
}

func (s *sim) requestLoop() {
	if len(s.alive) > 0 {
		s.sendCheck(s.someKey(), pick(s, s.alive))
	}
	s.after(time.Duration(s.rng.ExpFloat64()*float64(15*time.Millisecond)), s.requestLoop)
}

// burstLoop sends bursts for single keys.
func (s *sim) burstLoop() {
	k := s.someKey()
	for range 5 + s.rng.IntN(20) {
		s.after(s.randomTime(30*time.Millisecond), func() {
			if len(s.alive) > 0 {
				s.sendCheck(k, pick(s, s.alive))
			}
		})
	}
	s.after(300*time.Millisecond+s.randomTime(time.Second), s.burstLoop)
}

// sendCheck requests a few tokens. In lossless scenarios, some requests have an ID and are duplicated.
func (s *sim) sendCheck(k *simKey, n *simNode) {
	r := request{key: k, cost: 1 + s.rng.Int64N(3), at: n}
	if k.limit.Lendable() {
		r.cost += s.rng.Int64N(12)
	}
	if (s.kind.onlyMoves() || s.saves.graceful) && s.rng.IntN(4) == 0 {
		s.ids++
		r.id = fmt.Sprint("id ", s.ids)
		twice := r
		s.after(s.randomTime(2*time.Second), func() {
			if len(s.alive) > 0 {
				twice.at = pick(s, s.alive)
				s.sendRequest(&twice)
			}
		})
	}
	s.sendRequest(&r)
}

// sendRequest skips nodes that are unready or draining.
func (s *sim) sendRequest(r *request) {
	n := r.at
	n.ready = n.ready || n.core.rings.table != nil && n.core.Wants() == 0 && n.core.Unmerged() == 0 && (!n.gateway || s.isGatewayReady(n))
	if !n.ready || n.draining || s.now < n.paused || s.isLoadOver && !r.settles {
		return
	}
	s.requests++
	s.excuses.count(touchedKey, false)
	s.excuses.count(randomLoss, false)
	r.sentAt = s.now
	s.after(requestTimeout, func() { s.respondDegraded(r) })
	s.route(r, "")
}

// isGatewayReady requires ready holders that share n's ring.
func (s *sim) isGatewayReady(n *simNode) bool {
	for id := range n.core.members {
		o := s.nodes[id].core
		if o.rings.table == nil || o.rings.table.Epoch() != n.core.rings.table.Epoch() || o.Wants() > 0 {
			return false
		}
	}
	return len(n.core.members) > 0
}

func (s *sim) respondDegraded(r *request) {
	switch {
	case r.done:
		return
	case !r.at.alive || s.now < r.at.paused: // the client would try another node
		r.done = true
		s.abandoned++
		return
	}
	r.done = true
	s.degraded++
	s.responses++
	s.trace("degraded: %s, partition %d, at %s, asked at %v", r.key.name, r.key.part, r.at.id, r.sentAt)
	if s.parts[r.key.part].holder != nil && len(s.holdersOf(r.key.part)) == 0 {
		s.updateVacancy(r.key.part)
	}
	switch {
	case s.kind == moves:
		s.fail("%s has no answer for %s although nodes only joined and left%s", r.at.id, r.key.name, s.describe(r.key.part))
	case !s.isLosslessSince(r.sentAt):
		s.excuses[randomLoss].excused++
	case s.isHealedSince(r.sentAt) || !s.wasTouched(r.at, r.key.part, s.parts[r.key.part].vacancy.waitingSince(r.sentAt)):
		s.fail("%s has no answer for %s, partition %d, although no fault has touched their nodes%s",
			r.at.id, r.key.name, r.key.part, s.describe(r.key.part))
	default:
		s.excuses[touchedKey].excused++
		s.awaitHolder(r)
	}
}
