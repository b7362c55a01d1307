package cluster

import (
	"context"
	"errors"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/holds"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/lease"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// This file decides the requests of a multiCheck that need no forwarding, because this node holds
// their keys or has leases.

func (mc *multiCheck) needsReplica(g *group) bool {
	return slices.ContainsFunc(g.reqs, func(i int) bool { return mc.reqs[i].Durability == bucket.Sync })
}

// takeLocalGroup decides g in the local store, and waits for any replicas. The error is that of an
// invalid request, or ctx's if it ended during that wait.
func (mc *multiCheck) takeLocalGroup(ctx context.Context, g *group) error {
	now := mc.checker.self.now()
	mustWait := func(i int) bool { return !mc.checker.fallback.mayTake(now, mc.partition(i), &mc.reqs[i].Limit) }
	g.state = stateUndecided
	if slices.ContainsFunc(g.reqs, mustWait) {
		return nil
	}
	if mc.needsReplica(g) || mc.hasUndecided(g) {
		mc.openHold(g)
	}
	items := mc.localItems(g)
	taken, ticket, err := mc.checker.holder.grants.Take(now, holds.ID{From: mc.checker.self.name, Number: g.hold},
		items, mc.budget.tickets[mc.checker.self.name])
	if err != nil {
		mc.closeHold(g)
		if errors.Is(err, store.ErrMoved) {
			return nil
		}
		return err
	}
	g.holds = taken
	mc.copyLocalDecisions(g, items)
	mc.onDecisions(g, ticket, protocol.NoFailure)
	var replicas []replica
	for i := range items {
		it := &items[i]
		if (g.state == stateTaken || it.Decision.BanBegan) && needsReplica(protocol.OpTake, it.Request, &it.Decision) {
			replicas = append(replicas,
				replica{part: ring.Partition(it.Partition), req: it.Request, d: &it.Decision, end: mc.replicaDeadline(now)})
		}
	}
	if len(replicas) == 0 {
		return nil
	}
	failure := mc.checker.holder.replicateAll(ctx, replicas)
	mc.copyLocalDecisions(g, items)
	mc.onDecisions(g, 0, failure)
	return ctx.Err()
}

// replicaDeadline returns how long a take at now may wait for its replica. The attempt's charges
// must still be refundable then.
func (mc *multiCheck) replicaDeadline(now bucket.Instant) bucket.Instant {
	return min(mc.budget.deadline, max(mc.began+bucket.Instant(timing.MaxAttempt), now+bucket.Instant(mc.checker.forwarder.slowPeerWait())))
}

func (mc *multiCheck) hasUndecided(local *group) bool {
	for i := range mc.groups {
		if g := &mc.groups[i]; g != local && g.state != stateTaken {
			return true
		}
	}
	return false
}

// localItems returns g's requests as store items, which point to the caller's requests.
func (mc *multiCheck) localItems(g *group) []store.Item {
	items := make([]store.Item, len(g.reqs))
	for k, i := range g.reqs {
		items[k] = store.Item{Partition: int(mc.partition(i)), Request: &mc.reqs[i]}
	}
	return items
}

func (mc *multiCheck) copyLocalDecisions(g *group, items []store.Item) {
	for k, i := range g.reqs {
		mc.decisions[i] = items[k].Decision
		mc.decisions[i].Node = string(mc.checker.self.name)
	}
}

// A leasedRequest was paid from a lease. Its tokens are put back if another request is denied.
type leasedRequest struct {
	req  int // index into multiCheck.reqs
	hold lease.Hold
}

// spendLease reports whether a lease paid for request i, whose key has hash h. That needs no hold
// at the holder. A key with two requests is not paid this way, because only the holder compares
// their limits.
func (mc *multiCheck) spendLease(i int, h uint64) bool {
	r := &mc.reqs[i]
	l := mc.checker.borrower.Find(h, r.Key)
	if l == nil || mc.hasDuplicateKey(r.Key) {
		return false
	}
	hold, ok := mc.checker.borrower.Hold(mc.checker.self.now(), l, r, &mc.decisions[i])
	if ok {
		mc.leased = append(mc.leased, leasedRequest{i, hold})
	}
	return ok
}

// returnToLeases puts leased tokens back, unless the holder already counts them as spent.
func (mc *multiCheck) returnToLeases() {
	for _, s := range mc.leased {
		if s.hold.PutBack() {
			restoreLevel(&mc.decisions[s.req], &mc.reqs[s.req])
		}
	}
	mc.leased = nil
}

// commit spends the leased tokens. Holders need no message: their charges stand unless refunded.
func (mc *multiCheck) commit() {
	for _, s := range mc.leased {
		s.hold.Keep()
	}
	mc.leased = nil
}
