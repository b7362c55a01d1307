package limiter

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
)

// Lines order the callers that wait for tokens: there is one line for each key, and its callers are served in the order
// in which they came. A caller that finds no line asks first, and joins the line when it is denied. So callers whose first
// asks overlap have no order among themselves. Lines are safe for concurrent use.
type Lines struct {
	most int

	mu      sync.Mutex
	byKey   map[string]*line // the lines that are not empty, by key; guarded by mu
	waiting int              // number of waiters in all lines; guarded by mu
}

// A line has the waiters for one key. It is guarded by the mu of its Lines.
type line struct {
	key     string
	limit   bucket.Limit
	waiters []*waiter // the first one asks for tokens
	ready   time.Time // the earliest time at which the first waiter can be served; zero if it is unknown
}

// A waiter is one caller of Wait in a line.
type waiter struct {
	line *line
	cost int64
	end  time.Time     // deadline of its context; zero for none
	turn chan struct{} // closed when the waiter is the first, or when err is set

	signaled bool  // turn is closed; guarded by the Lines' mu
	err      error // set before turn is closed
}

// NewLines returns Lines with room for the given number of waiters, but for at least 1.
func NewLines(most int) *Lines {
	return &Lines{most: max(most, 1), byKey: map[string]*line{}}
}

// Wait calls the function ask until it returns a Decision that is Allowed, and then waits for the Decision's Delay. If others are
// waiting for key, the caller first waits until they are done, so the callers for one key are served one after the other. Wait
// uses cost and the limit l to estimate the minimum waiting time of the others in the line. Both arguments may be zero if they are
// unknown. If the limit has a queue, ask should cap its request with cluster.MaxDelay, so that it takes no turn that it cannot use.
//
// If ctx ends before the tokens can be available, or if they never will be, Wait returns an error that wraps
// cluster.ErrTooLate, as soon as this is known. The error wraps ErrCrowded if there is no room left; other errors come
// from ctx or ask. Wait does not call ask once ctx has ended.
func (ls *Lines) Wait(ctx context.Context, key string, cost int64, l bucket.Limit, ask func(context.Context) (bucket.Decision, error)) (bucket.Decision, error) {
	var d bucket.Decision
	if err := ctx.Err(); err != nil {
		return d, err
	}
	free := ls.isFree(key)
	if free {
		var err error
		if d, err = ask(ctx); err != nil {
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
	if d, err = ls.waitTurn(ctx, w, d, free && first, ask); err != nil {
		return d, err
	}
	return d, waitDelay(ctx, d.Delay)
}

// isFree reports whether no caller waits for key.
func (ls *Lines) isFree(key string) bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.byKey[key] == nil
}

// enqueue adds a new waiter at the end of key's line, and reports whether it is the first.
func (ls *Lines) enqueue(ctx context.Context, key string, cost int64, l bucket.Limit) (w *waiter, first bool, err error) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.waiting >= ls.most {
		return nil, false, fmt.Errorf("%w: the maximum is %d", ErrCrowded, ls.waiting)
	}
	at := ls.byKey[key]
	if at == nil {
		at = &line{key: key, limit: l}
	}
	w = &waiter{line: at, cost: cost, turn: make(chan struct{})}
	w.end, _ = ctx.Deadline()
	at.waiters = append(at.waiters, w)
	if err := at.checkDeadline(at.costAhead(len(at.waiters)-1), w); err != nil {
		at.waiters = at.waiters[:len(at.waiters)-1]
		return nil, false, err
	}
	ls.byKey[key] = at
	ls.waiting++
	if first = len(at.waiters) == 1; first {
		w.signal(nil)
	}
	return w, first, nil
}

// waitTurn waits until w is the first in its line, and then calls the function ask until it returns a Decision that is Allowed. If
// the argument heard is true, d is a refusal that ask has just returned.
func (ls *Lines) waitTurn(ctx context.Context, w *waiter, d bucket.Decision, heard bool, ask func(context.Context) (bucket.Decision, error)) (bucket.Decision, error) {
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
		if !heard {
			err := ctx.Err() // ctx may have ended when the turn came
			if err == nil {
				d, err = ask(ctx)
			}
			if err != nil || d.Allowed {
				return d, err
			}
		}
		heard = false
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
		if err := sleep(ctx, wait); err != nil {
			return d, err
		}
	}
}

// setWait records that w, the first waiter in its line, must wait for at least the given duration. If that is too long for w's
// deadline, it returns an error. If it is too long for other waiters in the line, it ends their waiting.
func (ls *Lines) setWait(w *waiter, wait time.Duration) error {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	at := w.line
	at.ready = time.Now().Add(wait)
	cost := int64(0)
	for i, o := range at.waiters {
		if i > 0 {
			cost += o.cost
		}
		err := at.checkDeadline(cost, o)
		if err == nil {
			continue
		}
		if i == 0 {
			return fmt.Errorf("%w: tokens will be available in %v", protocol.ErrTooLate, wait) // the next waiter will ask on its own
		}
		cost -= o.cost // o will not take its tokens
		o.signal(err)
	}
	return nil
}

// costAhead returns the total cost of the waiters after the first, up to the one with index i.
func (at *line) costAhead(i int) (cost int64) {
	for k := 1; k <= i; k++ {
		if w := at.waiters[k]; w.err == nil {
			cost += w.cost
		}
	}
	return cost
}

// checkDeadline returns an error if w cannot be served before its deadline. The argument cost is the number of tokens that must be
// available for w, in addition to those of the first waiter.
func (at *line) checkDeadline(cost int64, w *waiter) error {
	if w.end.IsZero() || at.ready.IsZero() {
		return nil
	}
	more := at.limit.Refill(cost)
	if left := time.Until(w.end); more != bucket.Never && time.Until(at.ready) <= left-more {
		return nil
	}
	return fmt.Errorf("%w: too many callers are ahead in the queue", protocol.ErrTooLate)
}

// dequeue removes w from its line. If w was the first, the next waiter gets its turn.
func (ls *Lines) dequeue(w *waiter) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	at := w.line
	i := slices.Index(at.waiters, w)
	at.waiters = slices.Delete(at.waiters, i, i+1)
	ls.waiting--
	if len(at.waiters) == 0 {
		delete(ls.byKey, at.key)
		return
	}
	if i == 0 {
		at.ready = time.Time{}
		at.waiters[0].signal(nil)
	}
}

// signal ends w's waiting. err is nil if w is the first in its line. Otherwise it is the reason why w will not be served.
func (w *waiter) signal(err error) {
	if !w.signaled {
		w.signaled, w.err = true, err
		close(w.turn)
	}
}

// minRetry limits how often a waiter asks.
const minRetry = time.Millisecond

// waitDelay waits for the turn that the holder has assigned. If the turn is after ctx's deadline, it returns an error at once.
func waitDelay(ctx context.Context, delay time.Duration) error {
	if end, ok := ctx.Deadline(); ok && delay > 0 && time.Until(end) < delay {
		return lateTurnError(delay - time.Until(end))
	}
	return sleep(ctx, delay)
}

// lateTurnError returns the error for a turn that comes too late by the given time.
func lateTurnError(excess time.Duration) error {
	return fmt.Errorf("%w: the wait in the queue is %v too long", protocol.ErrTooLate, excess)
}

// sleep waits for d, or until ctx ends.
func sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return nil
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
