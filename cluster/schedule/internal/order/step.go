package order

import (
	"maps"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// Each cycle reads the bucket levels (a peek), and gives the waiters that fit a turn: permission to
// check their limits. A turn is offered until the call's node acknowledges it with the check's
// result.

const (
	maxBlindTurns  = 64  // unacknowledged turns while a level is unknown
	slidingPeeks   = 100 // per period, while the next token of a sliding window is unpredictable
	minPeekSpacing = 100 * time.Microsecond
	refillGrace    = 50 * time.Millisecond // after which a predicted refill is overdue
	undecidedRetry = 25 * time.Millisecond
)

// maxFailoverRetry is the longest RetryAfter of an undecided peek that is worth waiting for. A longer
// one means unknown spend, which lasts until an operator acts.
const maxFailoverRetry = 2 * time.Second

// A peek is the latest request for the levels of the buckets.
type peek struct {
	number  uint64
	began   bucket.Instant
	limits  []*limitState
	pending bool
	ready   bool           // the levels have arrived, and were not yet used for turns
	due     bucket.Instant // when the next one should begin
}

// Levels reports the result of Effects.Peek. If the peek failed, calls get turns regardless, so
// that their checks report the error or apply OnLost.
func (s *Scheduler) Levels(now bucket.Instant, decisions []bucket.Decision) {
	if !s.peek.pending {
		return
	}
	s.peek.pending, s.peek.ready = false, true
	for i := range min(len(decisions), len(s.peek.limits)) {
		s.peek.limits[i].reading.set(&decisions[i])
		if d := &decisions[i]; d.Undecided && d.RetryAfter <= maxFailoverRetry {
			s.retryAt, s.peek.due, s.peek.ready = after(now, undecidedRetry), now, false
		}
	}
}

// Step returns the effects of the events since the last Step, and of the time that has passed.
func (s *Scheduler) Step(now bucket.Instant) Effects {
	s.expire(now)
	s.reviewPaused(now)
	if s.peek.ready && now >= s.retryAt {
		s.giveTurns(now)
		s.screenArrivals(now)
	}
	s.peek.ready = false

	wake := max(s.keepUntil, s.retryAt)
	if len(s.calls) > 0 || s.peek.pending {
		wake = after(now, retention)
	}
	if c := s.next(now); c != nil && !s.peek.pending {
		if due := max(s.peek.due, s.retryAt); due > now {
			wake = due
		} else {
			s.beginPeek(now, c)
		}
	}
	if c := s.offered.first(); c != nil {
		wake = min(wake, after(c.given, turnTimeout))
	}
	if len(s.silent) > 0 {
		wake = min(wake, s.silent[0].until)
	}
	if c := s.parked.first(); c != nil {
		wake = min(wake, c.parkedUntil)
	}
	effects := s.effects
	effects.Changes = append(s.pauses.changes, effects.Changes...)
	s.effects, s.pauses.changes = Effects{}, nil
	if effects.Idle = wake <= now; !effects.Idle {
		effects.Wake = wake
	}
	return effects
}

func (s *Scheduler) expire(now bucket.Instant) {
	for c := s.offered.first(); c != nil && now.Sub(c.given) >= turnTimeout; c = s.offered.first() {
		s.move(now, c, running)
		s.peek.due = now
		if s.findSilent(c.ID.Node) == nil {
			s.silent = append(s.silent, &silentNode{node: c.ID.Node, until: after(now, silentTimeout)})
		}
	}
	for len(s.silent) > 0 && s.silent[0].until <= now {
		s.onEvent(now, ID{Node: s.silent[0].node})
	}
	for c := s.running.first(); c != nil && (s.running.len() > maxRunning || now.Sub(c.given) >= longestCall); c = s.running.first() {
		s.forget(now, c)
	}
	for key, b := range s.limits {
		s.relaxLimit(now, b)
		if b.calls == 0 && now.Sub(b.lastUsed) >= retention {
			delete(s.limits, key)
		}
	}
	for c := s.parked.first(); c != nil && c.parkedUntil <= now; c = s.parked.first() {
		s.enqueue(now, c)
		s.peek.due = now
	}
	maps.DeleteFunc(s.upstreams, func(_ string, u *upstreamState) bool { return u.calls == 0 && now.Sub(u.lastUsed) >= retention })
	s.pauses.expire(now)
	s.queue.expire(now)
}

// next returns the first waiter whose node is not silent and that is not paused, or nil.
func (s *Scheduler) next(now bucket.Instant) *call {
	for c := s.queue.next(); c != nil; c = s.queue.next() {
		if s.findSilent(c.ID.Node) != nil {
			s.move(now, c, skipped)
		} else if until := s.pauses.anyAvailability(c).next; until > now {
			s.park(now, c, until)
		} else {
			return c
		}
	}
	return nil
}

// park takes c out of its tenant's queue until an upstream may take it.
func (s *Scheduler) park(now bucket.Instant, c *call, until bucket.Instant) {
	c.parkedUntil = until
	s.move(now, c, parked)
}

// beginPeek requests the levels under the limits of c, which may differ from other waiters'.
func (s *Scheduler) beginPeek(now bucket.Instant, c *call) {
	s.sequence++
	s.peek = peek{number: s.sequence, began: now, limits: s.peek.limits[:0], due: after(now, peekEvery)}
	for i, p := range c.parts {
		r, b := c.request(i), p.limitState
		b.reading = reading{peek: s.sequence, limit: r.Limit, pending: b.offered, refundable: b.refundable}
		// A limit that denies everything has no bucket, and a check that includes it reads no other
		// bucket either. Its level stays unknown.
		if r.Limit.Window != bucket.DenyAll {
			s.peek.limits, s.effects.Peek = append(s.peek.limits, b), append(s.effects.Peek, r)
		}
	}
	s.peek.pending = len(s.peek.limits) > 0
	if !s.peek.pending {
		s.giveTurns(now)
	}
}

// giveTurns gives turns in the queue's order. Once a call does not fit, later ones get only the
// upstreams that it cannot use.
func (s *Scheduler) giveTurns(now bucket.Instant) {
	next := s.next
	for c := next(now); c != nil; c = next(now) {
		if !c.isRead(s.peek.number) {
			s.peek.due = now
			return
		}
		if s.awaitsChecks(c) {
			return
		}
		best, wait := s.choose(now, c)
		if best != nil {
			s.give(now, c, best)
			continue
		}
		retry, late := s.isLate(c, false)
		for o := range s.usable(now, c) {
			if c.probes = s.peek.needsProbe(c, o, late); c.probes {
				s.give(now, c, o)
				return
			}
		}
		switch {
		case late:
			s.reject(now, c, TooLate, retry)
		case s.hold(now, c):
			s.peek.due = min(s.peek.due, after(s.peek.began, max(wait, minPeekSpacing)))
			next = s.nextUnblocked
		default:
			s.park(now, c, after(now, min(wait, peekEvery)))
		}
	}
}

// awaitsChecks reports whether earlier turns must be acknowledged before c gets one.
func (s *Scheduler) awaitsChecks(c *call) bool {
	return slices.ContainsFunc(c.parts, func(p demandState) bool {
		b := p.limitState
		// If c's check overtook one under a smaller burst, that one would be denied.
		return b.offered > 0 && b.granted != b.reading.limit || !b.reading.known && s.offered.len() >= maxBlindTurns
	})
}

// needsProbe reports whether c should make its check although it does not fit. A bucket refills
// under the limit of its last check, even a denied one, and peeks do not change that. So after a
// change of the limit, waiting alone could take too long.
func (p *peek) needsProbe(c *call, o *option, late bool) bool {
	for _, i := range o.Demands {
		b, cost := c.parts[i].limitState, c.tenant.history.cost(&c.Demands[i])
		r := &b.reading
		wait := r.refill(c.need(i))
		if b.checked == r.limit || wait == 0 || wait == bucket.Never || r.pending > 0 {
			continue
		}
		if due := after(after(p.began, wait), refillGrace); b.refillDue == 0 || due < b.refillDue {
			b.refillDue = due
		}
		hasChanged, willBeDenied := b.checked != bucket.Limit{}, r.level < float64(min(cost, r.limit.Burst))
		wasChecked := c.Rejoined || r.limit.Queue > 0 // a request joins a limit's queue after a denial
		if p.began > b.refillDue || (hasChanged || late) && willBeDenied && !wasChecked {
			return true
		}
	}
	return false
}

func (s *Scheduler) give(now bucket.Instant, c *call, o *option) {
	grants := make([]Grant, len(c.parts))
	for i := range c.parts {
		d, p, l := &c.Demands[i], &c.parts[i], c.limit(i)
		p.expected = c.tenant.history.cost(d)
		p.cost, p.limit, p.charged = min(p.expected, l.Burst), l, p.limitState.learner.charged
		grants[i] = Grant{Limit: l, Cost: p.cost, Learned: p.limitState.learner.Learned}
	}
	for _, i := range o.Demands {
		p := &c.parts[i]
		p.limitState.granted, p.limitState.refillDue, p.limitState.doneDue = p.limit, 0, 0
		p.limitState.reading.pending += float64(p.cost)
	}
	s.sequence++
	c.chosen, o.state.lastTurn = o, s.sequence
	s.pauses.beginProbe(now, c)
	c.tenant.history.start(now)
	c.turn, c.given, c.price = s.sequence, now, c.tenant.history.price(c)
	c.tenant.serve(now, c.turn, c.price)
	s.move(now, c, offered)
	s.effects.Turns = append(s.effects.Turns, Turn{ID: c.ID, Grants: grants, Upstream: o.index})
}
