package verdict

import (
	"context"
	"crypto/rand"
	"errors"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/internal/admit/capability"
)

// A limit with a queue delays requests instead of rejecting them. A check that accepts less delay
// than it needs is denied as TooLate. The request then waits, uncharged, for its turn: the moment
// that the scheduler lets it check again. A demand is its key, limit and cost there, and its claims
// are what it will take from its other limits. A level is what a limit has left.

// A leadTime is how long before its tokens are due a waiter gets its turn. The waiter is charged
// then, and sleeps for the rest. Without it, a small burst would lose the refill of each round
// trip, and new requests could take the tokens first. It is as short as the network allows, because
// a client that leaves during the sleep wastes its turn.
type leadTime struct{ roundTrip atomic.Int64 } // a moving average, in nanoseconds

const (
	minLead        = 2 * time.Millisecond // for late timers
	leadRoundTrips = 4                    // for the join, the turn and the check, which may each wait for an earlier message
	maxRoundTrip   = 24 * time.Millisecond
)

func (l *leadTime) get() time.Duration {
	return minLead + leadRoundTrips*time.Duration(l.roundTrip.Load())
}

// observe records the duration of a check by a holder. Concurrent samples may be lost.
func (l *leadTime) observe(took time.Duration) {
	old := l.roundTrip.Load()
	l.roundTrip.Store(old + (int64(min(took, maxRoundTrip))-old)/4)
}

// maxQueuedRequests bounds the requests in the queues of all limits at one node. It is the maximum of queue.requests.
const maxQueuedRequests = 1_000_000

// A queuedRequest waits for limits with a queue. Each such bucket has an implicit first-come-first-served scheduler.
type queuedRequest struct {
	verdict *Verdict
	checker capability.Checker
	began   time.Time
	maxWait time.Duration
}

// checkQueued charges v's enforced limits at the request's turn. A request that need not wait costs one check.
func checkQueued(ctx context.Context, v *Verdict, c capability.Checker, maxWait time.Duration) (allowed bool, err error) {
	if maxWait <= 0 {
		return v.checkEnforced(ctx, c, 0)
	}
	began := time.Now()
	if allowed, err = v.checkEnforced(capability.WithQueuing(ctx), c, 0); allowed || err != nil {
		return allowed, err
	}
	q := &queuedRequest{verdict: v, checker: c, began: began, maxWait: maxWait}
	switch at := q.bottleneck(); {
	case at < 0:
	case v.Applied[at].Decision.Source != bucket.FromDenial:
		v.Schedulers.lead.observe(time.Since(began))
	case len(v.Applied) > 1:
		if allowed, err = q.readLevels(ctx, at); allowed || err != nil {
			return allowed, err
		}
	}
	return q.wait(ctx)
}

// readLevels completes a cached denial by the limit with the given index, which says nothing about
// the other limits. If one of those seems exceeded, it checks the request again, so that the
// request does not wait in vain.
func (q *queuedRequest) readLevels(ctx context.Context, at int) (allowed bool, err error) {
	v := q.verdict
	levels, err := Peek(ctx, q.checker, v.Limits[:len(v.Applied)])
	isShort := false
	for i := 0; i < len(levels) && err == nil; i++ {
		r, d := &v.Limits[i].Request, levels[i]
		if i != at {
			isShort = isShort || !d.Allowed || r.Limit.Queue == 0 && !d.Degraded && d.Remaining < r.Cost
			v.Applied[i].Decision = d
		}
	}
	if !isShort {
		return false, err
	}
	v.Limits[at].Request.ID = rand.Text() // bypasses the cache
	defer func() { v.Limits[at].Request.ID = "" }()
	return q.check(capability.WithQueuing(ctx), 0)
}

