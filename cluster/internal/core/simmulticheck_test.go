package core

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// Each attempt at a check places a hold, a refundable charge, on every key. An aborted attempt must
// refund its holds.

// simMultiChecks models atomic multi-limit checks. Clients disconnect at any time and retry
// elsewhere with the same ID. Only allowed checks may be charged.
type simMultiChecks struct {
	rng     *rand.Rand // separate, to keep other events stable
	bug     multiBug
	keys    []*simMultiKey
	last    uint64 // attempt number
	stopped bool

	undone map[attemptAt]bool // attempts aborted at a node

	made, allowed int
}

type multiBug uint8

const (
	noMultiBug    multiBug = iota
	sharedHold             // attempts with one ID share a hold, and refund each other's tokens
	noCleanup              // a disconnect skips the cleanup
	noRefundRetry          // refunds are not retried
)

type simMultiKey struct {
	name      string
	part      ring.Partition
	limit     bucket.Limit
	sold      int
	uncertain int // checks whose node exited before it could abort them
}

type simMultiCheck struct {
	keys      []*simMultiKey
	id        string
	confirmed bool // the client saw it allowed
	done      bool
	uncertain bool
}

type multiAttempt struct {
	check *simMultiCheck
	at    *simNode
	by    store.Attempt
	left  int // keys without a response
	ended bool
}

type attemptAt struct {
	at *simNode
	by store.Attempt
}

func (s *sim) multiCheckLoop() {
	w := &s.multi
	if w.stopped {
		return
	}
	if len(w.keys) == 0 || w.rng.IntN(30) == 0 {
		for range 4 {
			k := &simMultiKey{name: fmt.Sprint("whole ", len(w.keys)), limit: bucket.Limit{Burst: 10 + w.rng.Int64N(20)}}
			k.part = ring.Partition(ring.Hash(k.name) % simPartitions)
			w.keys = append(w.keys, k)
		}
	}
	some := w.keys[len(w.keys)-4:]
	w.made++
	c := &simMultiCheck{id: fmt.Sprint("check ", w.made)}
	for _, i := range w.rng.Perm(4)[:2+w.rng.IntN(2)] {
		c.keys = append(c.keys, some[i])
	}
	for range w.rng.IntN(3) {
		s.sendAttempt(c, time.Duration(w.rng.Int64N(int64(4*s.net.delay))))
	}
	s.after(time.Duration(w.rng.Int64N(int64(4*s.net.delay))), func() { s.retryMultiCheck(c, w.rng.IntN(40)) })
	s.after(time.Duration(w.rng.ExpFloat64()*float64(20*time.Millisecond)), s.multiCheckLoop)
}

func (s *sim) retryMultiCheck(c *simMultiCheck, tries int) {
	if c.done || c.confirmed || tries == 0 {
		c.done = true
		return
	}
	s.sendAttempt(c, requestTimeout)
	s.after(requestTimeout, func() { s.retryMultiCheck(c, tries-1) })
}

// sendAttempt disconnects after wait.
func (s *sim) sendAttempt(c *simMultiCheck, wait time.Duration) {
	w := &s.multi
	if len(s.alive) == 0 {
		return
	}
	n := s.alive[w.rng.IntN(len(s.alive))]
	if !n.ready || n.draining || s.now < n.paused {
		return
	}
	w.last++
	t := &multiAttempt{check: c, at: n, by: store.Attempt{Coordinator: 1, Number: w.last}, left: len(c.keys)}
	if w.bug == sharedHold {
		t.by = store.Attempt{Coordinator: 2, Number: ring.Hash(c.id)}
	}
	for _, k := range c.keys {
		s.runAtHolder(n, k, func(m *simNode) { s.decideAttempt(t, m, k) })
	}
	s.after(wait, func() {
		s.runAt(n, func() { s.endAttempt(t, false, w.bug != noCleanup || wait == requestTimeout) })
		if !t.ended && !n.alive && !c.uncertain {
			c.uncertain = true // nobody is left to refund
			for _, k := range c.keys {
				k.uncertain++
			}
		}
	})
}

func (s *sim) runAtHolder(n *simNode, k *simMultiKey, do func(m *simNode)) {
	to, _ := n.core.Route(k.part)
	m := s.nodes[to]
	if m == nil {
		return
	}
	if d, ok := s.travel(n.id, to); ok || n == m {
		s.after(d, func() { s.runAt(m, func() { do(m) }) })
	}
}

func (s *sim) sendRedirect(n, m *simNode, k *simMultiKey) {
	hint, term := m.core.Route(k.part)
	if d, ok := s.travel(m.id, n.id); ok && n != m {
		s.after(d, func() { s.runAt(n, func() { n.core.RecordRedirect(k.part, hint, term) }) })
	}
}

// decideAttempt responds after replication.
func (s *sim) decideAttempt(t *multiAttempt, m *simNode, k *simMultiKey) {
	now := s.clock(m)
	if !m.core.Decides(now) || s.multi.undone[attemptAt{m, t.by}] {
		return
	}
	r := bucket.Request{Key: k.name, Limit: k.limit, Cost: 1, ID: t.check.id, Durability: bucket.Sync}
	items := []store.Item{{Partition: int(k.part), Request: &r}}
	if _, err := m.store.TakeFor(now, items, t.by); err != nil {
		s.sendRedirect(t.at, m, k)
		return
	}
	respond := func(allowed bool) {
		if d, ok := s.travel(m.id, t.at.id); ok || m == t.at {
			s.after(d, func() { s.runAt(t.at, func() { s.onAttemptReply(t, allowed) }) })
		}
	}
	if !items[0].Decision.Allowed {
		respond(false)
		return
	}
	s.replicateSync(m, k.part, k.name, t.check.id, func() { respond(true) })
}

