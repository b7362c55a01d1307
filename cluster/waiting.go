package cluster

import (
	"context"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
)

// Waiting returns the number of requests that wait at this node for a holder that is late, or behind other sync checks.
func (n *Node) Waiting() int { return int(n.peers.Waiters().Count.Load()) + n.checker.backlog.Queued() }

// CheckLeft is Check with a cost of 0, for callers that refuse a request if no token is left. Check reports an empty share of this
// node as soon as the holder is late, although the bucket may be full. CheckLeft then waits for the holder as a check with a cost
// does, and may return a Decision that is Undecided. It ignores req.Cost. Errors are those of Check.
func (n *Node) CheckLeft(ctx context.Context, req bucket.Request) (bucket.Decision, error) {
	req.Cost = 0
	for s := n.asker.searchAt(ctx, n.self.now()); ; {
		d, err := n.Check(ctx, req)
		if err != nil || !d.Degraded || d.Undecided || d.Remaining > 0 || n.driver.Outage().IsCertain() {
			return d, err
		}
		if goesOn, _ := n.asker.pause(ctx, &s, nil); !goesOn || n.self.now() >= s.until {
			d.Allowed, d.Undecided, d.RetryAfter, d.ResetAfter = false, true, timing.MinLostRetry, 0
			return d, nil
		}
	}
}
