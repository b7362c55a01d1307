package order

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/noriahq/noria/bucket"
)

// A turn (permission to check a call's limits) also chooses the call's upstream: among those that
// are not paused and whose limits have room, the least busy one of the best priority. Room is
// judged from a peek, a numbered query of the bucket levels that charges nothing. Each bucket's
// result is its reading.
//
// Upstreams are often accounts at LLM providers. Among those, the call's affinity (a hash that
// keeps a conversation's calls together) comes before load. An account gets no slower when busy,
// and switching forfeits the provider's prompt cache, which makes a repeated prompt prefix cheaper.

// An upstreamState is what a Scheduler knows about one upstream, across all nodes.
type upstreamState struct {
	account  string
	calls    int // that may use it
	waiting  int // those of them in the queue
	running  int
	served   uint64
	lastTurn uint64
	lastUsed bucket.Instant
	heldAt   uint64 // the peek in which a waiter that did not fit has claimed it
}

// An option is one of a call's upstreams.
type option struct {
	Upstream
	index     int
	state     *upstreamState
	notBefore bucket.Instant
	score     uint64 // a rendezvous hash of the call's affinity and Name, or 0

	ignoresLoad bool // the same for all options of one priority
}

func (o *option) load() int {
	if o.ignoresLoad {
		return 0
	}
	return o.state.running
}

func (s *Scheduler) addOptions(now bucket.Instant, c *call) {
	upstreams := c.Upstreams
	if len(upstreams) == 0 {
		upstreams = []Upstream{{Demands: make([]int, len(c.Demands))}}
		for i := range c.Demands {
			upstreams[0].Demands[i] = i
		}
	}
	c.options = make([]option, len(upstreams))
	for i, u := range upstreams {
		state := s.upstreams[u.Name]
		if state == nil {
			state = &upstreamState{}
			s.upstreams[u.Name] = state
		}
		state.account = u.Account
		state.calls++
		c.options[i] = option{Upstream: u, index: i, state: state, notBefore: after(now, max(u.Delay, 0))}
		if c.Affinity != 0 {
			h := xxhash.NewWithSeed(c.Affinity)
			_, _ = h.WriteString(u.Name) // never fails
			c.options[i].score = h.Sum64()
		}
	}
	if c.Affinity != 0 {
		byLoad := c.serverPriorities()
		for i := range c.options {
			c.options[i].ignoresLoad = !slices.Contains(byLoad, c.options[i].Priority)
		}
	}
}

// serverPriorities returns the priorities at which c has servers: upstreams that have a concurrency
// limit or share an account.
func (c *call) serverPriorities() (all []int) {
	hasSlots := func(demand int) bool { return c.Demands[demand].Limit.Window == bucket.Concurrency }
	for i, u := range c.Upstreams {
		isPeer := func(other Upstream) bool { return other.Account == u.Account }
		if !slices.Contains(all, u.Priority) && (slices.ContainsFunc(u.Demands, hasSlots) || slices.ContainsFunc(c.Upstreams[:i], isPeer)) {
			all = append(all, u.Priority)
		}
	}
	return all
}

// Move reports that a running call continues at another upstream with the same demands.
func (s *Scheduler) Move(now bucket.Instant, id ID, upstream int) {
	if c := s.onEvent(now, id); c != nil && c.hasTurn() && upstream >= 0 && upstream < len(c.options) {
		s.pauses.endProbe(c)
		c.countTurn(-1)
		c.chosen, c.rejected = &c.options[upstream], false
		c.countTurn(1)
	}
}

func (c *call) countWaiting(n int) {
	for i := range c.options {
		c.options[i].state.waiting += n
	}
}

// alwaysUses reports whether a demand applies whichever upstream serves c.
func (c *call) alwaysUses(demand int) bool {
	return !slices.ContainsFunc(c.options, func(o option) bool { return !slices.Contains(o.Demands, demand) })
}

// isOversized reports whether c alone exceeds a limit of the named upstream o: the configured one,
// or a lower one that the learner has read from o's rate limit headers.
func (c *call) isOversized(o *option) bool {
	return o.Name != "" && slices.ContainsFunc(o.Demands, func(i int) bool {
		d := &c.Demands[i]
		l := Learned{Amount: c.parts[i].limitState.learner.Amount}.apply(d.Limit)
		return c.tenant.history.cost(d) > max(l.Tokens, l.Burst)
	})
}

