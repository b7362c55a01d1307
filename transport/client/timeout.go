package client

import (
	"context"
	"errors"
	"time"

	pb "github.com/noriahq/noria/transport/noriapb"
)

const (
	// probeInterval is both the silence before a probe and its timeout.
	probeInterval = degradeAfter / 2

	// maxProbedWait bounds the wait for a live node, whose own timeout is shorter.
	maxProbedWait = 10 * time.Second

	// maxTransit caps the time reserved for the response to travel.
	maxTransit = 100 * time.Millisecond
)

// sendWithTimeout propagates the deadline, so that the node can respond before the caller gives up.
func (c *Client) sendWithTimeout(ctx context.Context, q *call) (*pb.StreamChecksResponse, error) {
	if c.probes {
		q.deadline, _ = ctx.Deadline()
		return c.sendWhileAlive(ctx, q)
	}
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	q.deadline, _ = ctx.Deadline()
	return c.send(ctx, q)
}

// sendWhileAlive times out after degradeAfter of silence. A live node may take longer, waiting for
// a holder failover.
func (c *Client) sendWhileAlive(ctx context.Context, q *call) (*pb.StreamChecksResponse, error) {
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	watch := time.AfterFunc(probeInterval, func() {
		c.awaitSilence(ctx)
		giveUp(context.DeadlineExceeded)
	})
	defer watch.Stop()
	resp, err := c.send(ctx, q)
	if errors.Is(err, context.Canceled) && errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		err = context.DeadlineExceeded
	}
	return resp, err
}

// awaitSilence returns when a probe fails, ctx ends, or maxProbedWait elapses.
func (c *Client) awaitSilence(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, maxProbedWait)
	defer cancel()
	for ctx.Err() == nil {
		s := c.nodes[c.current.Load()%int64(len(c.nodes))].session() //nolint:contextcheck // the stream outlives the call
		heard := s.received.Load()
		s.probe()
		select {
		case <-time.After(probeInterval):
		case <-ctx.Done():
		}
		if s.received.Load() == heard {
			return
		}
	}
}

// probe sends an empty request, which a node rejects immediately. Concurrent calls share one probe.
func (s *session) probe() {
	if heard := s.received.Load() + 1; s.probed.Swap(heard) != heard {
		_ = s.enqueue(&call{done: make(chan struct{})}) // a closed stream looks like silence
	}
}

// timeoutOf returns the node's timeout in nanoseconds, or 0 for none.
func timeoutOf(deadline time.Time) int64 {
	if deadline.IsZero() {
		return 0
	}
	left := time.Until(deadline)
	return int64(max(left-min(left/10, maxTransit), 1))
}