// wait waits in the queue of the limit that is furthest from admitting the request. If another
// queued limit lacks tokens at the turn, the request moves to that queue, so that it does not block
// requests with other keys.
func (q *queuedRequest) wait(ctx context.Context) (allowed bool, err error) {
	v, at := q.verdict, q.bottleneck()
	if at < 0 {
		return false, nil
	}
	claims := claimsOf(v, at, q.maxWait)
	if !v.EnterQueue(q.maxWait) || !v.Schedulers.backlog.add(claims) {
		return q.check(ctx, 0)
	}
	defer v.Schedulers.backlog.remove(claims)
	defer func() { v.Queued += time.Since(q.began) }()
	for ; at >= 0; at = q.bottleneck() {
		turn, err := q.awaitLimit(ctx, at)
		if turn != nil {
			turn.Done(nil)
			return true, nil
		}
		if rejected, ok := errors.AsType[*schedule.RejectedError](err); ok {
			return q.reject(ctx, at, rejected)
		}
		if err != nil {
			return false, err
		}
		if q.timeLeft() == 0 && q.bottleneck() >= 0 {
			return q.check(ctx, 0)
		}
	}
	return false, nil
}

// awaitLimit waits in the scheduler of the limit with the given index. Its results are those of schedule.Service.Wait.
func (q *queuedRequest) awaitLimit(ctx context.Context, at int) (*schedule.Turn, error) {
	v := q.verdict
	l := &v.Limits[at]
	lead := min(v.Schedulers.lead.get(), q.timeLeft(), l.Request.Limit.Refill(l.Request.Limit.Queue))
	demand := schedule.Demand{Request: l.Request, Name: l.Name}
	demand.CapDelay(lead)
	call := schedule.Call{
		Name: "queue:" + l.Name, Key: demand.Key, Demands: []schedule.Demand{demand},
		MaxWait: q.timeLeft(), MaxQueued: demand.Limit.Queue, Pool: "queue:", MaxWaiters: maxQueuedRequests,
	}
	return v.Schedulers.Of(q.checker).Wait(ctx, call, func(ctx context.Context, _ []bucket.Request) (schedule.Checked, error) {
		allowed, err := q.check(capability.WithQueuing(ctx), lead)
		if err != nil {
			return schedule.Checked{}, err
		}
		return schedule.Checked{Allowed: allowed, Rejoin: q.bottleneck() == at, Decisions: []bucket.Decision{v.Applied[at].Decision}}, nil
	})
}

func (q *queuedRequest) timeLeft() time.Duration { return max(q.maxWait-time.Since(q.began), 0) }

// bottleneck returns the index of the queued limit with the longest wait in the last check. It
// returns -1 if the request was allowed, or denied for another reason.
func (q *queuedRequest) bottleneck() int {
	applied, at := q.verdict.Applied, -1
	for i := range applied {
		switch d := &applied[i].Decision; {
		case d.Allowed:
		case !d.TooLate:
			return -1
		case at < 0 || d.RetryAfter > applied[at].Decision.RetryAfter:
			at = i
		}
	}
	return at
}

// check checks the request again after a denial.
func (q *queuedRequest) check(ctx context.Context, maxDelay time.Duration) (allowed bool, err error) {
	v := q.verdict
	v.replan(ctx)
	return v.checkEnforced(ctx, q.checker, maxDelay)
}

// reject turns a scheduler's rejection into a denial by the limit with the given index. A last
// check supplies current levels for the headers, and counts in the metrics.
func (q *queuedRequest) reject(ctx context.Context, at int, why *schedule.RejectedError) (allowed bool, err error) {
	if allowed, err = q.check(ctx, 0); allowed || err != nil {
		return allowed, err
	}
	a := &q.verdict.Applied[at]
	d, longest := &a.Decision, a.Limit.Refill(a.Limit.Queue)
	switch {
	case !d.TooLate || why.RetryAfter == bucket.Never:
	case why.Reason == schedule.Full:
		d.TooLate, d.RetryAfter = false, why.RetryAfter+max(longest-q.maxWait, 0)
		q.verdict.preferExceededLimits()
	case why.RetryAfter-q.maxWait > longest: // the first waiter is rejected as late even if the queue is also full
		d.TooLate, d.RetryAfter = false, why.RetryAfter-min(longest, q.maxWait)
	case why.RetryAfter > q.maxWait:
		d.RetryAfter = why.RetryAfter - q.maxWait
	}
	d.ResetAfter = max(d.ResetAfter, d.RetryAfter)
	return false, nil
}
