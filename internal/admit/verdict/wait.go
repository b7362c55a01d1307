package verdict

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/problem"
)

// A request's turn is the time at which it may proceed. It may wait up to maxHold for that: in its
// route's scheduler (with a Ticket), in a limit's queue, or for attempts, which are running
// requests that count by response status. A denial is TooLate if the turn is further off than the
// check accepts.

// A Queue bounds the requests that wait for their turn.
type Queue interface {
	// Enter reports whether a request may wait for delay. If so, the request calls Leave after its wait.
	Enter(delay time.Duration) bool
	Leave()
}

// A BoundedQueue knows the longest delay that it accepts, so a request can enter it without knowing its turn.
type BoundedQueue interface {
	MaxWait() time.Duration
}

const refundTimeout = 500 * time.Millisecond

// CheckWithin is Check at the request's turn. The request takes nothing while it waits, or if the
// wait would be longer than maxHold, v.Queue or ctx's deadline allow. The caller must call
// LeaveQueue when the request is decided.
func (v *Verdict) CheckWithin(ctx context.Context, c capability.Checker, maxHold time.Duration) (allowed bool, err error) {
	if v.CountsByStatus() {
		return checkAttempt(ctx, v, c, maxHold)
	}
	return v.checkInTurn(ctx, c, maxHold)
}

// checkInTurn is CheckWithin without the wait for other attempts.
func (v *Verdict) checkInTurn(ctx context.Context, c capability.Checker, maxHold time.Duration) (allowed bool, err error) {
	if v.Ticket.firstLimit(v) >= 0 {
		return v.Ticket.await(ctx, v, c, maxHold)
	}
	if v.Unknown != nil || !v.hasQueuedLimit() {
		return v.Check(ctx, c)
	}
	maxWait := v.maxWait(ctx, maxHold)
	if v.needsTurnOnArrival() {
		return v.check(ctx, c, maxWait)
	}
	if allowed, err = checkQueued(ctx, v, c, maxWait); allowed {
		v.checkShadows(ctx, c, v.Limits[len(v.Applied):])
	}
	return allowed, err
}

// maxWait returns how much longer the request may wait.
func (v *Verdict) maxWait(ctx context.Context, maxHold time.Duration) time.Duration {
	if q, ok := v.Queue.(BoundedQueue); ok {
		maxHold = min(maxHold, q.MaxWait())
	}
	return max(min(maxHold-v.Queued, cluster.MaxDelay(ctx)), 0)
}

// replan prepares the reservations of a denied request for another check.
func (v *Verdict) replan(ctx context.Context) {
	if v.Reserver != nil {
		if slices.ContainsFunc(v.Applied, MayHaveReserved) {
			v.Reserver.Cancel(ctx, v.Limits[:len(v.Applied)])
		}
		v.Reserver.Plan() // with the same ID, a holder could repeat its decision
	}
}

// needsTurnOnArrival reports whether the first check must charge the request, as in the check APIs.
// A Queue without MaxWait needs the exact delay, and a holder repeats its decision for a request
// ID.
func (v *Verdict) needsTurnOnArrival() bool {
	_, isBounded := v.Queue.(BoundedQueue)
	return v.Schedulers == nil || v.Queue != nil && !isBounded ||
		slices.ContainsFunc(v.Limits, func(l Limit) bool { return l.Request.ID != "" && l.Request.Reserve == 0 })
}

// MayHaveReserved reports whether the holder may have made a reservation for a, although the request was denied.
func MayHaveReserved(a problem.Applied) bool { return a.Decision.Degraded && !a.Decision.Shed }

func (v *Verdict) hasQueuedLimit() bool {
	for i := range v.Limits {
		if l := &v.Limits[i]; l.Request.Limit.Queue > 0 && !l.Shadow {
			return true
		}
	}
	return false
}

// EnterQueue takes a place in v.Queue, unless the request has one, and reports whether the request may wait for delay.
func (v *Verdict) EnterQueue(delay time.Duration) bool {
	if v.Queue == nil {
		return true
	}
	v.hasPlace = v.hasPlace || v.Queue.Enter(delay)
	return v.hasPlace
}

