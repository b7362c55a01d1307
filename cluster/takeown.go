package cluster

import (
	"context"
	"errors"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/borrow"
	"github.com/noriahq/noria/cluster/internal/holds"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// This file has the ways in which a jointCheck takes tokens at this node: from the store, and from leases.

// needsReplica reports whether the answer to g may have to wait for a replica.
func (j *jointCheck) needsReplica(g *group) bool {
	return slices.ContainsFunc(g.reqs, func(i int) bool { return j.reqs[i].Durability == bucket.Sync })
}

// takeOwn decides on g, this node's own group, in its store. If the decisions need replicas, it waits for them. It returns an
// error if a request is invalid, or if ctx has ended during that wait.
func (j *jointCheck) takeOwn(ctx context.Context, g *group) error {
	now := j.checker.self.now()
	mustWait := func(i int) bool { return !j.checker.fallback.mayTake(now, j.partition(i), &j.reqs[i].Limit) }
	if g.state = stateOpen; !j.checker.driver.Decides(now) || slices.ContainsFunc(g.reqs, mustWait) {
		return nil
	}
	if j.needsReplica(g) || j.hasUndecided(g) {
		j.openHold(g)
	}
	items := j.ownItems(g)
	taken, ticket, err := j.checker.holder.grants.Take(now, holds.ID{From: j.checker.self.name, Number: g.hold}, items, j.search.tickets[j.checker.self.name])
	if err != nil {
		if j.closeHold(g); errors.Is(err, bucket.ErrMoved) {
			return nil
		}
		return err
	}
	g.holds = taken
	j.copyOwnDecisions(g, items)
	j.onDecisions(g, ticket)
	var replicas []replica
	for i := range items {
		it := &items[i]
		if (g.state == stateTaken || it.Decision.BanBegan) && needsReplica(OpTake, it.Request, &it.Decision) {
			replicas = append(replicas, replica{part: ring.Partition(it.Partition), req: it.Request, d: &it.Decision, end: j.replicaDeadline(now)})
		}
	}
	if len(replicas) == 0 {
		return nil
	}
	j.checker.holder.replicateAll(ctx, replicas)
	j.copyOwnDecisions(g, items)
	j.onDecisions(g, 0)
	return ctx.Err()
}

// replicaDeadline returns until when a take at now may wait for its replica. All tokens of the attempt must still be refundable then.
func (j *jointCheck) replicaDeadline(now bucket.Instant) bucket.Instant {
	return min(j.search.until, max(j.began+bucket.Instant(timing.MaxAttempt), now+bucket.Instant(j.checker.asker.slowWait())))
}

// hasUndecided reports whether a group other than own has not been allowed.
func (j *jointCheck) hasUndecided(own *group) bool {
	for i := range j.groups {
		if g := &j.groups[i]; g != own && g.state != stateTaken {
			return true
		}
	}
	return false
}

// ownItems returns the requests of g, this node's own group, as items for the store. The items point to the caller's requests.
func (j *jointCheck) ownItems(g *group) []bucket.Item {
	items := make([]bucket.Item, len(g.reqs))
	for k, i := range g.reqs {
		items[k] = bucket.Item{Partition: int(j.partition(i)), Request: &j.reqs[i]}
	}
	return items
}

// copyOwnDecisions records the decisions on g, this node's own group.
func (j *jointCheck) copyOwnDecisions(g *group, items []bucket.Item) {
	for k, i := range g.reqs {
		j.decisions[i] = items[k].Decision
		j.decisions[i].Node = string(j.checker.self.name)
	}
}

// A leasedRequest is a request of a jointCheck that a lease allowed. Its tokens are put back if another request is denied.
type leasedRequest struct {
	req  int // index into jointCheck.reqs
	hold borrow.Hold
}

// spendLease tries to pay for request i from a lease, and reports whether it could. h is the hash of the request's key. Leased
// tokens are on this node, so no holder has to hold them back for the check. It spends nothing for a key with two requests,
// because only the holder compares their limits.
func (j *jointCheck) spendLease(i int, h uint64) bool {
	r := &j.reqs[i]
	l := j.checker.borrower.Find(h, r.Key)
	if l == nil || j.hasKeyTwice(r.Key) {
		return false
	}
	hold, ok := j.checker.borrower.Hold(j.checker.self.now(), l, r, &j.decisions[i])
	if ok {
		j.leased = append(j.leased, leasedRequest{i, hold})
	}
	return ok
}

// returnToLeases puts the tokens of leases back, except for those that the holder already counts as spent.
func (j *jointCheck) returnToLeases() {
	for _, s := range j.leased {
		if s.hold.PutBack() {
			restoreLevel(&j.decisions[s.req], &j.reqs[s.req])
		}
	}
	j.leased = nil
}

// keepLeased records that the tokens of leases are spent.
func (j *jointCheck) keepLeased() {
	for _, s := range j.leased {
		s.hold.Keep()
	}
	j.leased = nil
}
