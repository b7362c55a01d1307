package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/writelog"
	"github.com/noriahq/noria/cluster/protocol"
)

var errOvertaken = fmt.Errorf("%w: other resets or blocks of the key kept arriving first; repeat the call", protocol.ErrPeerLost)

// A keyWrite is one call of Reset or Block. These have no ID, and a late one would undo what followed
// its repetition. So the first attempt only gets the holder's version, and the next one, sent if the
// caller still waits, is conditional on it: see package writelog.
type keyWrite struct {
	protocol.Check
	op     protocol.Op // OpReset or OpBlock
	holder *holder
}

// deliver applies w at the holder of its key, locally or with peer requests.
func (w *keyWrite) deliver(ctx context.Context) error {
	h := w.holder
	for budget := h.forwarder.newRetryBudget(ctx, h.self.now()); ; {
		if err := protocol.ConfirmCaller(ctx); err != nil {
			return err
		}
		current, err := w.forward(ctx, &budget)
		if errors.Is(err, errLocalHolder) {
			current, err = w.applyLocal(ctx, budget.deadline)
		}
		switch {
		case errors.Is(err, store.ErrMoved):
			if !h.forwarder.awaitHolder(ctx, &budget) {
				return noHolderError(ctx, w.Partition, nil)
			}
		case err != nil || current == 0:
			return err
		case w.Version != 0 && h.self.now() >= budget.deadline:
			return noHolderError(ctx, w.Partition, errOvertaken)
		default:
			w.Version = current
		}
	}
}

// forward sends w to its holder. It returns the current version if w's is stale, or errLocalHolder.
func (w *keyWrite) forward(ctx context.Context, budget *retryBudget) (current uint64, err error) {
	h, key := w.holder, w.Request.Key
	req := h.peers.NewRequest(w.op)
	req.IsConditional, req.Checks = true, append(req.Checks, w.Check)
	err = h.forwarder.forwardToHolder(ctx, req, w.Partition, budget)
	if err != nil && !errors.Is(err, errLocalHolder) {
		h.denials.Invalidate(h.self.now(), key)
		return 0, err // the transport may still use the request
	}
	defer h.peers.ReleaseRequest(req)
	current = req.Response.CurrentVersion(0)
	if err != nil || current != 0 || w.op == protocol.OpBlock {
		return current, err
	}
	err = resetError(ctx, w.Partition, req.Response.Failure)
	h.awaitInvalidation(ctx, h.invalidateDenials(w.Partition, key)) // the holder also drops the denials, but does not wait
	return 0, err
}

// applyLocal is forward for this node. It returns store.ErrMoved if w must be retried, here or at the
// next holder.
func (w *keyWrite) applyLocal(ctx context.Context, end bucket.Instant) (current uint64, err error) {
	h, now := w.holder, w.holder.self.now()
	if !h.driver.Decides(now) {
		return 0, store.ErrMoved
	}
	current, dropped, err := h.writeKey(now, w.op, &w.Check, true)
	if err != nil || current != 0 || w.Request.Durability != bucket.Sync {
		return current, err
	}
	if dropped != nil {
		defer h.awaitInvalidation(ctx, dropped)
	}
	failure := h.replicateAll(ctx, []replica{{part: w.Partition, op: w.op, req: &w.Request, d: new(bucket.Decision), end: end}})
	switch {
	case w.op == protocol.OpReset:
		return 0, resetError(ctx, w.Partition, failure)
	case failure != protocol.NoFailure:
		return 0, store.ErrMoved
	}
	return 0, nil
}

// writeKey applies c of an OpReset or OpBlock, or returns the current version if c's is stale. After a
// reset, dropped is the result of invalidateDenials.
func (h *holder) writeKey(
	now bucket.Instant, op protocol.Op, c *protocol.Check, isConditional bool,
) (current uint64, dropped <-chan struct{}, err error) {
	p, key := c.Partition, c.Request.Key
	w := writelog.Write{Partition: p, Key: key, IsBlock: op == protocol.OpBlock, IsConditional: isConditional, Version: c.Version}
	_, w.Term = h.driver.Route(p)
	current, err = h.writes.Apply(w, func() error {
		if w.IsBlock {
			return h.store.Block(now, int(p), &c.Request, c.BlockFor)
		}
		h.store.State(h.self.now(), int(p), key) // closes a period that has just ended, so that the reset keeps its spend on record
		return h.store.Reset(int(p), key)
	})
	if err != nil || current != 0 || w.IsBlock {
		return current, nil, err
	}
	h.credits.Add(1)
	return 0, h.invalidateDenials(p, key), nil
}
