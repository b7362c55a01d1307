package cluster

import (
	"context"
	"errors"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// GiveBack refunds req.Cost tokens to req.Key; with a reservation, use Settle instead. Available
// plus leased tokens never exceed the burst. The Decision is Allowed and has the new level. Cached
// denials are invalidated as by Reset.
//
// GiveBack can create unlimited tokens, so do not expose it to clients. Noria's network APIs do so
// only where users expect it.
//
// OnLost does not apply. If the holder is unreachable for Config.HolderWait, the error wraps
// protocol.ErrPeerLost or another Transport error, and the outcome is unknown. An ID makes the call
// idempotent. If Sync replication times out, the Decision is Degraded: a holder crash may lose the
// refund. Other errors wrap ErrNotReady, an error of bucket.Request.CheckGive, or ctx's error.
func (n *Node) GiveBack(ctx context.Context, req bucket.Request) (_ bucket.Decision, err error) {
	defer n.guard.Catch(&err)
	return n.checker.creditOrDrain(ctx, protocol.OpCredit, &req)
}

// Drain takes up to req.Cost tokens, which may exceed the burst, for callers that charge rejected
// requests too. The Decision is Allowed if it took them all. Errors are those of GiveBack.
func (n *Node) Drain(ctx context.Context, req bucket.Request) (_ bucket.Decision, err error) {
	defer n.guard.Catch(&err)
	return n.checker.creditOrDrain(ctx, protocol.OpDrain, &req)
}

// creditOrDrain executes an OpCredit (a refund) or OpDrain at the holder.
func (c *checker) creditOrDrain(ctx context.Context, op protocol.Op, r *bucket.Request) (d bucket.Decision, err error) {
	v := c.peers.View()
	if v == nil {
		return d, ErrNotReady
	}
	if err := r.CheckGive(); err != nil {
		return d, err
	}
	bucket.ApplyDefaults(r)
	p := v.Table.Partition(ring.Hash(r.Key))
	for budget := c.forwarder.newRetryBudget(ctx, c.self.now()); ; {
		req := c.peers.NewRequest(op)
		req.Checks = append(req.Checks, protocol.Check{Partition: p, Request: *r})
		err := c.forwarder.forwardToHolder(ctx, req, p, &budget)
		switch {
		case err == nil:
			d = req.Checks[0].Decision
			d.Node = string(req.Response.Holder)
			if req.Response.MayCacheDenial {
				c.holder.awaitInvalidation(ctx, c.holder.invalidateDenials(p, r.Key))
			} else {
				c.denials.Invalidate(c.self.now(), r.Key)
			}
			c.peers.ReleaseRequest(req)
			return d, nil
		case !errors.Is(err, errLocalHolder):
			return d, err // after ctx's error the transport still uses the request
		}
		c.peers.ReleaseRequest(req)
		if d, err = c.creditOrDrainLocal(ctx, op, p, r, &budget); !errors.Is(err, store.ErrMoved) {
			return d, err
		}
		if !c.forwarder.awaitHolder(ctx, &budget) {
			return bucket.Decision{}, noHolderError(ctx, p, nil)
		}
	}
}

// creditOrDrainLocal returns store.ErrMoved if this node may not decide.
func (c *checker) creditOrDrainLocal(
	ctx context.Context, op protocol.Op, p ring.Partition, r *bucket.Request, budget *retryBudget,
) (d bucket.Decision, err error) {
	now := c.self.now()
	if !c.driver.Decides(now) {
		return d, store.ErrMoved
	}
	d, dropped, err := c.holder.creditOrDrain(now, op, p, r)
	if err != nil {
		return d, err
	}
	if dropped != nil {
		defer c.holder.awaitInvalidation(ctx, dropped)
	}
	d.Node = string(c.self.name)
	if needsReplica(op, r, &d) {
		c.holder.replicateAll(ctx,
			[]replica{{part: p, op: op, req: r, d: &d, end: min(now+bucket.Instant(c.forwarder.slowPeerWait()), budget.deadline)}})
	}
	return d, nil
}
