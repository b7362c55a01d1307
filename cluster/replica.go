package cluster

import (
	"context"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/commit"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A replica is a bucket change that must reach the heir before a sync request returns.
type replica struct {
	part ring.Partition
	op   protocol.Op
	req  *bucket.Request
	d    *bucket.Decision
	end  bucket.Instant // deadline of the response

	clears bool // a settlement with the outcome bucket.Cleared
}

// change converts c for the Committer. Only settlements, blocks, resets and takes that would
// otherwise be rejected wait for a late heir. The others wait at most until the deadline soon.
func (c *replica) change(soon bucket.Instant) commit.Change {
	change := commit.Change{
		Partition: c.part, Key: c.req.Key, ID: c.req.ID,
		Lowers:   c.op == protocol.OpCredit || c.op == protocol.OpRefund || c.op == protocol.OpReset || c.clears,
		Deadline: c.end, IsUrgent: c.op != protocol.OpTake && c.op != protocol.OpDrain,
	}
	if c.op == protocol.OpCredit {
		change.ID = store.CreditID(c.req.ID)
	}
	if waits := c.op == protocol.OpSettle || c.op == protocol.OpBlock || c.op == protocol.OpReset ||
		c.op == protocol.OpTake && c.req.OnLost != bucket.Allow; !waits {
		change.FailsFast, change.Deadline = true, min(c.end, soon)
	}
	return change
}

// addSettled appends the replica that s must wait for. The Decision becomes Degraded if replication
// fails, and is nil if s needs no replication.
func (h *holder) addSettled(all []replica, p ring.Partition, s *bucket.Settlement, end bucket.Instant) ([]replica, *bucket.Decision) {
	if !h.store.MayBeSync(h.self.now(), int(p), s.Key, s.ID) {
		return all, nil
	}
	d := new(bucket.Decision)
	return append(all, replica{
		part: p, op: protocol.OpSettle, req: &bucket.Request{Key: s.Key, ID: s.ID}, d: d, end: end, clears: s.Outcome == bucket.Cleared,
	}), d
}

// addRefunded appends the replicas that a refund waits for, so that journals do not keep a denied
// check charged after a full-cluster crash. The wait is short, because the next tick resends.
func (h *holder) addRefunded(all []replica, checks []protocol.Check) []replica {
	for i := range checks {
		if c := &checks[i]; h.journal.IsEnabled() && c.Request.Durability == bucket.Sync && c.Request.Cost > 0 {
			all = append(all, replica{
				part: c.Partition, op: protocol.OpRefund, req: &c.Request, d: new(bucket.Decision),
				end: h.self.now() + bucket.Instant(h.self.config.PeerWait),
			})
		}
	}
	return all
}

// replicateAll waits for the heirs and the journal, and calls onNoReplica for each failure. It
// returns the worst one that made an operation fail.
func (h *holder) replicateAll(ctx context.Context, all []replica) (worst protocol.ReplicaFailure) {
	soon := h.soon()
	changes := make([]commit.Change, len(all))
	for i := range all {
		changes[i] = all[i].change(soon)
	}
	for i, outcome := range h.committer.Wait(ctx, changes) {
		worst = max(worst, h.onOutcome(ctx, &all[i], outcome))
	}
	return worst
}

// soon returns the deadline of changes that do not wait for a late heir.
func (h *holder) soon() bucket.Instant {
	return h.self.now() + bucket.Instant(h.forwarder.slowPeerWait())
}

// onOutcome applies the final outcome of c, and returns why its operation has failed, if it has.
func (h *holder) onOutcome(ctx context.Context, c *replica, outcome commit.Outcome) protocol.ReplicaFailure {
	switch {
	case outcome == commit.Durable || !h.onNoReplica(ctx, c):
		return protocol.NoFailure
	case outcome == commit.JournalFailed:
		return protocol.JournalFailed
	}
	return protocol.HeirLate
}

// onNoReplica marks c's decision as degraded. The bucket keeps the change. A take is denied unless
// its OnLost is bucket.Allow, and its sender then rolls it back: see multiCheck.mayRestart.
func (h *holder) onNoReplica(ctx context.Context, c *replica) (hasFailed bool) {
	switch {
	case c.op != protocol.OpTake:
		c.d.Degraded = true
		return c.op != protocol.OpCredit && c.op != protocol.OpDrain // their callers get the degraded decision
	case c.d.BanBegan: // the denial stands, and the next tick replicates the ban
		return false
	case c.req.OnLost == bucket.Allow && ctx.Err() == nil: // a canceled request is not admitted
		h.fallback.markDegraded(c.d)
		return false
	}
	*c.d = bucket.Decision{Degraded: true, Source: bucket.FromDegraded, RetryAfter: timing.MinLostRetry, Node: string(h.self.name)}
	return true
}

func needsReplica(op protocol.Op, r *bucket.Request, d *bucket.Decision) bool {
	return r.Durability == bucket.Sync && (d.Allowed || d.BanBegan || op == protocol.OpDrain) && r.Cost > 0
}
