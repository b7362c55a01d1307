package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Reset refills key's bucket, and lifts its ban or block. It waits for the replica and the journals
// as a bucket.Sync request does, whatever the durability of the key's limit.
//
// When it returns, all nodes have dropped their cached denials, except that a node that did not
// respond within Config.PeerWait may keep one for up to a second.
//
// If the holder or its heir cannot be reached within Config.HolderWait, or cannot write its journal,
// the error wraps protocol.ErrPeerLost or another Transport error. The key may then be reset or not, and the
// call can be repeated. Other errors wrap ErrNotReady, bucket.ErrKey, or ctx's error.
func (n *Node) Reset(ctx context.Context, key string) (err error) {
	defer n.guard.Catch(&err)
	v := n.peers.View()
	if v == nil {
		return ErrNotReady
	}
	if err := bucket.CheckKey(key); err != nil {
		return err
	}
	// A bucket does not record its durability, so every reset is sync.
	r := resetCall{
		holder:    &n.holder,
		Partition: v.Table.Partition(ring.Hash(key)), Request: bucket.Request{Key: key, Durability: bucket.Sync},
	}
	return r.deliver(ctx)
}

// A resetCall is one call of Reset. Unlike a block, it is not repeated if replication fails, because
// each attempt would erase what the key has spent since the last.
type resetCall struct {
	protocol.Check
	holder *holder
}

// deliver applies r at the holder of its key, locally or with a peer request.
func (r *resetCall) deliver(ctx context.Context) error {
	h, key := r.holder, r.Request.Key
	for budget := h.forwarder.newRetryBudget(ctx, h.self.now()); ; {
		req := h.peers.NewRequest(protocol.OpReset)
		req.Checks = append(req.Checks, r.Check)
		switch err := h.forwarder.forwardToHolder(ctx, req, r.Partition, &budget); {
		case err == nil:
			err = r.replicaError(ctx, req.Response.Failure)
			h.awaitInvalidation(ctx, h.invalidateDenials(r.Partition, key)) // the holder also drops the denials, but does not wait
			return err
		case !errors.Is(err, errLocalHolder):
			h.denials.Invalidate(h.self.now(), key)
			return err
		}
		h.peers.ReleaseRequest(req)
		if err := r.applyLocal(ctx, budget.deadline); !errors.Is(err, store.ErrMoved) {
			return err
		}
		if !h.forwarder.awaitHolder(ctx, &budget) {
			return noHolderError(ctx, r.Partition, nil)
		}
	}
}

// applyLocal returns store.ErrMoved, and changes nothing, if this node may not decide.
func (r *resetCall) applyLocal(ctx context.Context, end bucket.Instant) error {
	h := r.holder
	if !h.driver.Decides(h.self.now()) {
		return store.ErrMoved
	}
	dropped, err := h.resetLocal(r.Partition, r.Request.Key)
	if err != nil {
		return err
	}
	defer h.awaitInvalidation(ctx, dropped)
	failure := h.replicateAll(ctx, []replica{{part: r.Partition, op: protocol.OpReset, req: &r.Request, d: new(bucket.Decision), end: end}})
	return r.replicaError(ctx, failure)
}

func (r *resetCall) replicaError(ctx context.Context, failure protocol.ReplicaFailure) error {
	switch {
	case failure == protocol.NoFailure:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case failure == protocol.JournalFailed:
		return fmt.Errorf("%w: the holder or heir of partition %d cannot write its journal, so a crash may undo the reset; repeat it",
			protocol.ErrPeerLost, r.Partition)
	}
	return fmt.Errorf("%w: the heir of partition %d has not confirmed the reset, so a crash may undo it; repeat it", protocol.ErrPeerLost, r.Partition)
}