// LeaveQueue frees the request's place in v.Queue, if it has one.
func (v *Verdict) LeaveQueue() {
	if v.hasPlace {
		v.hasPlace = false
		v.Queue.Leave()
	}
}

// IsQueueFull reports whether the request was denied only because it cannot wait for its turn.
func (v *Verdict) IsQueueFull() bool {
	return v.maxDelay != bucket.Never && slices.ContainsFunc(v.Applied, v.isOnlyLate)
}

// isOnlyLate reports whether the limit of a has room in its queue, but at a turn that the request cannot wait for.
func (v *Verdict) isOnlyLate(a problem.Applied) bool {
	return a.Decision.TooLate && a.Decision.RetryAfter <= a.Limit.Refill(a.Limit.Queue)-v.maxDelay
}

// preferExceededLimits drops the denials of late turns if another limit is exceeded, so that the
// rejection names that limit.
func (v *Verdict) preferExceededLimits() {
	if !v.IsQueueFull() ||
		!slices.ContainsFunc(v.Applied, func(a problem.Applied) bool { return !a.Decision.Allowed && !v.isOnlyLate(a) }) {
		return
	}
	for i := range v.Applied {
		d := &v.Applied[i].Decision
		if v.isOnlyLate(v.Applied[i]) {
			d.Allowed, d.TooLate, d.RetryAfter = true, false, 0
		}
	}
}

// AwaitTurn sleeps for the remaining delay after CheckWithin. If ctx ends, or the delay exceeds
// maxHold, v.Queue's bound or ctx's deadline, it refunds the tokens and returns a rejection.
func (v *Verdict) AwaitTurn(ctx context.Context, c capability.Checker, maxHold time.Duration) *problem.Problem {
	var rejection *problem.Problem
	if v.Delay > 0 {
		rejection = v.wait(ctx, maxHold)
	}
	v.LeaveQueue()
	by := -1
	if rejection != nil {
		v.GiveBack(ctx, c)
		if rejection.Status != problem.ClientGone {
			by = v.slowest()
		}
	}
	v.Record(rejection, by)
	return rejection
}

// wait rechecks the delay, because a remote client's node may assign any turn.
func (v *Verdict) wait(ctx context.Context, maxHold time.Duration) *problem.Problem {
	if end, ok := ctx.Deadline(); v.Delay > maxHold || ok && time.Until(end) < v.Delay {
		return queueFull(v.Delay)
	}
	if q, ok := v.Queue.(BoundedQueue); ok && v.Delay > q.MaxWait() || !v.EnterQueue(v.Delay) {
		return queueFull(v.Delay)
	}
	began := time.Now()
	defer func() { v.Queued += time.Since(began) }()
	select {
	case <-time.After(v.Delay):
		return nil
	case <-ctx.Done():
		return problem.Canceled()
	}
}

// queueFull rejects a request whose queue is full or too slow.
func queueFull(delay time.Duration) *problem.Problem {
	p := problem.New("queue-full", http.StatusTooManyRequests, "Too many queued requests",
		"The request queue is full, or the wait would be too long").RetryIn(delay)
	p.RetryAfterMS = new(problem.Milliseconds(delay))
	return p
}

// GiveBack refunds an unserved request. It skips:
//
//   - limits with a queue, because later requests have their turns already;
//   - degraded decisions, because the holder may not have charged them;
//   - requests with an ID: a reservation is settled instead, and a repeated ID would be admitted for free.
func (v *Verdict) GiveBack(ctx context.Context, c capability.Checker) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), refundTimeout)
	defer cancel()
	for i := range v.Limits {
		l := &v.Limits[i]
		if r := l.Request; l.Charged && !l.Degraded && r.ID == "" && r.Cost > 0 && r.Limit.Queue == 0 {
			_, _ = c.GiveBack(ctx, r) // if this fails the tokens stay charged
		}
	}
}
