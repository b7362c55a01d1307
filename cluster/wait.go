package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/noriahq/noria/cluster/clock"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
)

// Wait is Check for callers that prefer waiting to a denial. It returns once req is allowed and any
// Decision.Delay has passed. Callers that wait for one key are served in no particular order.
//
// If req cannot be allowed before ctx's deadline, or ever, Wait immediately returns an error that
// wraps ErrTooLate. If ctx has ended, it returns ctx's error. Neither case charges anything. Other
// errors are those of Check.
func (n *Node) Wait(ctx context.Context, req bucket.Request) (bucket.Decision, error) {
	for {
		if err := ctx.Err(); err != nil {
			return bucket.Decision{}, err
		}
		req.CapDelay(MaxDelay(ctx))
		d, err := n.Check(ctx, req)
		if err != nil {
			return d, err
		}
		if d.TooLate {
			return d, fmt.Errorf("%w: the wait in the queue is %v too long", ErrTooLate, d.RetryAfter)
		}
		if d.Allowed {
			return d, clock.Sleep(ctx, d.Delay)
		}
		if d.RetryAfter == bucket.Never {
			return d, fmt.Errorf("%w: the tokens will never be available", ErrTooLate)
		}
		if end, ok := ctx.Deadline(); ok && time.Until(end) < d.RetryAfter {
			return d, fmt.Errorf("%w: %v from now", ErrTooLate, d.RetryAfter)
		}
		if err := clock.Sleep(ctx, max(d.RetryAfter, minRetry)); err != nil {
			return d, err
		}
	}
}

// MaxDelay returns the longest wait in a limit's queue that ctx's deadline allows, for
// bucket.Request.CapDelay. It returns bucket.Never if ctx has no deadline. It leaves a tenth of the
// remaining time, at most 50 ms, for the round trip to the holder.
func MaxDelay(ctx context.Context) time.Duration { return protocol.MaxDelay(ctx) }

const minRetry = time.Millisecond

// Waiting returns the number of requests waiting here for a late holder or behind sync checks.
func (n *Node) Waiting() int { return int(n.peers.Waiters().Count.Load()) + n.checker.backlog.Queued() }

// CheckLeft is Check with a cost of 0, for callers that reject a request if no token is left. Check
// reports this node's empty share (its fallback fraction of the limit) as soon as the holder is
// late, although the bucket may be full. CheckLeft instead waits for the holder, and returns an
// Undecided Decision if that times out. It ignores req.Cost. Errors are those of Check.
func (n *Node) CheckLeft(ctx context.Context, req bucket.Request) (bucket.Decision, error) {
	req.Cost = 0
	for budget := n.forwarder.newRetryBudget(ctx, n.self.now()); ; {
		d, err := n.Check(ctx, req)
		if err != nil || !d.Degraded || d.Undecided || d.Remaining > 0 || n.driver.Outage().IsCertain() {
			return d, err
		}
		if mayRetry, _ := n.forwarder.backOff(ctx, &budget, nil); !mayRetry || n.self.now() >= budget.deadline {
			d.Allowed, d.Undecided, d.RetryAfter, d.ResetAfter = false, true, timing.MinLostRetry, 0
			return d, nil
		}
	}
}
