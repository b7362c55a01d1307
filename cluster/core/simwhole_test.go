package core

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/ring"
)

// simWholes has impatient clients that check several limits together. They hang up at any moment, and ask other nodes with the
// same IDs, once or several times. They must be charged only if they were told that the check is allowed.
type simWholes struct {
	rng  *rand.Rand // a separate source of random numbers
	bug  wholeBug
	keys []*simWholeKey
	last uint64 // the number of the last attempt
	over bool   // clients make no more checks

	undone map[wholeAt]bool // attempts that have been given up at a node

	made, allowed int
}

// A wholeBug is a planted bug in the handling of such checks.
type wholeBug uint8

const (
	noWholeBug wholeBug = iota
	oneHold             // all attempts with the same ID share one hold, so the end of one attempt gives back the tokens of another
	hangUp              // if a client hangs up, its node does not finish the check
	askOnce             // a node asks a holder only once to give the tokens of an attempt back, even without an answer
)

// A simWholeKey is a quota, with the number of checks that were allowed.
type simWholeKey struct {
	name  string
	part  ring.Partition
	limit bucket.Limit
	sold  int
	vague int // checks with an unknown charge, because their node ended before it could abort them
}

// A simWhole is a client's check.
type simWhole struct {
	keys  []*simWholeKey
	id    string
	told  bool // the client was told that the check is allowed
	ends  bool
	vague bool
}

// A wholeTry is an attempt at a check, at one node.
type wholeTry struct {
	of    *simWhole
	at    *simNode
	by    bucket.Attempt
	left  int  // the number of keys without an answer
	ended bool // the attempt was answered or given up
}

type wholeAt struct {
	at *simNode
	by bucket.Attempt
}

// makeWholes makes clients come.
func (s *sim) makeWholes() {
	w := &s.whole
	if w.over {
		return
	}
	if len(w.keys) == 0 || w.rng.IntN(30) == 0 {
		for range 4 {
			k := &simWholeKey{name: fmt.Sprint("whole ", len(w.keys)), limit: bucket.Limit{Burst: 10 + w.rng.Int64N(20)}}
			k.part = ring.Partition(ring.Hash(k.name) % simPartitions)
			w.keys = append(w.keys, k)
		}
	}
	some := w.keys[len(w.keys)-4:]
	w.made++
	c := &simWhole{id: fmt.Sprint("check ", w.made)}
	for _, i := range w.rng.Perm(4)[:2+w.rng.IntN(2)] {
		c.keys = append(c.keys, some[i])
	}
	for range w.rng.IntN(3) {
		s.sendAttempt(c, time.Duration(w.rng.Int64N(int64(4*s.net.delay))))
	}
	s.after(time.Duration(w.rng.Int64N(int64(4*s.net.delay))), func() { s.retryWhole(c, w.rng.IntN(40)) })
	s.after(time.Duration(w.rng.ExpFloat64()*float64(20*time.Millisecond)), s.makeWholes)
}

// retryWhole asks until c is decided, or the given number of tries is used up.
func (s *sim) retryWhole(c *simWhole, tries int) {
	if c.ends || c.told || tries == 0 {
		c.ends = true
		return
	}
	s.sendAttempt(c, patience)
	s.after(patience, func() { s.retryWhole(c, tries-1) })
}

// sendAttempt sends c to a node, and hangs up after the given time.
func (s *sim) sendAttempt(c *simWhole, wait time.Duration) {
	w := &s.whole
	if len(s.alive) == 0 {
		return
	}
	n := s.alive[w.rng.IntN(len(s.alive))]
	if !n.ready || n.draining || s.now < n.paused {
		return
	}
	w.last++
	t := &wholeTry{of: c, at: n, by: bucket.Attempt{Asker: 1, Number: w.last}, left: len(c.keys)}
	if w.bug == oneHold {
		t.by = bucket.Attempt{Asker: 2, Number: ring.Hash(c.id)}
	}
	for _, k := range c.keys {
		s.askHolder(n, k, func(m *simNode) { s.decideAttempt(t, m, k) })
	}
	s.after(wait, func() {
		s.runAt(n, func() { s.endAttempt(t, false, w.bug != hangUp || wait == patience) })
		if !t.ended && !n.alive && !c.vague {
			c.vague = true // the node has ended, so nobody gives the tokens back
			for _, k := range c.keys {
				k.vague++
			}
		}
	})
}

