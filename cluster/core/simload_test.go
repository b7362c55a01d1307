package core

import (
	"fmt"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A simKey is a key with a judge, which checks the decisions on it.
type simKey struct {
	name  string
	part  ring.Partition
	limit bucket.Limit
	judge judge
	gives bool // clients give some of its tokens back
	start bucket.ColdStart
}

// addKey adds a new key, for which there were no requests yet.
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
	k.judge = judge{
		burst: float64(l.Burst), level: float64(l.Burst), least: float64(l.Burst), at: s.now,
		fast: rate * (1 + 3*maxDrift), slow: rate * (1 - 3*maxDrift),
	}
	k.gives = len(s.keys)/len(limits)%2 == 0 && k.start == bucket.Full // with other keys, a lost request ID would make a gift count twice
	s.keys = append(s.keys, k)
}

// hotKeys is how many keys get most requests. These are the newest keys, because the tokens of old keys are spent, and then a
// fault cannot lose any.
const hotKeys = 12

// addKeysOften adds a new hot key now and then.
func (s *sim) addKeysOften() {
	s.addKey()
	s.after(400*time.Millisecond+s.randomTime(800*time.Millisecond), s.addKeysOften)
}

func (s *sim) someKey() *simKey {
	if len(s.keys) > hotKeys && s.rng.IntN(4) > 0 {
		return pick(s, s.keys[len(s.keys)-hotKeys:])
	}
	return pick(s, s.keys)
}

// A request is a client's request, with its state at the node that the client asked.
type request struct {
	key     *simKey
	cost    int64
	name    string // the request ID, "" if the request may be charged twice
	at      *simNode
	asked   time.Duration
	done    bool
	hops    int
	chain   int           // the number of messages since its last pause
	through []ring.Member // the nodes that it has visited since then
	try     int

	gives   bool        // the request gives tokens back
	booking *simBooking // the reservation that the request makes, renews or settles
	settles bool
	decided bool // the client has got the answer
}

// askOften makes clients send requests.
func (s *sim) askOften() {
	if len(s.alive) > 0 {
		s.ask(s.someKey(), pick(s, s.alive))
	}
	s.after(time.Duration(s.rng.ExpFloat64()*float64(15*time.Millisecond)), s.askOften)
}

// hammer now and then sends many requests for one key at once.
func (s *sim) hammer() {
	k := s.someKey()
	for range 5 + s.rng.IntN(20) {
		s.after(s.randomTime(30*time.Millisecond), func() {
			if len(s.alive) > 0 {
				s.ask(k, pick(s, s.alive))
			}
		})
	}
	s.after(300*time.Millisecond+s.randomTime(time.Second), s.hammer)
}

// ask asks n for a few tokens of k. In scenarios in which no node forgets anything, some requests have an ID and are repeated.
func (s *sim) ask(k *simKey, n *simNode) {
	r := request{key: k, cost: 1 + s.rng.Int64N(3), at: n}
	if k.limit.Lendable() {
		r.cost += s.rng.Int64N(12)
	}
	if (s.kind.onlyMoves() || s.saves.gentle) && s.rng.IntN(4) == 0 {
		s.ids++
		r.name = fmt.Sprint("id ", s.ids)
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

// sendRequest sends r. Clients do not ask a node that is not ready or is leaving.
func (s *sim) sendRequest(r *request) {
	n := r.at
	n.ready = n.ready || n.core.rings.table != nil && n.core.Wants() == 0 && n.core.Unsaved() == 0 && (!n.gateway || s.isServed(n))
	if !n.ready || n.draining || s.now < n.paused {
		return
	}
	s.asked++
	r.asked = s.now
	s.after(patience, func() { s.answerDegraded(r) })
	s.route(r, "")
}

// isServed reports whether the gateway n is ready: it knows holders, and all of them are ready and have the same ring.
func (s *sim) isServed(n *simNode) bool {
	for id := range n.core.members {
		o := s.nodes[id].core
		if o.rings.table == nil || o.rings.table.Epoch() != n.core.rings.table.Epoch() || o.Wants() > 0 {
			return false
		}
	}
	return len(n.core.members) > 0
}

// answerDegraded answers r without its holder.
func (s *sim) answerDegraded(r *request) {
	switch {
	case r.done:
		return
	case !r.at.alive || s.now < r.at.paused: // its node has gone, so the client asks another one
		r.done = true
		s.gone++
		return
	}
	r.done = true
	s.degraded++
	s.answered++
	s.note("degraded: %s, partition %d, at %s, asked at %v", r.key.name, r.key.part, r.at.id, r.asked)
	switch {
	case s.kind == moves:
		s.fail("%s has no answer for %s although nodes only joined and left%s", r.at.id, r.key.name, s.describe(r.key.part))
	case s.agree && r.asked > s.agreed+healWait && s.net.loss == 0 && s.net.spike == 0:
		s.fail("%s has no answer for %s although all views are the same since %v%s", r.at.id, r.key.name, s.agreed, s.describe(r.key.part))
	case r.booking == nil && !r.gives:
		s.awaitHolder(r)
	}
}
