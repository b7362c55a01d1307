package limiter

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/clock"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
)

// Lines is a set of per-key FIFO queues of callers waiting for tokens. If a queue is empty, a
// caller checks first and enqueues on denial, so overlapping first checks are unordered. It is safe
// for concurrent use.
type Lines struct {
	maxWaiters int

	mu      sync.Mutex
	byKey   map[string]*waitQueue // nonempty queues; guarded by mu
	waiting int                   // total waiters; guarded by mu
}

// A waitQueue holds one key's waiters. It is guarded by Lines.mu.
type waitQueue struct {
	key     string
	limit   bucket.Limit
	waiters []*waiter // only the head requests tokens
	ready   time.Time // earliest time to serve the head; zero if unknown
}

type waiter struct {
	queue    *waitQueue
	cost     int64
	deadline time.Time     // zero for none
	turn     chan struct{} // closed on reaching the head, or on error

	signaled bool  // turn is closed; guarded by the Lines' mu
	err      error // set before turn is closed
}

// NewLines returns queues with room for maxWaiters in total, at least 1.
func NewLines(maxWaiters int) *Lines {
	return &Lines{maxWaiters: max(maxWaiters, 1), byKey: map[string]*waitQueue{}}
}

// Wait queues behind key's other waiters, calls check until it allows, and sleeps for the
// Decision's Delay. cost and l, which may be zero, serve to estimate waiting times. If the limit
// has a queue, check should apply cluster.MaxDelay to avoid taking an unusable position.
//
// The error wraps cluster.ErrTooLate as soon as the tokens cannot arrive before ctx's deadline, or
// ever, and ErrCrowded if the queues are full. Other errors come from ctx or check. check is not
// called after ctx ends.
func (ls *Lines) Wait(
	ctx context.Context, key string, cost int64, l bucket.Limit, check func(context.Context) (bucket.Decision, error),
) (bucket.Decision, error) {
	var d bucket.Decision
	if err := ctx.Err(); err != nil {
		return d, err
	}
	free := ls.isEmpty(key)
	if free {
		var err error
		if d, err = check(ctx); err != nil {
			return d, err
		}
		if d.Allowed {
			return d, waitDelay(ctx, d.Delay)
		}
		if d.TooLate {
			return d, lateTurnError(d.RetryAfter)
		}
	}
	w, first, err := ls.enqueue(ctx, key, cost, l)
	if err != nil {
		return d, err
	}
	if d, err = ls.waitTurn(ctx, w, d, free && first, check); err != nil {
		return d, err
	}
	return d, waitDelay(ctx, d.Delay)
}

func (ls *Lines) isEmpty(key string) bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.byKey[key] == nil
}

func (ls *Lines) enqueue(ctx context.Context, key string, cost int64, l bucket.Limit) (w *waiter, first bool, err error) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.waiting >= ls.maxWaiters {
		return nil, false, fmt.Errorf("%w: the maximum is %d", ErrCrowded, ls.waiting)
	}
	q := ls.byKey[key]
	if q == nil {
		q = &waitQueue{key: key, limit: l}
	}
	w = &waiter{queue: q, cost: cost, turn: make(chan struct{})}
	w.deadline, _ = ctx.Deadline()
	q.waiters = append(q.waiters, w)
	if err := q.checkDeadline(q.costAhead(len(q.waiters)-1), w); err != nil {
		q.waiters = q.waiters[:len(q.waiters)-1]
		return nil, false, err
	}
	ls.byKey[key] = q
	ls.waiting++
	if first = len(q.waiters) == 1; first {
		w.signal(nil)
	}
	return w, first, nil
}

// waitTurn waits for w to reach the head, then retries check until it allows. justDenied means that
// d is a fresh denial.
func (ls *Lines) waitTurn(
	ctx context.Context, w *waiter, d bucket.Decision, justDenied bool, check func(context.Context) (bucket.Decision, error),
) (bucket.Decision, error) {
	defer ls.dequeue(w)
	select {
	case <-w.turn:
	case <-ctx.Done():
		return d, ctx.Err()
	}
	if w.err != nil {
		return d, w.err
	}
	for {
		if !justDenied {
			err := ctx.Err() // select may have picked turn over Done
			if err == nil {
				d, err = check(ctx)
			}
			if err != nil || d.Allowed {
				return d, err
			}
		}
		justDenied = false
		if d.RetryAfter == bucket.Never {
			return d, fmt.Errorf("%w: the limit will never have enough tokens", protocol.ErrTooLate)
		}
		if d.TooLate {
			return d, lateTurnError(d.RetryAfter)
		}
		wait := max(d.RetryAfter, minRetry)
		if err := ls.setWait(w, wait); err != nil {
			return d, err
		}
		if err := clock.Sleep(ctx, wait); err != nil {
			return d, err
		}
	}
}

// setWait records the minimum wait of the head, w. It returns an error if w would miss its
// deadline, and fails other waiters that would.
func (ls *Lines) setWait(w *waiter, wait time.Duration) error {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	q := w.queue
	q.ready = time.Now().Add(wait)
	cost := int64(0)
	for i, o := range q.waiters {
		if i > 0 {
			cost += o.cost
		}
		err := q.checkDeadline(cost, o)
		if err == nil {
			continue
		}
		if i == 0 {
			return fmt.Errorf("%w: tokens will be available in %v", protocol.ErrTooLate, wait) // the next waiter checks for itself
		}
		cost -= o.cost // o will not take its tokens
		o.signal(err)
	}
	return nil
}

// costAhead sums the costs of waiters 1 through i.
func (q *waitQueue) costAhead(i int) (cost int64) {
	for k := 1; k <= i; k++ {
		if w := q.waiters[k]; w.err == nil {
			cost += w.cost
		}
	}
	return cost
}

// checkDeadline returns an error if w, needing cost tokens beyond the head's, would miss its deadline.
func (q *waitQueue) checkDeadline(cost int64, w *waiter) error {
	if w.deadline.IsZero() || q.ready.IsZero() {
		return nil
	}
	more := q.limit.Refill(cost)
	if left := time.Until(w.deadline); more != bucket.Never && time.Until(q.ready) <= left-more {
		return nil
	}
	return fmt.Errorf("%w: too many callers are ahead in the queue", protocol.ErrTooLate)
}

// dequeue removes w and wakes any new head.
func (ls *Lines) dequeue(w *waiter) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	q := w.queue
	i := slices.Index(q.waiters, w)
	q.waiters = slices.Delete(q.waiters, i, i+1)
	ls.waiting--
	if len(q.waiters) == 0 {
		delete(ls.byKey, q.key)
		return
	}
	if i == 0 {
		q.ready = time.Time{}
		q.waiters[0].signal(nil)
	}
}

// signal wakes w, with a nil err if it is the head.
func (w *waiter) signal(err error) {
	if !w.signaled {
		w.signaled, w.err = true, err
		close(w.turn)
	}
}

const minRetry = time.Millisecond

// waitDelay sleeps for the holder's queue delay, or fails immediately if that exceeds ctx's deadline.
func waitDelay(ctx context.Context, delay time.Duration) error {
	if end, ok := ctx.Deadline(); ok && delay > 0 && time.Until(end) < delay {
		return lateTurnError(delay - time.Until(end))
	}
	return clock.Sleep(ctx, delay)
}

func lateTurnError(excess time.Duration) error {
	return fmt.Errorf("%w: the wait in the queue is %v too long", protocol.ErrTooLate, excess)
}
