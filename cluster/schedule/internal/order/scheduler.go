package order

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A call waits, is offered a turn (permission to check its limits), and runs once its node reports
// that the check passed. Turns follow a peek, which reads the bucket levels. Each bills the tenant
// a price, in seconds of upstream capacity, which Done corrects.

const (
	maxWaiters = 100_000 // beyond it, only a tenant without waiters may add one
	maxTenants = 50_000
	maxRunning = 100_000 // beyond it, the oldest call keeps its estimated price

	turnTimeout   = 250 * time.Millisecond // a node that does not acknowledge a turn within it is silent
	silentTimeout = 5 * time.Second        // or until the node sends an event
	peekEvery     = 250 * time.Millisecond // while calls wait, because expired slots cause no event
	retention     = 5 * time.Minute        // of idle tenants, and of amounts that no header confirms
	longestCall   = time.Hour              // after it, Done is presumed lost
)

// A Scheduler orders the calls that wait for one set of buckets. It is not safe for concurrent use.
type Scheduler struct {
	calls            map[ID]*call
	queue            fairQueue
	arrivals         []*call                   // waiters that may still be rejected for the backlog ahead of them
	offered, running heap[*call]               // by turn
	parked           heap[*call]               // waiters that no upstream can take yet, by parkedUntil
	upstreams        map[string]*upstreamState // by name
	silent           []*silentNode
	limits           map[string]*limitState
	sequence         uint64 // numbers joins, turns and peeks

	peek      peek
	pauses    pauses
	retryAt   bucket.Instant // no turns before it, after a denial that the peek did not predict
	keepUntil bucket.Instant
	effects   Effects
}

// A silentNode has the skipped waiters of an unresponsive node.
type silentNode struct {
	node    string
	until   bucket.Instant
	waiters heap[*call]
}

// New returns an empty Scheduler.
func New() *Scheduler {
	return &Scheduler{
		calls: map[ID]*call{}, limits: map[string]*limitState{}, upstreams: map[string]*upstreamState{},
		queue: fairQueue{tenants: map[tenantKey]*tenantQueue{}}, pauses: pauses{byKey: map[pauseKey]*pause{}},
	}
}

// Join adds a waiter. It replaces a call with the same ID.
func (s *Scheduler) Join(now bucket.Instant, in Call) {
	s.Leave(now, in.ID)
	s.sequence++
	c := &call{Call: in, number: s.sequence, since: now - bucket.Instant(max(in.Age, 0)), parts: make([]demandState, len(in.Demands))}
	c.deadline = after(c.since, max(in.MaxWait, 0))
	for i := range c.Demands {
		d := &c.Demands[i]
		b := s.limits[d.Key]
		if b == nil {
			b = &limitState{}
			s.limits[d.Key] = b
		}
		b.calls++
		b.learner.inherit(now, d.Learned)
		b.latest, c.parts[i].limitState = *d, b
	}
	s.addOptions(now, c)
	s.calls[c.ID] = c
	s.enqueue(now, c)
}

// Leave removes a waiter, or declines its turn.
func (s *Scheduler) Leave(now bucket.Instant, id ID) {
	if c := s.onEvent(now, id); c != nil {
		if c.hasTurn() && !c.took {
			c.reprice(now, 0)
		}
		s.forget(now, c)
	}
}

