package cluster

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// A replica is a copy of one bucket on its way to the heir of its partition. The answer to a request with the durability sync
// waits until it has arrived.
type replica struct {
	part ring.Partition
	op   Op // the operation that changed the bucket
	req  *bucket.Request
	d    *bucket.Decision
	end  bucket.Instant // until when the answer may wait

	failure replicaFailure // applies if the replica does not arrive

	hasHeir bool
	out     core.Out
	m       *peers.Member
	ask     *Ask // nil if the replica could not be sent
}

// The pause before a replica is sent again grows from replicaPause to maxReplicaPause.
const (
	replicaPause    = 5 * time.Millisecond
	maxReplicaPause = 25 * time.Millisecond
)

// requestID returns the ID under which the heir remembers the request.
func (c *replica) requestID() string {
	if c.op == OpGive {
		return bucket.GiveID(c.req.ID)
	}
	return c.req.ID
}

// addSettled appends the replica for which the answer to s has to wait, if there is one. The settlement s of the partition p must be
// done. One replica has all settlements of its key. The second result becomes Degraded if that replica does not arrive, and is nil
// if there is none.
func (h *holder) addSettled(all []replica, p ring.Partition, s *bucket.Settlement, end bucket.Instant) ([]replica, *bucket.Decision) {
	if !h.store.MayBeSync(h.self.now(), int(p), s.Key, s.ID) {
		return all, nil
	}
	if i := slices.IndexFunc(all, func(c replica) bool { return c.op == OpSettle && c.req.Key == s.Key }); i >= 0 {
		return all, all[i].d
	}
	d := new(bucket.Decision)
	return append(all, replica{part: p, op: OpSettle, req: &bucket.Request{Key: s.Key}, d: d, end: end}), d
}

// addRefunded appends the replicas for which the refund of the given checks waits. A denial must not stay charged if all nodes die
// right after it, so that is needed only with a journal. The wait is short: if it fails, the next tick sends the change.
func (h *holder) addRefunded(all []replica, checks []Check) []replica {
	for i := range checks {
		if c := &checks[i]; h.journal.IsEnabled() && c.Request.Durability == bucket.Sync && c.Request.Cost > 0 {
			all = append(all, replica{part: c.Partition, op: OpRefund, req: &c.Request, d: new(bucket.Decision), end: h.self.now() + bucket.Instant(h.self.config.PeerWait)})
		}
	}
	return all
}

// replicateAll sends all replicas, and then waits until the heirs and the journal have them. If a replica does not arrive, or the
// journal fails, the request's answer is degraded: see onNoReplica.
//
// The heir's process may have exited, and then there will soon be another heir. Or the heir may not know yet that it is one. In
// these cases replicateAll sends the replica again, until timing.HeirWait after the loss, or until timing.MoveWait has passed. It overwrites
// the given slice.
func (h *holder) replicateAll(ctx context.Context, all []replica) {
	fresh := h.self.now() + bucket.Instant(h.asker.slowWait())
	for pause := replicaPause; ; pause = min(pause+pause/4, maxReplicaPause) {
		sent := all
		for i := range sent {
			sent[i].hasHeir = h.sendReplica(&sent[i])
		}
		isRecorded := h.journal.Commit() == nil // while the replicas travel
		all = sent[:0]
		var end, last bucket.Instant
		for _, c := range sent {
			hasArrived, until := true, bucket.Instant(0)
			if c.hasHeir {
				hasArrived, until = h.awaitReplica(ctx, &c, fresh)
			}
			switch {
			case !isRecorded:
				h.journal.CountRejected()
				c.failure = journalFailed
				h.onNoReplica(ctx, &c)
			case hasArrived:
			case h.self.now() < min(until, c.end):
				all, end, last = append(all, c), max(end, c.end), max(last, until)
			default:
				h.onNoReplica(ctx, &c)
			}
		}
		if len(all) == 0 {
			return
		}
		if !h.asker.pauseFor(ctx, end, max(replicaPause, min(pause, last.Sub(h.self.now())/2))) { // the last retry must not be late
			break
		}
	}
	for _, c := range all {
		h.onNoReplica(ctx, &c)
	}
}

// sendReplica sends the bucket of c, which this node holds, to its heir. It returns false if there is no heir. c.ask is nil if
// the bucket could not be sent.
func (h *holder) sendReplica(c *replica) (hasHeir bool) {
	var out core.Out
	ok := driver.Read(h.driver, func(n *core.Core) (ok bool) {
		out, ok = n.Copy(h.self.now(), c.part, c.req.Key, c.requestID(), c.op == OpGive || c.op == OpRefund)
		return ok
	})
	if !ok {
		return false
	}
	c.out, c.m, c.ask = out, nil, nil
	if v := h.peers.View(); v != nil {
		c.m = v.Member(out.To)
	}
	left := c.end.Sub(h.self.now())
	if c.m == nil || c.m.Conn == nil || left <= 0 {
		h.driver.OnReply(out, nil)
		return true
	}
	c.ask = h.peers.NewAsk(OpTell)
	c.ask.Body, c.ask.Wait, c.ask.Most = out.Msg.Append(nil), min(h.self.config.PeerWait, left), left
	c.m.Conn.Ask(c.ask)
	return true
}

// awaitReplica waits until the heir has the replica or is late, and reports whether it has. The second result
// is the Instant until which a retry may succeed, or 0. One may if the heir's process has just exited. Until the given Instant,
// two more cases count: the heir has just joined and does not know this node yet, or the partition has moved and the heir knows
// another holder.
func (h *holder) awaitReplica(ctx context.Context, c *replica, fresh bucket.Instant) (hasArrived bool, until bucket.Instant) {
	if c.out.To == "" { // another node holds the partition
		return false, 0
	}
	if c.ask == nil {
		return false, fresh
	}
	select {
	case <-c.ask.Finished():
	case <-ctx.Done():
		sent := *c // the transport still uses the ask
		h.guard.Go(func() {
			<-sent.ask.Finished()
			h.driver.OnReply(sent.out, h.driver.ReadReply(sent.m, sent.ask))
		})
		return false, 0
	}
	err := c.ask.Err
	c.failure = failureAtHeir(c.ask)
	r := h.driver.ReadReply(c.m, c.ask)
	h.driver.OnReply(c.out, r)
	switch {
	case errors.Is(err, ErrPeerLost):
		return false, c.m.LostSince(h.self.now()) + bucket.Instant(timing.HeirWait)
	case r == nil:
		return false, 0
	}
	return r.Known && len(r.Over) == 0, fresh
}

// onNoReplica marks the answer of c as degraded, because its replica did not arrive. The bucket keeps the change. A take is denied
// unless its OnLost rule is bucket.Allow. The asking node then gives the tokens back, and asks again unless a journal has failed.
func (h *holder) onNoReplica(ctx context.Context, c *replica) {
	switch {
	case c.op != OpTake:
		c.d.Degraded = true
	case c.req.OnLost == bucket.Allow && ctx.Err() == nil: // a caller that has gone is not admitted
		h.fallback.markDegraded(c.d)
	default:
		*c.d = c.failure.denial(string(h.self.name))
	}
}