func (s *sim) onAttemptReply(t *multiAttempt, allowed bool) {
	t.left--
	if !allowed || t.left == 0 {
		s.endAttempt(t, allowed, true)
	}
}

// endAttempt responds to the client or refunds the holds.
func (s *sim) endAttempt(t *multiAttempt, allowed, cleanUp bool) {
	if t.ended {
		return
	}
	t.ended = true
	c := t.check
	if !allowed {
		for _, k := range c.keys {
			if cleanUp {
				s.abortAttempt(t, k, s.now+10*time.Second, false)
			}
		}
		return
	}
	if c.confirmed {
		return
	}
	c.confirmed = true
	s.multi.allowed++
	for _, k := range c.keys {
		k.sold++
		if k.sold > int(k.limit.Burst) && !s.multi.stopped {
			s.fail("%d checks were allowed of %s, partition %d, limit %v%s", k.sold, k.name, k.part, k.limit, s.describe(k.part))
		}
	}
}

// abortAttempt retries a refund until confirmed, and once more later in case of a failover.
func (s *sim) abortAttempt(t *multiAttempt, k *simMultiKey, until time.Duration, again bool) {
	if s.now > until || !t.at.alive {
		return
	}
	confirmed := false
	s.runAtHolder(t.at, k, func(m *simNode) {
		now := s.clock(m)
		s.multi.undone[attemptAt{m, t.by}] = true
		r := bucket.Request{Key: k.name, Limit: k.limit, Cost: 1, ID: t.check.id}
		if !m.core.Decides(now) || m.store.Cancel(now, int(k.part), &r, t.by) != nil {
			s.sendRedirect(t.at, m, k)
			return
		}
		if d, ok := s.travel(m.id, t.at.id); ok || m == t.at {
			s.after(d, func() { confirmed = true })
		}
	})
	if s.multi.bug == noRefundRetry {
		return
	}
	s.after(100*time.Millisecond, func() {
		switch {
		case !confirmed:
			s.runAt(t.at, func() { s.abortAttempt(t, k, until, again) })
		case !again:
			s.after(7*time.Second, func() { s.runAt(t.at, func() { s.abortAttempt(t, k, s.now+10*time.Second, true) }) })
		}
	})
}

// verifyMultiChecks waits for all attempts, and compares charges with allowed checks.
func (s *sim) verifyMultiChecks() {
	s.multi.stopped = true
	s.runFor(25 * time.Second)
	for _, k := range s.multi.keys {
		n, d := s.read(k.part, &bucket.Request{Key: k.name, Limit: k.limit})
		if charged := int(k.limit.Burst - d.Remaining); charged < k.sold || charged > k.sold+k.uncertain && s.isExact(k.part) {
			s.fail("%s: %d are charged for %s, partition %d, limit %v, but %d checks were allowed and %d are unknown",
				n.id, charged, k.name, k.part, k.limit, k.sold, k.uncertain)
		}
	}
}

// simulateMultiChecks requires a scenario that never loses sync decisions.
func simulateMultiChecks(seed uint64, bug multiBug, coreBug string, tables *simTables) (*sim, error) {
	s := newSim(seed, coreBug, tables)
	s.pace *= 8 // the IDs of these checks make partitions larger
	s.multi = simMultiChecks{rng: rand.New(rand.NewPCG(seed, 11)), bug: bug, undone: map[attemptAt]bool{}}
	s.after(2*time.Second, s.multiCheckLoop)
	if err := s.simulate(); err != nil {
		return s, err
	}
	s.verifyMultiChecks()
	return s, s.failure
}

func TestSimMultiCheck(t *testing.T) {
	testtier.Slow(t)
	tables := newTables()
	var made, allowed atomic.Int64
	eachSeed(*from, max(*seeds/50, 1), func(i uint64) bool {
		i *= uint64(scenarios) // with these seeds, nodes only join and leave
		s, err := simulateMultiChecks(i, noMultiBug, noBug, tables)
		if err != nil {
			t.Errorf("seed %d (%v): %v", i, s.kind, err)
		}
		made.Add(int64(s.multi.made))
		allowed.Add(int64(s.multi.allowed))
		return !t.Failed()
	})
	t.Logf("%d checks, %d allowed", made.Load(), allowed.Load())
}

func TestSimMultiCheckPlanted(t *testing.T) {
	testtier.Long(t)
	if !hasBugs(t) {
		return
	}
	tables := newTables()
	for name, bug := range map[string]struct {
		bug    multiBug
		forget string
	}{
		"one hold for all attempts":              {sharedHold, noBug},
		"no cleanup after a disconnect":          {noCleanup, noBug},
		"refunds are not retried":                {noRefundRetry, noBug},
		"holds do not travel with the partition": {noMultiBug, "handoff-loses-reservations"},
	} {
		t.Run(name, func(t *testing.T) {
			var found atomic.Uint64
			eachSeed(1, 300, func(i uint64) bool {
				i *= uint64(scenarios)
				if _, err := simulateMultiChecks(i, bug.bug, bug.forget, tables); err != nil && found.CompareAndSwap(0, i) {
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
