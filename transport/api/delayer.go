package api

import (
	"context"
	"time"
)

// transitTime is how long before the caller's deadline a delayed response must be sent.
const transitTime = 10 * time.Millisecond

// A delayer delays responses to requests that were admitted into a queue. It is safe for concurrent use.
//
// Such a request's tokens and place in the queue are fixed even if the call ends, so the server may
// instead respond immediately with the remaining wait.
type delayer struct {
	maxDelay time.Duration
	held     chan struct{} // one entry per delayed response
	stopping <-chan struct{}
}

func newDelayer(c Config) *delayer {
	return &delayer{maxDelay: c.MaxHold, held: make(chan struct{}, c.maxHeld), stopping: c.Stopping}
}

// wait blocks for delay and returns the part that the caller must still wait, which is nonzero if
// the server stops or cannot hold the response. It returns ctx's error if ctx ends.
func (d *delayer) wait(ctx context.Context, delay time.Duration) (left time.Duration, err error) {
	if !d.hold(ctx, delay) {
		return max(0, delay), nil
	}
	defer d.release()
	return d.sleep(ctx, delay)
}

// hold reports whether the server can delay a response. If so, the caller must call release.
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

func (d *delayer) release() { <-d.held }

// sleep is wait after a successful hold.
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
