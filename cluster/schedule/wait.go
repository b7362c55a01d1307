package schedule

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/schedule/internal/order"
)

// A call waits until its scheduler gives it a turn: permission to check its limits (Demands), with
// the limit and cost to use for each (grants). If those limits deny it after all, it rejoins the
// queue.

const (
	longestWait = 365 * 24 * time.Hour // keeps sums of durations from overflowing

	// replyWait is how long a call outlasts its MaxWait if its scheduler has yet to find out
	// whether it must wait at all.
	replyWait = 2 * time.Second
)

// Wait blocks until check allows c at one of its turns, and returns that Turn. It calls check in
// the caller's goroutine, and returns nil, nil if check denies c without Rejoin.
//
// An error is a *RejectedError, that of ctx, check or Config.checkLimit, or one of package bucket's
// for an invalid call. A limit with a ban is invalid.
func (s *Service) Wait(ctx context.Context, c Call, check Check) (*Turn, error) {
	return s.WaitAt(ctx, c, anywhere(check))
}

func anywhere(check Check) CheckAt {
	return func(ctx context.Context, _ int, planned []bucket.Request) (Checked, error) {
		return check(ctx, planned)
	}
}

// WaitAt is Wait for a call with Upstreams.
func (s *Service) WaitAt(ctx context.Context, c Call, check CheckAt) (*Turn, error) {
	if err := c.normalize(s.config.checkLimit); err != nil {
		return nil, fmt.Errorf("scheduler %q: %w", c.Name, err)
	}
	age := min(max(c.Age, 0), longestWait)
	return (&Turn{service: s, call: &c, since: s.now() - bucket.Instant(age)}).await(ctx, check, age > 0)
}

// normalize validates c, applies its defaults, and bounds its size.
func (c *Call) normalize(checkLimit func(*bucket.Limit) error) error {
	if n := len(c.Demands); n == 0 || n > maxDemands {
		return fmt.Errorf("%w: %d limits, expected 1 to %d", bucket.ErrConflict, n, maxDemands)
	}
	c.Demands = slices.Clone(c.Demands)
	for i := range c.Demands {
		d := &c.Demands[i]
		if err := cmp.Or(d.Limit.Validate(), bucket.CheckKey(d.Key)); err != nil {
			return err
		}
		if d.Limit.HasBan() {
			return fmt.Errorf("%w: %q would ban calls that wait for their turn; remove the ban or the scheduler",
				bucket.ErrLimit, d.Limit.String())
		}
		if checkLimit != nil {
			if err := checkLimit(&d.Limit); err != nil {
				return err
			}
		}
		if d.Cost < 0 || d.Cost > bucket.MaxQuota {
			return fmt.Errorf("%w: %d, expected 0 to %d", bucket.ErrCost, d.Cost, int64(bucket.MaxQuota))
		}
		d.Name = boundText(d.Name)
	}
	c.Name, c.Key, c.Tenant, c.Model = boundText(c.Name), boundText(c.Key), boundText(c.Tenant), boundText(c.Model)
	c.MaxWait, c.MaxWaiters = min(max(c.MaxWait, 0), longestWait), cmp.Or(c.MaxWaiters, defaultMaxWaiters)
	return c.checkUpstreams()
}

// boundText replaces a text that is too long for a message with its hash.
func boundText(text string) string {
	if len(text) <= maxText {
		return text
	}
	return fmt.Sprintf("%x", sha256.Sum256([]byte(text)))
}

// A Turn is a call that passed its check. The caller must end it with Done or Retry. It is safe for concurrent use.
type Turn struct {
	service *Service
	call    *Call
	since   bucket.Instant // when the call first arrived
	waited  time.Duration
	holder  string // the node that gave the turn
	id      uint64
	avoid   *avoidance // guarded by service.mu
	isDone  bool       // guarded by service.mu
}

// await joins the scheduler until the call is allowed, denied or rejected.
func (t *Turn) await(ctx context.Context, check CheckAt, isRetry bool) (*Turn, error) {
	s := t.service
	began := s.now()
	deadline := began + bucket.Instant(t.call.MaxWait-t.waited)
	for hadTurn := isRetry; ctx.Err() == nil; hadTurn = true {
		w := &waiter{call: t.call, since: t.since, deadline: deadline, latestTurn: deadline, hadTurn: hadTurn, ended: make(chan struct{})}
		w.avoid = t.avoid
		if end, ok := ctx.Deadline(); ok {
			w.latestTurn = min(deadline, s.now()+bucket.Instant(min(time.Until(end), longestWait)))
		}
		if err := s.awaitTurn(ctx, w); err != nil {
			return nil, err
		}
		waited := s.now().Sub(began)
		checked, err := Checked{Rejoin: true}, error(nil)
		if w.acceptUpstream(s.now()) {
			checked, err = s.checkAtTurn(ctx, w, waited, check)
		} else {
			s.declineTurn(ctx, w)
		}
		switch {
		case err != nil || !checked.Allowed && !checked.Rejoin:
			return nil, err
		case checked.Allowed:
			t.holder, t.id, t.waited = w.holder, w.id, t.waited+waited
			return t, nil
		case s.now() >= deadline:
			var retryAfter time.Duration
			for _, d := range checked.Decisions {
				retryAfter = max(retryAfter, d.RetryAfter)
			}
			s.update(func() { err = s.countRejection(t.call, TooLate, retryAfter) })
			return nil, err
		}
	}
	return nil, ctx.Err()
}