// isBetter reports whether c prefers a to b. Without an affinity, equal upstreams alternate.
func (c *call) isBetter(a, b *option) bool {
	if isOversized := c.isOversized(b); isOversized != c.isOversized(a) {
		return isOversized
	}
	return cmp.Or(
		cmp.Compare(a.Priority, b.Priority),
		cmp.Compare(a.load(), b.load()),
		cmp.Compare(b.score, a.score),
		cmp.Compare(a.state.lastTurn, b.state.lastTurn)) < 0
}

// usable yields the upstreams of c that are neither paused nor held for an earlier waiter.
func (s *Scheduler) usable(now bucket.Instant, c *call) iter.Seq[*option] {
	return func(yield func(*option) bool) {
		for i := range c.options {
			o := &c.options[i]
			isHeld := o.state.heldAt == s.peek.number || c.needsHeldLimit(o)
			if !isHeld && s.pauses.availability(c, o).next <= now && !yield(o) {
				return
			}
		}
	}
}

// choose returns the best upstream with room for c, or nil and the time until one may have room.
func (s *Scheduler) choose(now bucket.Instant, c *call) (best *option, wait time.Duration) {
	wait = bucket.Never
	for o := range s.usable(now, c) {
		own := s.waitAt(now, c, o)
		wait = min(wait, own)
		if own == 0 && (best == nil || c.isBetter(o, best)) {
			best = o
		}
	}
	return best, wait
}

// waitAt returns the time until the limits of o have room for c.
func (s *Scheduler) waitAt(now bucket.Instant, c *call, o *option) (wait time.Duration) {
	for _, i := range o.Demands {
		b := c.parts[i].limitState
		r := &b.reading
		refill := r.refill(c.need(i) + r.pending)
		wait = max(wait, refill-c.Demands[i].lead())
		switch {
		case r.isUnpredictable() && refill > 0:
			wait = max(wait, min(r.limit.Per/slidingPeeks, peekEvery))
		case refill == 0 && len(c.options) > 1 && r.limit.Window == bucket.Concurrency && c.alwaysUses(i):
			wait = max(wait, s.waitForDone(now, b, c.need(i)))
		}
	}
	return wait
}

// waitForDone briefly holds back a free slot that several upstreams share. A call releases its slot
// just before its Done arrives, and only that shows which upstream is idle.
func (s *Scheduler) waitForDone(now bucket.Instant, b *limitState, need float64) time.Duration {
	switch {
	case !b.reading.known || b.refundable+need <= float64(b.reading.limit.Burst):
		return 0
	case b.doneDue == 0:
		b.doneDue = after(now, turnTimeout)
	case b.doneDue <= now:
		s.effects.CheckNodes = true
	}
	return max(b.doneDue.Sub(now), 0)
}

// hold keeps later waiters from taking the upstreams that c waits for, or large calls would starve.
// It reports whether there are any: an oversized call will probably be rejected, so it holds none.
func (s *Scheduler) hold(now bucket.Instant, c *call) (holds bool) {
	for _, o := range slices.Collect(s.usable(now, c)) {
		if c.isOversized(o) {
			continue
		}
		o.state.heldAt, holds = s.peek.number, true
		for _, i := range o.Demands {
			if r := &c.parts[i].limitState.reading; r.refill(c.need(i)+r.pending) > 0 {
				r.isHeld = true // other upstreams may share the limit
			}
		}
	}
	return holds
}

// nextUnblocked returns the first waiter that can use an upstream that nobody holds, or nil. It
// scans the waiters only if such an upstream is in demand.
func (s *Scheduler) nextUnblocked(now bucket.Instant) (first *call) {
	isWanted := false
	for name, u := range s.upstreams {
		isWanted = isWanted || u.waiting > 0 && u.heldAt != s.peek.number &&
			s.pauses.ofAllTenants(name, u.account).next <= now
	}
	if !isWanted {
		return nil
	}
	for _, c := range s.calls {
		if c.state != waiting || first != nil && !c.precedes(first) || s.findSilent(c.ID.Node) != nil {
			continue
		}
		for range s.usable(now, c) {
			if c.isRead(s.peek.number) {
				first = c
			}
		}
	}
	return first
}

func (c *call) needsHeldLimit(o *option) bool {
	return slices.ContainsFunc(o.Demands, func(i int) bool { return c.parts[i].limitState.reading.isHeld })
}

// precedes orders waiters by priority, their tenants' use, and age.
func (c *call) precedes(o *call) bool {
	if c.Low != o.Low {
		return o.Low
	}
	return cmp.Or(
		cmp.Compare(c.tenant.counter, o.tenant.counter), cmp.Compare(c.since, o.since), cmp.Compare(c.number, o.number)) < 0
}