// askHolder runs a function at the member that n believes to hold k.
func (s *sim) askHolder(n *simNode, k *simWholeKey, do func(m *simNode)) {
	to, _ := n.core.Route(k.part)
	m := s.nodes[to]
	if m == nil {
		return
	}
	if d, ok := s.travel(n.id, to); ok || n == m {
		s.after(d, func() { s.runAt(m, func() { do(m) }) })
	}
}

// sendHint sends n the name of the node that m believes to hold k.
func (s *sim) sendHint(n, m *simNode, k *simWholeKey) {
	hint, term := m.core.Route(k.part)
	if d, ok := s.travel(m.id, n.id); ok && n != m {
		s.after(d, func() { s.runAt(n, func() { n.core.Learn(k.part, hint, term) }) })
	}
}

// decideAttempt decides on k for t at m, and answers once the heir has a replica.
func (s *sim) decideAttempt(t *wholeTry, m *simNode, k *simWholeKey) {
	now := s.clock(m)
	if !m.core.Decides(now) || s.whole.undone[wholeAt{m, t.by}] {
		return
	}
	r := bucket.Request{Key: k.name, Limit: k.limit, Cost: 1, ID: t.of.id, Durability: bucket.Sync}
	items := []bucket.Item{{Partition: int(k.part), Request: &r}}
	if _, err := m.store.TakeFor(now, items, t.by); err != nil {
		s.sendHint(t.at, m, k)
		return
	}
	answer := func(allowed bool) {
		if d, ok := s.travel(m.id, t.at.id); ok || m == t.at {
			s.after(d, func() { s.runAt(t.at, func() { s.onAttemptReply(t, allowed) }) })
		}
	}
	if !items[0].Decision.Allowed {
		answer(false)
		return
	}
	s.replicateSync(m, k.part, k.name, t.of.id, func() { answer(true) })
}

// onAttemptReply records a holder's answer to t.
func (s *sim) onAttemptReply(t *wholeTry, allowed bool) {
	t.left--
	if !allowed || t.left == 0 {
		s.endAttempt(t, allowed, true)
	}
}

// endAttempt answers the client of t, or gives the holds of t back.
func (s *sim) endAttempt(t *wholeTry, allowed, tidy bool) {
	if t.ended {
		return
	}
	t.ended = true
	c := t.of
	if !allowed {
		for _, k := range c.keys {
			if tidy {
				s.giveUpAttempt(t, k, s.now+10*time.Second, false)
			}
		}
		return
	}
	if c.told {
		return
	}
	c.told = true
	s.whole.allowed++
	for _, k := range c.keys {
		k.sold++
		if k.sold > int(k.limit.Burst) && !s.whole.over {
			s.fail("%d checks were allowed of %s, partition %d, limit %v%s", k.sold, k.name, k.part, k.limit, s.describe(k.part))
		}
	}
}

// giveUpAttempt asks the holder of k to give back the tokens of t, until the holder confirms it. It asks once more after a while,
// because the holder may have been replaced.
func (s *sim) giveUpAttempt(t *wholeTry, k *simWholeKey, until time.Duration, again bool) {
	if s.now > until || !t.at.alive {
		return
	}
	confirmed := false
	s.askHolder(t.at, k, func(m *simNode) {
		now := s.clock(m)
		s.whole.undone[wholeAt{m, t.by}] = true
		r := bucket.Request{Key: k.name, Limit: k.limit, Cost: 1, ID: t.of.id}
		if !m.core.Decides(now) || m.store.Cancel(now, int(k.part), &r, t.by) != nil {
			s.sendHint(t.at, m, k)
			return
		}
		if d, ok := s.travel(m.id, t.at.id); ok || m == t.at {
			s.after(d, func() { confirmed = true })
		}
	})
	if s.whole.bug == askOnce {
		return
	}
	s.after(100*time.Millisecond, func() {
		switch {
		case !confirmed:
			s.runAt(t.at, func() { s.giveUpAttempt(t, k, until, again) })
		case !again:
			s.after(7*time.Second, func() { s.runAt(t.at, func() { s.giveUpAttempt(t, k, s.now+10*time.Second, true) }) })
		}
	})
}