// awaitTurn blocks until w has a turn, which the caller must then acknowledge.
func (s *Service) awaitTurn(ctx context.Context, w *waiter) error {
	s.update(func() { s.waiters.add(w) })
	timer := time.NewTimer(w.deadline.Sub(s.now()))
	defer timer.Stop()
	for isOverdue := false; ; isOverdue = true {
		select {
		case <-w.ended:
			return w.err
		case <-ctx.Done():
			s.update(func() { s.waiters.abandon(w) })
			return ctx.Err()
		case <-w.call.Interrupt:
			s.update(func() { s.waiters.abandon(w) })
			return ErrInterrupted
		case <-timer.C:
			s.update(func() {
				if w.queue != nil && (w.place != nil || isOverdue) {
					s.waiters.reject(w, TooLate)
				}
			})
			timer.Reset(replyWait)
		}
	}
}

func (s *Service) declineTurn(ctx context.Context, w *waiter) {
	s.update(func() { s.waiters.leave(w) })
	if !w.hasUpstream { // that holder ignores delays, and would give the next turn immediately
		select {
		case <-time.After(tickEvery):
		case <-ctx.Done():
		}
	}
}

// checkAtTurn runs check, and reports the outcome to the scheduler, even after a panic.
func (s *Service) checkAtTurn(ctx context.Context, w *waiter, waited time.Duration, check CheckAt) (checked Checked, err error) {
	defer s.update(func() {
		m := &message{kind: kindChecked, key: w.call.Key, id: w.id, took: err == nil && checked.Allowed}
		if len(checked.Decisions) == len(w.grants) {
			m.decisions = slices.Clone(checked.Decisions)
		}
		if m.took {
			s.countsOf(w.call.Name).addServed(waited)
		} else if err != nil || !checked.Rejoin { // says nothing about the scheduler's limits
			m.kind = kindLeave
		}
		s.send(w.holder, m)
	})
	planned := make([]bucket.Request, len(w.grants))
	for i, g := range w.grants {
		planned[i] = w.call.Demands[i].Request
		planned[i].Limit, planned[i].Cost = g.Limit, g.Cost
		if planned[i].ID == "" { // an ID bypasses leases and cached denials, which would contradict the scheduler
			planned[i].ID = rand.Text()
		}
	}
	return check(ctx, w.upstream, planned)
}

// Observe reports the upstream's response. Call it before Done. It does not block.
func (t *Turn) Observe(f Feedback) {
	m := &message{kind: kindObserve, key: t.call.Key, id: t.id}
	m.feedback = order.Feedback{
		Rejected: f.Rejected, Failed: f.Failed, RetryAfter: f.RetryAfter, Scope: t.call.scope(&f),
		Cause: boundText(cmp.Or(f.Cause, "a rejection")),
	}
	for _, l := range f.Levels[:min(len(f.Levels), len(t.call.Demands))] {
		m.feedback.Levels = append(m.feedback.Levels, order.Level(l))
	}
	t.service.update(func() {
		t.service.send(t.holder, m)
		if f.Rejected && !f.Isolated && len(t.call.Upstreams) == 0 { // otherwise only the holder knows whom it pauses
			t.service.waiters.keepPause(t.holder, m)
		}
	})
}

// Done ends the turn. Call it after settling. used has the final costs in the order of
// Call.Demands, or is nil if they are unknown. Done does not block, and does nothing the second
// time.
func (t *Turn) Done(used []int64) {
	m := &message{kind: kindDone, key: t.call.Key, id: t.id, used: used[:min(len(used), len(t.call.Demands))]}
	t.service.update(func() {
		if !t.isDone {
			t.isDone = true
			t.service.send(t.holder, m)
		}
	})
}

// RetryAt ends the turn and waits for another, ahead of the tenant's newer calls. Its results are
// those of Service.WaitAt.
func (t *Turn) RetryAt(ctx context.Context, check CheckAt) (*Turn, error) {
	t.Done(nil)
	next := &Turn{service: t.service, call: t.call, since: t.since, waited: t.waited}
	t.service.update(func() { next.avoid = t.avoid })
	return next.await(ctx, check, true)
}

// Waited returns how long the call has waited for this turn and its earlier ones.
func (t *Turn) Waited() time.Duration { return t.waited }
