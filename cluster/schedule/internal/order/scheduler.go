package order

import (
	"cmp"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

const (
	maxWaiters = 100_000 // beyond it, only a tenant without waiters may add one
	maxTenants = 50_000
	maxRunning = 100_000 // beyond it, the oldest call keeps its estimated price

	turnTimeout  = 250 * time.Millisecond // a node that leaves a turn unanswered for this long is silent
	silenceLasts = 5 * time.Second        // or until the node sends an event
	peekEvery    = 250 * time.Millisecond // while calls wait, because expired slots cause no event
	retention    = 5 * time.Minute        // of idle tenants, and of amounts that no header confirms
	longestCall  = time.Hour              // after it, Done is presumed lost
)

// A Scheduler orders the calls that wait for one set of buckets. It is not safe for concurrent use.
type Scheduler struct {
	calls            map[ID]*call
	queue            fairQueue
	arrivals         []*call     // waiters that may still be rejected for the backlog ahead of them
	offered, running heap[*call] // by turn
	silent           []*silence
	supplies         map[string]*supply
	sequence         uint64 // numbers joins, turns and peeks

	peek      peek
	pause     pause
	retryAt   bucket.Instant // no turns before it, after a denial that the peek did not predict
	keepUntil bucket.Instant
	effects   Effects
}

// A silence has the skipped waiters of a silent node.
type silence struct {
	node    string
	until   bucket.Instant
	waiters heap[*call]
}

// New returns an empty Scheduler.
func New() *Scheduler {
	return &Scheduler{calls: map[ID]*call{}, supplies: map[string]*supply{}, queue: fairQueue{flows: map[flowKey]*flow{}}}
}

// Join adds a waiter. It replaces a call with the same ID.
func (s *Scheduler) Join(now bucket.Instant, in Call) {
	s.Leave(now, in.ID)
	s.sequence++
	c := &call{Call: in, number: s.sequence, since: now - bucket.Instant(max(in.Age, 0)), parts: make([]part, len(in.Demands))}
	c.deadline = after(c.since, max(in.MaxWait, 0))
	for i := range c.Demands {
		d := &c.Demands[i]
		b := s.supplies[d.Key]
		if b == nil {
			b = &supply{}
			s.supplies[d.Key] = b
		}
		b.calls++
		b.learner.inherit(now, d.Learned)
		b.latest, c.parts[i].supply = *d, b
	}
	s.calls[c.ID] = c
	s.enqueue(now, c)
}

// Leave removes a waiter, or declines its turn.
func (s *Scheduler) Leave(now bucket.Instant, id ID) {
	if c := s.hear(now, id); c != nil {
		if c.hasTurn() && !c.took {
			c.reprice(now, 0)
		}
		s.forget(now, c)
	}
}

// Checked answers a turn. The decisions are in the order of Demands, and may be missing.
func (s *Scheduler) Checked(now bucket.Instant, id ID, took bool, decisions []bucket.Decision) {
	c := s.hear(now, id)
	if c == nil || !c.hasTurn() || c.took {
		return
	}
	for _, p := range c.parts {
		p.supply.checked = p.limit
	}
	for i := range min(len(decisions), len(c.parts)) {
		d := &decisions[i]
		c.parts[i].left, c.parts[i].hasLeft = d.Remaining, !d.Degraded
		if !took && !d.Allowed && !c.probes {
			s.retryAt = after(now, min(max(d.RetryAfter, time.Millisecond), peekEvery))
		}
	}
	c.took = took
	if took {
		s.move(now, c, running)
	} else {
		s.Leave(now, id)
	}
}

// Done ends a call, and bills its tenant for the used tokens, in the order of Demands. Missing amounts count as estimated.
func (s *Scheduler) Done(now bucket.Instant, id ID, used []int64) {
	c := s.hear(now, id)
	s.retryAt = 0
	if c == nil || !c.hasTurn() {
		return
	}
	used, took := used[:min(len(used), len(c.parts))], now.Sub(c.given)
	if !c.refused {
		c.flow.history.record(c, used, took)
	}
	c.reprice(now, c.priceOf(took, func(i int) int64 {
		if i < len(used) {
			return used[i]
		}
		return c.parts[i].expected
	}))
	s.forget(now, c)
}

// NodeLost forgets all calls of a node.
func (s *Scheduler) NodeLost(now bucket.Instant, node string) {
	for _, c := range s.find(func(c *call) bool { return c.ID.Node == node }) {
		s.forget(now, c)
	}
	s.hear(now, ID{Node: node})
}

// Stats returns a snapshot. Its cost grows with the number of tenants.
func (s *Scheduler) Stats(now bucket.Instant) Stats {
	stats := Stats{Waiters: s.waiters(), Paused: max(s.pause.until.Sub(now), 0), Tenants: s.queue.stats(now)}
	for key, b := range s.supplies {
		b.learner.relax(now, b.latest.Limit.Per)
		stats.Limits = append(stats.Limits, LimitStats{b.latest.Name, key, b.latest.Limit, b.limit(&b.latest)})
	}
	slices.SortFunc(stats.Limits, func(a, b LimitStats) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Key, b.Key)) })
	return stats
}

