package cluster

import (
	"context"
	"errors"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// GiveBack returns req.Cost tokens to the bucket of req.Key. It is for callers that were charged
// too much and have no reservation. A caller with a reservation uses Settle, which knows the
// charge. The tokens in the bucket and the lent tokens together never exceed the burst. The
// Decision is Allowed and has the new level. Once GiveBack returns, no node repeats an earlier
// denial, with the exception that Reset describes.
//
// A caller of GiveBack can get as many tokens as it likes, so a program should not offer it to its
// clients. This project's network APIs offer it only where their users expect such an operation.
//
// Only the holder can give tokens back, and no OnLost rule applies. If the holder cannot be reached
// within Config.HolderWait, the error wraps ErrPeerLost or another error of the Transport, and the
// tokens may or may not have been given back. A call with an ID can be repeated, and gives the
// tokens back only once. If the Durability is Sync and no replica is made in time, the Decision is
// Degraded: the tokens are back, but may be lost if the holder dies soon. Other errors wrap
// ErrNotReady, an error of bucket.Request.CheckGive, or ctx's error.
func (n *Node) GiveBack(ctx context.Context, req bucket.Request) (_ bucket.Decision, err error) {
	defer n.guard.Catch(&err)
	return n.checker.giveOrDrain(ctx, OpGive, &req)
}

// Drain takes req.Cost tokens at the holder, or all that are left if there are fewer. The Decision
// is Allowed if it took all of req.Cost. The Cost may be more than the limit's burst. Drain is for
// callers that charge rejected requests too. Errors are those of GiveBack.
func (n *Node) Drain(ctx context.Context, req bucket.Request) (_ bucket.Decision, err error) {
	defer n.guard.Catch(&err)
	return n.checker.giveOrDrain(ctx, OpDrain, &req)
}

// giveOrDrain executes an OpGive or OpDrain at the holder of r's key.
func (c *checker) giveOrDrain(ctx context.Context, op Op, r *bucket.Request) (d bucket.Decision, err error) {
	v := c.peers.View()
	if v == nil {
		return d, ErrNotReady
	}
	if err := r.CheckGive(); err != nil {
		return d, err
	}
	p := v.Table.Partition(ring.Hash(r.Key))
	for budget := c.forwarder.newRetryBudget(ctx, c.self.now()); ; {
		a := c.peers.NewAsk(op)
		a.Checks = append(a.Checks, Check{Partition: p, Request: *r})
		err := c.forwarder.forwardToHolder(ctx, a, p, &budget)
		switch {
		case err == nil:
			d = a.Checks[0].Decision
			d.Node = string(a.Answer.Holder)
			if a.Answer.Denying {
				c.holder.awaitDropped(ctx, c.holder.forgetDenials(p, r.Key))
			} else {
				c.denials.Forget(c.self.now(), r.Key)
			}
			c.peers.ReleaseAsk(a)
			return d, nil
		case !errors.Is(err, errLocalHolder):
			return d, err // after ctx's error the transport still uses the Ask
		}
		c.peers.ReleaseAsk(a)
		if d, err = c.giveOrDrainLocal(ctx, op, p, r, &budget); !errors.Is(err, bucket.ErrMoved) {
			return d, err
		}
		if !c.forwarder.awaitHolder(ctx, &budget) {
			return bucket.Decision{}, noHolderError(ctx, p, nil)
		}
	}
}

// giveOrDrainLocal is giveOrDrain for a key that this node holds. The error wraps bucket.ErrMoved
// if this node may not decide.
func (c *checker) giveOrDrainLocal(ctx context.Context, op Op, p ring.Partition, r *bucket.Request, budget *retryBudget) (d bucket.Decision, err error) {
	now := c.self.now()
	if !c.driver.Decides(now) {
		return d, bucket.ErrMoved
	}
	d, dropped, err := c.holder.giveOrDrain(now, op, p, r)
	if err != nil {
		return d, err
	}
	if dropped != nil {
		defer c.holder.awaitDropped(ctx, dropped)
	}
	d.Node = string(c.self.name)
	if needsReplica(op, r, &d) {
		c.holder.replicateAll(ctx, []replica{{part: p, op: op, req: r, d: &d, end: min(now+bucket.Instant(c.forwarder.slowPeerWait()), budget.deadline)}})
	}
	return d, nil
}

// Reset refills key's bucket, and lifts its ban or block.
//
// When it returns, all nodes have dropped their cached denials, except that a node that did not
// respond within Config.PeerWait may keep one for up to a second. If the holder is unreachable, the
// error wraps ErrPeerLost or another Transport error. Other errors wrap ErrNotReady, bucket.ErrKey,
// or ctx's error.
func (n *Node) Reset(ctx context.Context, key string) (err error) {
	defer n.guard.Catch(&err)
	v := n.peers.View()
	if v == nil {
		return ErrNotReady
	}
	if err := bucket.CheckKey(key); err != nil {
		return err
	}
	p := v.Table.Partition(ring.Hash(key))
	budget := n.forwarder.newRetryBudget(ctx, n.self.now())
	for {
		a := n.peers.NewAsk(OpReset)
		a.Checks = append(a.Checks, Check{Partition: p, Request: bucket.Request{Key: key}})
		err := n.forwarder.forwardToHolder(ctx, a, p, &budget)
		if err == nil {
			n.holder.awaitDropped(ctx, n.holder.forgetDenials(p, key)) // the holder also drops the denials, but does not wait
			return nil
		}
		if !errors.Is(err, errLocalHolder) {
			n.denials.Forget(n.self.now(), key)
			return err
		}
		n.peers.ReleaseAsk(a)
		dropped, err := n.holder.resetLocal(p, key)
		if err == nil {
			n.holder.awaitDropped(ctx, dropped)
		}
		if !errors.Is(err, bucket.ErrMoved) {
			return err
		}
		if !n.forwarder.awaitHolder(ctx, &budget) {
			return noHolderError(ctx, p, nil)
		}
	}
}
