package api

import (
	"context"
	"time"
)

// transit is the time allowed for an answer to reach the caller. A delayed answer must be sent this long before the caller's
// deadline.
const transit = 10 * time.Millisecond

// turns delays answers to requests that were admitted but have to wait for their turn. It is safe for concurrent use.
//
// The tokens of such a request are taken and its turn is fixed, even if the call ends. So the server may skip the delay. The
// answer then goes out at once and contains the time that the caller still has to wait.
type turns struct {
	most     time.Duration // longest delay
	held     chan struct{} // has an entry for each delayed answer
	stopping <-chan struct{}
}

// newTurns returns turns with the bounds of c.
func newTurns(c Config) *turns {
	return &turns{most: c.MaxHold, held: make(chan struct{}, c.MaxHeld), stopping: c.Stopping}
}

// wait blocks for the given delay and returns 0. If the server stops, it returns the remaining time early. It returns the
// whole delay at once if the server does not delay this answer. It returns ctx's error if ctx ends, because the caller is
// gone.
func (t *turns) wait(ctx context.Context, delay time.Duration) (left time.Duration, err error) {
	if !t.hold(ctx, delay) {
		return max(0, delay), nil
	}
	defer t.release()
	return t.sleep(ctx, delay)
}

// hold reports whether the server can delay an answer for the given time. If so, the answer counts as held until release is
// called. It returns false if there is no delay, if ctx's deadline comes first, if delay is longer than the maximum, or if
// too many answers are held.
func (t *turns) hold(ctx context.Context, delay time.Duration) bool {
	if delay <= 0 || delay > t.most {
		return false
	}
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < delay+transit {
		return false
	}
	select {
	case t.held <- struct{}{}:
		return true
	default:
		return false
	}
}

// release ends a successful hold.
func (t *turns) release() { <-t.held }

// sleep waits like wait, for an answer that is held already.
func (t *turns) sleep(ctx context.Context, delay time.Duration) (left time.Duration, err error) {
	turn := time.Now().Add(delay)
	timer := time.NewTimer(delay)
	defer timer.Stop()
	select {
	case <-timer.C:
		return 0, nil
	case <-t.stopping:
		return max(0, time.Until(turn)), nil
	case <-ctx.Done():
		return max(0, time.Until(turn)), ctx.Err()
	}
}