func (s *Scheduler) waiters() int { return len(s.calls) - s.offered.len() - s.running.len() }

// find returns the matching calls in the order in which they joined.
func (s *Scheduler) find(matches func(*call) bool) (found []*call) {
	for _, c := range s.calls {
		if matches(c) {
			found = append(found, c)
		}
	}
	slices.SortFunc(found, func(a, b *call) int { return cmp.Compare(a.number, b.number) })
	return found
}

// hear notes an event from id's node, which ends its silence. It returns the call, or nil.
func (s *Scheduler) hear(now bucket.Instant, id ID) *call {
	s.peek.due = now
	if quiet := s.silenceOf(id.Node); quiet != nil {
		for quiet.waiters.len() > 0 {
			s.enqueue(now, quiet.waiters.first())
		}
		s.silent = slices.DeleteFunc(s.silent, func(o *silence) bool { return o == quiet })
	}
	return s.calls[id]
}

func (s *Scheduler) silenceOf(node string) *silence {
	for _, quiet := range s.silent {
		if quiet.node == node {
			return quiet
		}
	}
	return nil
}

// enqueue lets a new or skipped call wait, or rejects it.
func (s *Scheduler) enqueue(now bucket.Instant, c *call) {
	if s.pause.outlasts(now, c) {
		s.reject(now, c, Paused, 0)
		return
	}
	if c.flow = s.queue.flowOf(&c.Call); c.flow == nil || s.waiters() > maxWaiters && c.flow.waiters.len() > 0 {
		s.reject(now, c, Full, unknownRetry)
		return
	}
	returns := c.Rejoined || c.state == skipped
	s.move(now, c, waiting)
	if returns {
		c.setAccepted(true)
		return
	}
	if len(s.arrivals) > 2*s.waiters() {
		s.arrivals = slices.DeleteFunc(s.arrivals, (*call).isScreened)
	}
	s.arrivals = append(s.arrivals, c)
}

// move changes the state of c, and keeps the heaps and sums in step.
func (s *Scheduler) move(now bucket.Instant, c *call, to state) {
	switch c.state {
	case waiting:
		c.setAccepted(false)
		s.queue.remove(now, c)
	case skipped:
		s.silenceOf(c.ID.Node).waiters.remove(&c.position)
	case offered:
		s.offered.remove(&c.position)
		c.countTurn(-1)
	case running:
		s.running.remove(&c.position)
		c.countTurn(-1)
	case detached:
	}
	c.state = to
	switch to {
	case waiting:
		s.queue.push(c)
	case skipped:
		s.silenceOf(c.ID.Node).waiters.set(c, &c.position, 0, c.number)
	case offered:
		s.offered.set(c, &c.position, 0, c.turn)
		c.countTurn(1)
	case running:
		s.running.set(c, &c.position, 0, c.turn)
		c.countTurn(1)
	case detached:
	}
}

func (s *Scheduler) forget(now bucket.Instant, c *call) {
	if c.hasTurn() {
		c.flow.history.running--
	}
	s.move(now, c, detached)
	delete(s.calls, c.ID)
	for i, p := range c.parts {
		p.supply.calls--
		p.supply.lastUsed = now
		if d := &c.Demands[i]; d.Learn || d.Estimate || c.Tenant != "" {
			s.keepUntil = after(now, retention)
		}
	}
}
