package api

import (
	"context"
	"time"
)

// transitTime is the time allowed for a response to reach the caller. A delayed response must be
// sent this long before the caller's deadline.
const transitTime = 10 * time.Millisecond

// A delayer delays responses to requests that were admitted but have to wait for their turn. It is
// safe for concurrent use.
//
// The tokens of such a request are taken and its turn is fixed, even if the call ends. So the
// server may skip the delay. The response then goes out immediately and contains the time that the
// caller still has to wait.
type delayer struct {
	maxDelay time.Duration // longest delay
	held     chan struct{} // has an entry for each delayed response
	stopping <-chan struct{}
}

// newDelayer returns a delayer with the bounds of c.
func newDelayer(c Config) *delayer {
	return &delayer{maxDelay: c.MaxHold, held: make(chan struct{}, c.MaxHeld), stopping: c.Stopping}
}

// wait blocks for the given delay and returns 0. If the server stops, it returns the remaining time
// early. It returns the whole delay immediately if the server does not delay this response. It
// returns ctx's error if ctx ends, because the caller is gone.
func (d *delayer) wait(ctx context.Context, delay time.Duration) (left time.Duration, err error) {
	if !d.hold(ctx, delay) {
		return max(0, delay), nil
	}
	defer d.release()
	return d.sleep(ctx, delay)
}

// hold reports whether the server can delay a response for the given time. If so, the response
// counts as held until release is called. It returns false if there is no delay, if ctx's deadline
// comes first, if delay is longer than the maximum, or if too many responses are held.
func (d *delayer) hold(ctx context.Context, delay time.Duration) bool {
	if delay <= 0 || delay > d.maxDelay {
		return false
	}
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < delay+transitTime {
		return false
	}
	select {
	case d.held <- struct{}{}:
		return true
	default:
		return false
	}
}

// release ends a successful hold.
func (d *delayer) release() { <-d.held }

// sleep waits like wait, for a response that is held already.
func (d *delayer) sleep(ctx context.Context, delay time.Duration) (left time.Duration, err error) {
	turn := time.Now().Add(delay)
	timer := time.NewTimer(delay)
	defer timer.Stop()
	select {
	case <-timer.C:
		return 0, nil
	case <-d.stopping:
		return max(0, time.Until(turn)), nil
	case <-ctx.Done():
		return max(0, time.Until(turn)), ctx.Err()
	}
}
