package client

import (
	"context"
	"errors"
	"time"

	pb "github.com/noriahq/noria/transport/noriapb"
)

const (
	// probeEvery is how long a node may send nothing before a waiting call probes it, and how long the probe may take.
	probeEvery = degradeAfter / 2

	// maxProbed is the longest wait for a node that answers probes. A node ends its own wait for a holder earlier.
	maxProbed = 10 * time.Second

	// maxTransit is the largest part of a caller's time that is kept for the answer's way back.
	maxTransit = 100 * time.Millisecond
)

// askInTime is ask with the client's timeout. The node gets the deadline, so that it can answer before the caller gives up.
func (c *Client) askInTime(ctx context.Context, q *call) (*pb.StreamChecksResponse, error) {
	if c.probes {
		q.deadline, _ = ctx.Deadline()
		return c.askWhileAlive(ctx, q)
	}
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	q.deadline, _ = ctx.Deadline()
	return c.ask(ctx, q)
}

// askWhileAlive is ask that gives up once the node has been silent for degradeAfter. A node that is alive may take longer,
// because it waits for the successor of a failed holder.
func (c *Client) askWhileAlive(ctx context.Context, q *call) (*pb.StreamChecksResponse, error) {
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	watch := time.AfterFunc(probeEvery, func() {
		c.awaitSilence(ctx)
		giveUp(context.DeadlineExceeded)
	})
	defer watch.Stop()
	answer, err := c.ask(ctx, q)
	if errors.Is(err, context.Canceled) && errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		err = context.DeadlineExceeded
	}
	return answer, err
}

// awaitSilence returns when the current node does not answer a probe, when ctx ends, or after maxProbed.
func (c *Client) awaitSilence(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, maxProbed)
	defer cancel()
	for ctx.Err() == nil {
		s := c.nodes[c.current.Load()%int64(len(c.nodes))].session() //nolint:contextcheck // the stream outlives the call
		heard := s.heard.Load()
		s.probe()
		select {
		case <-time.After(probeEvery):
		case <-ctx.Done():
		}
		if s.heard.Load() == heard {
			return
		}
	}
}

// probe sends a request without checks, which nodes of all versions refuse at once. Calls that wait together share one probe
// until the node answers it.
func (s *session) probe() {
	if heard := s.heard.Load() + 1; s.probed.Swap(heard) != heard {
		_ = s.enqueue(&call{done: make(chan struct{})}) // if the stream has ended, the caller hears nothing
	}
}

// timeoutOf returns the time, in nanoseconds, that a node has for a call with the given deadline. It is 0 for no deadline.
func timeoutOf(deadline time.Time) int64 {
	if deadline.IsZero() {
		return 0
	}
	left := time.Until(deadline)
	return int64(max(left-min(left/10, maxTransit), 1))
}
