package cluster

import (
	"context"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/internal/commit"
	"github.com/noriahq/noria/ring"
)

// A replica is a change to one bucket on its way to the heir of its partition. The answer to a request with the durability sync
// waits until it has arrived.
type replica struct {
	part ring.Partition
	op   Op // the operation that changed the bucket
	req  *bucket.Request
	d    *bucket.Decision
	end  bucket.Instant // until when the answer may wait

	clears bool // the change is a settlement with the outcome bucket.Cleared
}

// change returns c for the Committer. Only a settlement, a block, and a take that would otherwise be rejected, wait for a late heir. The
// others wait until soon at most.
func (c *replica) change(soon bucket.Instant) commit.Change {
	change := commit.Change{
		SyncChange: core.SyncChange{Partition: c.part, Key: c.req.Key, ID: c.req.ID, Lowers: c.op == OpGive || c.op == OpRefund || c.clears},
		Deadline:   c.end, IsUrgent: c.op != OpTake && c.op != OpDrain,
	}
	if c.op == OpGive {
		change.ID = bucket.GiveID(c.req.ID)
	}
	if waits := c.op == OpSettle || c.op == OpBlock || c.op == OpTake && c.req.OnLost != bucket.Allow; !waits {
		change.FailsFast, change.Deadline = true, min(c.end, soon)
	}
	return change
}

// addSettled appends the replica for which the answer to s has to wait, if there is one. The settlement s of the partition p must be
// done. The second result becomes Degraded if that replica does not arrive, and is nil if there is none.
func (h *holder) addSettled(all []replica, p ring.Partition, s *bucket.Settlement, end bucket.Instant) ([]replica, *bucket.Decision) {
	if !h.store.MayBeSync(h.self.now(), int(p), s.Key, s.ID) {
		return all, nil
	}
	d := new(bucket.Decision)
	return append(all, replica{part: p, op: OpSettle, req: &bucket.Request{Key: s.Key, ID: s.ID}, d: d, end: end, clears: s.Outcome == bucket.Cleared}), d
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

// replicateAll waits until the heirs and the journal have all replicas. If one does not arrive in time, or a journal fails, the
// request's answer is degraded: see onNoReplica.
func (h *holder) replicateAll(ctx context.Context, all []replica) {
	soon := h.self.now() + bucket.Instant(h.asker.slowWait())
	changes := make([]commit.Change, len(all))
	for i := range all {
		changes[i] = all[i].change(soon)
	}
	for i, outcome := range h.committer.Wait(ctx, changes) {
		switch outcome {
		case commit.Durable:
		case commit.JournalFailed:
			h.onNoReplica(ctx, &all[i], journalFailed)
		default:
			h.onNoReplica(ctx, &all[i], heirLate)
		}
	}
}

// onNoReplica marks the answer of c as degraded, because its replica did not arrive. The bucket keeps the change. A take is denied
// unless its OnLost rule is bucket.Allow. The asking node then gives the tokens back: see jointCheck.mayRestart.
func (h *holder) onNoReplica(ctx context.Context, c *replica, failure replicaFailure) {
	switch {
	case c.op != OpTake:
		c.d.Degraded = true
	case c.d.BanBegan: // the denial is right anyway, and the next tick sends the ban
	case c.req.OnLost == bucket.Allow && ctx.Err() == nil: // a caller that has gone is not admitted
		h.fallback.markDegraded(c.d)
	default:
		*c.d = failure.denial(string(h.self.name))
	}
}