// checkWholes waits until all attempts have ended. Then it checks that clients were charged exactly for the checks that were
// allowed.
func (s *sim) checkWholes() {
	s.whole.over = true
	until := s.now + 25*time.Second
	for len(s.events) > 0 && s.failure == nil && s.events[0].at <= until {
		e := s.events.pop()
		s.now = e.at
		e.do()
	}
	for _, k := range s.whole.keys {
		ids := s.holdersOf(k.part)
		if len(ids) != 1 {
			continue // skip k while its partition is on its way
		}
		n := s.nodes[ids[0]]
		d, err := n.store.Take(s.clock(n), int(k.part), &bucket.Request{Key: k.name, Limit: k.limit})
		if err != nil {
			s.fail("%s: %s: %v", n.id, k.name, err)
			return
		}
		if charged := int(k.limit.Burst - d.Remaining); charged < k.sold || charged > k.sold+k.vague && s.isExact() {
			s.fail("%s: %d are charged for %s, partition %d, limit %v, but %d checks were allowed and %d are unknown", n.id, charged, k.name, k.part, k.limit, k.sold, k.vague)
		}
	}
}

// wholeStory runs the cluster of a seed with such clients. The seed must belong to a scenario in which nodes never forget
// decisions with the Durability Sync.
func wholeStory(seed uint64, bug wholeBug, forget string, tables *simTables) (*sim, error) {
	s := newSim(seed, forget, tables)
	s.pace *= 8 // the IDs of these checks make partitions larger
	s.whole = simWholes{rng: rand.New(rand.NewPCG(seed, 11)), bug: bug, undone: map[wholeAt]bool{}}
	s.after(2*time.Second, s.makeWholes)
	if err := s.runStory(); err != nil {
		return s, err
	}
	s.checkWholes()
	return s, s.failure
}

// While nodes join and leave, clients that check several limits together are charged exactly for the checks that were allowed.
func TestSimWhole(t *testing.T) {
	testtier.Slow(t)
	tables := newTables()
	var made, allowed atomic.Int64
	eachSeed(*from, *seeds/50, func(i uint64) bool {
		i *= uint64(scenarios) // with these seeds, nodes only join and leave
		s, err := wholeStory(i, noWholeBug, noBug, tables)
		if err != nil {
			t.Errorf("seed %d (%v): %v", i, s.kind, err)
		}
		made.Add(int64(s.whole.made))
		allowed.Add(int64(s.whole.allowed))
		return !t.Failed()
	})
	t.Logf("%d checks, %d allowed", made.Load(), allowed.Load())
}

// The simulator finds each planted bug in the handling of several limits.
func TestSimWholePlanted(t *testing.T) {
	testtier.Long(t)
	if !hasBugs(t) {
		return
	}
	tables := newTables()
	for name, bug := range map[string]struct {
		bug    wholeBug
		forget string
	}{
		"one hold for all attempts":              {oneHold, noBug},
		"a client that hangs up ends it":         {hangUp, noBug},
		"what is not confirmed is forgotten":     {askOnce, noBug},
		"holds do not travel with the partition": {noWholeBug, "handoff-loses-reservations"},
	} {
		t.Run(name, func(t *testing.T) {
			var found atomic.Uint64
			eachSeed(1, 300, func(i uint64) bool {
				i *= uint64(scenarios)
				if _, err := wholeStory(i, bug.bug, bug.forget, tables); err != nil && found.CompareAndSwap(0, i) {
					t.Logf("seed %d: %.200v", i, err)
				}
				return found.Load() == 0
			})
			if found.Load() == 0 {
				t.Error("300 seeds do not find it")
			}
		})
	}
}
