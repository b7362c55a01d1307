package verdict

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/problem"
)

// Waiters for one key form a line, a local FIFO queue. maxHold is the longest that a request may
// wait. A TooLate denial comes from a limit with its own queue, in which checkInTurn waits.

// An attempt is a request that is charged by its response status. Attempts may end at any node, so
// the first waiter of each key polls with exponential backoff.
const (
	firstAttemptPoll   = 2 * time.Millisecond
	lastAttemptPoll    = 100 * time.Millisecond
	maxWaitingAttempts = 10_000 // per Schedulers; further requests are rejected without waiting
)

// CountsByStatus reports whether l reserves its cost until the response status is known. See settle.Attempt.
func (l Limit) CountsByStatus() bool { return l.Count != nil && l.Request.Cost > 0 }

// CountsByStatus reports whether any limit does. If so, CheckWithin needs v.Reserver and v.Schedulers.
func (v *Verdict) CountsByStatus() bool {
	for i := range v.Limits {
		if l := &v.Limits[i]; l.Count != nil && l.CountsByStatus() { // the first test saves a copy
			return true
		}
	}
	return false
}

// An attemptWaiter waits while attempts in flight have reserved the rest of a limit that counts by
// status. Without the wait, a limit of five failures would also reject the sixth parallel success.
type attemptWaiter struct {
	verdict *Verdict
	lines   *attemptQueues
	line    *attemptQueue // nil unless the request is in one
	isFirst bool          // in line
	pause   time.Duration
}

// checkAttempt is CheckWithin for a request that counts by status.
func checkAttempt(ctx context.Context, v *Verdict, c capability.Checker, maxHold time.Duration) (allowed bool, err error) {
	w := attemptWaiter{verdict: v, lines: &v.Schedulers.attempts}
	defer w.leave()
	waiting := capability.WithAttemptWait(ctx)
	isInMetrics := func(a problem.Applied) bool {
		return !a.Decision.Allowed && !capability.IsQueued(waiting, &a.Decision)
	}
	for at := w.lines.find(v.Limits); at < 0 || w.wait(ctx, v.Limits[at].Request.Key, v.maxWait(ctx, maxHold)); {
		if allowed, err = v.checkInTurn(waiting, c, maxHold); allowed || err != nil {
			w.wakeOthers()
			return allowed, err
		}
		if at = w.bottleneck(); at < 0 && slices.ContainsFunc(v.Applied, isInMetrics) {
			w.wakeOthers()
			w.shortenRetry()
			return false, nil
		}
		v.replan(ctx)
		if at < 0 {
			break
		}
	}
	w.leave()
	if ctx.Err() != nil {
		return false, ctx.Err()
	}
	allowed, err = v.checkInTurn(ctx, c, maxHold) // the last check counts in the metrics
	w.shortenRetry()
	return allowed, err
}

// mayReturn reports whether only open reservations made the limit with index i deny the request.
func (w *attemptWaiter) mayReturn(i int) bool {
	d := &w.verdict.Applied[i].Decision
	return !d.Banned && d.MayReturn(w.verdict.Limits[i].Request.Cost)
}

// bottleneck returns the index of a limit whose attempts the denied request should wait for, or -1
// if waiting does not help.
func (w *attemptWaiter) bottleneck() int {
	at := -1
	for i := range w.verdict.Applied {
		switch l, d := &w.verdict.Limits[i], &w.verdict.Applied[i].Decision; {
		case d.Allowed, d.TooLate, l.Unit.IsUsage() && w.mayReturn(i): // these have waits of their own
		case !l.CountsByStatus() || !w.mayReturn(i):
			return -1
		case at < 0:
			at = i
		}
	}
	return at
}

// shortenRetry keeps a rejected client from waiting a whole period for tokens that may return at any moment.
func (w *attemptWaiter) shortenRetry() {
	for i := range w.verdict.Applied {
		d := &w.verdict.Applied[i].Decision
		if w.verdict.Limits[i].CountsByStatus() && w.mayReturn(i) {
			d.RetryAfter = min(d.RetryAfter, time.Second)
		}
	}
}

// wait blocks in the line of key until the request should be checked. It returns false if the
// request cannot wait any longer.
func (w *attemptWaiter) wait(ctx context.Context, key string, maxWait time.Duration) bool {
	if maxWait <= 0 || !w.verdict.EnterQueue(maxWait) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	began := time.Now()
	defer func() { w.verdict.Queued += time.Since(began) }()
	if w.isFirst && w.line.key == key {
		w.pause = min(max(2*w.pause, firstAttemptPoll), lastAttemptPoll)
		clock.Pause(ctx, w.pause)
		return ctx.Err() == nil
	}
	w.leave()
	if w.line = w.lines.join(key); w.line == nil {
		return false
	}
	select {
	case w.line.first <- struct{}{}:
		w.isFirst = true
	case <-w.line.woken:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// wakeOthers lets the whole line be checked concurrently, unless the last check shows that it still
// competes for tokens. A line moves by one request per round trip, so that of a busy key might
// otherwise never end.
func (w *attemptWaiter) wakeOthers() {
	if !w.isFirst {
		return
	}
	v, room := w.verdict, int64(maxWaitingAttempts)
	for i := range v.Applied {
		if d := &v.Applied[i].Decision; v.Limits[i].Request.Key == w.line.key && !d.Degraded && (d.Allowed || w.mayReturn(i)) {
			room = d.Remaining
		}
	}
	w.lines.wakeAll(w.line, room)
}

func (w *attemptWaiter) leave() {
	if w.isFirst {
		<-w.line.first
	}
	if w.line != nil {
		w.lines.leave(w.line)
	}
	w.line, w.isFirst = nil, false
}

// attemptQueues order a node's attemptWaiters by key. The zero value is ready, and safe for concurrent use.
type attemptQueues struct {
	mu      sync.Mutex
	byKey   map[string]*attemptQueue // guarded by mu
	waiters int                      // guarded by mu
}

type attemptQueue struct {
	key     string
	first   chan struct{} // has an element while a waiter is first; senders take turns in order
	woken   chan struct{} // closed when the line is removed early
	waiters int64         // guarded by attemptQueues.mu
}

// find returns the index of a limit that has a line, or -1. New requests join it, or they could starve the waiters.
func (ls *attemptQueues) find(limits []Limit) int {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return slices.IndexFunc(limits, func(l Limit) bool { return ls.byKey[l.Request.Key] != nil })
}

// join adds a waiter to the line of key. It returns nil if too many requests wait.
func (ls *attemptQueues) join(key string) *attemptQueue {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.waiters == maxWaitingAttempts {
		return nil
	}
	if ls.byKey == nil {
		ls.byKey = map[string]*attemptQueue{}
	}
	line := ls.byKey[key]
	if line == nil {
		line = &attemptQueue{key: key, first: make(chan struct{}, 1), woken: make(chan struct{})}
		ls.byKey[key] = line
	}
	ls.waiters++
	line.waiters++
	return line
}

func (ls *attemptQueues) leave(line *attemptQueue) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.waiters--
	line.waiters--
	if line.waiters == 0 && ls.byKey[line.key] == line {
		delete(ls.byKey, line.key)
	}
}

// wakeAll wakes all waiters of line, if at most room are behind the first.
func (ls *attemptQueues) wakeAll(line *attemptQueue, room int64) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if line.waiters-1 <= room && ls.byKey[line.key] == line {
		delete(ls.byKey, line.key)
		close(line.woken)
	}
}