// Checked acknowledges a turn. The decisions are in the order of Demands, and may be missing.
func (s *Scheduler) Checked(now bucket.Instant, id ID, took bool, decisions []bucket.Decision) {
	c := s.onEvent(now, id)
	if c == nil || !c.hasTurn() || c.took {
		return
	}
	for _, i := range c.chosen.Demands {
		c.parts[i].limitState.checked = c.parts[i].limit
		if i >= len(decisions) {
			continue
		}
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

// Done ends a call, and bills its tenant for the used tokens, in the order of Demands. Missing
// amounts count as estimated.
func (s *Scheduler) Done(now bucket.Instant, id ID, used []int64) {
	c := s.onEvent(now, id)
	s.retryAt = 0
	if c == nil || !c.hasTurn() {
		return
	}
	used, took := used[:min(len(used), len(c.parts))], now.Sub(c.given)
	if !c.rejected {
		c.tenant.history.record(c, used, took)
		c.chosen.state.served++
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
	s.onEvent(now, ID{Node: node})
}

// Stats returns a snapshot. Its cost grows with the number of tenants.
func (s *Scheduler) Stats(now bucket.Instant) Stats {
	stats := Stats{Waiters: s.waiters(), Paused: s.Paused(now), Tenants: s.queue.stats(now)}
	for _, name := range slices.Sorted(maps.Keys(s.upstreams)) {
		if u := s.upstreams[name]; name != "" {
			a := s.pauses.ofAnyModel(name, u.account)
			paused := max(a.earliest.Sub(now), 0)
			stats.Paused = max(stats.Paused, paused)
			stats.Upstreams = append(stats.Upstreams, UpstreamStats{
				Name: name, Running: u.running, Served: u.served, Paused: paused, Down: a.isDown,
			})
		}
	}
	for key, b := range s.limits {
		s.relaxLimit(now, b)
		stats.Limits = append(stats.Limits, LimitStats{b.latest.Name, key, b.latest.Limit, b.limit(&b.latest)})
	}
	slices.SortFunc(stats.Limits, func(a, b LimitStats) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Key, b.Key)) })
	return stats
}

// Paused returns the rest of the unnamed account's pause for all tenants.
func (s *Scheduler) Paused(now bucket.Instant) time.Duration {
	return max(s.pauses.ofAllTenants("", "").earliest.Sub(now), 0)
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

// onEvent marks id's node as responsive, and returns the call or nil.
func (s *Scheduler) onEvent(now bucket.Instant, id ID) *call {
	s.peek.due = now
	if quiet := s.findSilent(id.Node); quiet != nil {
		for quiet.waiters.len() > 0 {
			s.enqueue(now, quiet.waiters.first())
		}
		s.silent = slices.DeleteFunc(s.silent, func(o *silentNode) bool { return o == quiet })
	}
	return s.calls[id]
}

func (s *Scheduler) findSilent(node string) *silentNode {
	for _, quiet := range s.silent {
		if quiet.node == node {
			return quiet
		}
	}
	return nil
}

// enqueue lets a new, skipped or parked call wait, or rejects it.
func (s *Scheduler) enqueue(now bucket.Instant, c *call) {
	if s.rejectIfPaused(now, c) {
		return
	}
	if c.tenant = s.queue.tenantOf(&c.Call); c.tenant == nil || s.isFullFor(c) {
		s.reject(now, c, Full, unknownRetry)
		return
	}
	returns := c.Rejoined || c.state != detached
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

// isFullFor reports whether too many calls wait. Parked calls are in no tenant's queue.
func (s *Scheduler) isFullFor(c *call) bool {
	return s.waiters() > maxWaiters && (c.tenant.waiters.len() > 0 || s.parked.len() > maxWaiters)
}

// move changes the state of c, and keeps the heaps and sums in step.
func (s *Scheduler) move(now bucket.Instant, c *call, to state) {
	switch c.state {
	case waiting:
		c.setAccepted(false)
		s.queue.remove(now, c)
		c.countWaiting(-1)
	case parked:
		s.parked.remove(&c.position)
	case skipped:
		s.findSilent(c.ID.Node).waiters.remove(&c.position)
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
		c.countWaiting(1)
	case parked:
		s.parked.set(c, &c.position, float64(c.parkedUntil), c.number)
	case skipped:
		s.findSilent(c.ID.Node).waiters.set(c, &c.position, 0, c.number)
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
		c.tenant.history.running--
		s.pauses.endProbe(c)
	}
	s.move(now, c, detached)
	delete(s.calls, c.ID)
	for i := range c.options {
		c.options[i].state.calls--
		c.options[i].state.lastUsed = now
	}
	for i, p := range c.parts {
		p.limitState.calls--
		p.limitState.lastUsed = now
		if d := &c.Demands[i]; d.Learn || d.Estimate || c.Tenant != "" || len(c.options) > 1 {
			s.keepUntil = after(now, retention)
		}
	}
}
