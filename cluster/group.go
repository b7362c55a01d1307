package cluster

import (
	"context"
	"errors"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/borrow"
	"github.com/noriahq/noria/ring"
)

// This file has two parts of a jointCheck: how it takes tokens at this node, from the store and from leases, and how all groups
// give their tokens back.

// ownGroup returns this node's own group, or nil if there is none.
func (j *jointCheck) ownGroup() *group {
	for i := range j.groups {
		if g := &j.groups[i]; g.ask == nil && g.only == anyPartition {
			return g
		}
	}
	return nil
}

// needsReplica reports whether the answer to g may have to wait for a replica.
func (j *jointCheck) needsReplica(g *group) bool {
	return slices.ContainsFunc(g.reqs, func(i int) bool { return j.reqs[i].Durability == bucket.Sync })
}

// takeOwn decides on g, this node's own group, in its store. It returns an error if a request is invalid. The argument hold
// identifies the tokens that it takes, so that they can be given back. If the decisions need replicas, takeOwn sends them and
// does not wait. awaitAnswers then waits for g.replicated and records the decisions again.
func (j *jointCheck) takeOwn(g *group, hold uint64) error {
	now := j.now()
	if !j.core.Decides(now) || slices.ContainsFunc(g.reqs, func(i int) bool { return !j.core.Holds(j.partition(i)) }) {
		g.state = stateMoved
		return nil
	}
	items := j.ownItems(g)
	holds, err := j.store.TakeFor(now, items, attemptOf(j.name, hold))
	if errors.Is(err, bucket.ErrMoved) {
		g.state = stateMoved
		return nil
	}
	if err != nil {
		g.state = stateDenied
		return err
	}
	g.holds, g.items = holds, items
	var replicas []replica
	for i := range items {
		it := &items[i]
		it.Decision.Node = string(j.name)
		if needsReplica(OpTake, it.Request, &it.Decision) {
			replicas = append(replicas, replica{part: ring.Partition(it.Partition), req: it.Request, d: &it.Decision, end: j.search.movingUntil})
		}
	}
	if j.onOwnDecision(g); g.state == stateTaken && len(replicas) > 0 {
		j.replicateOwn(g, replicas)
	}
	return nil
}

// ownItems returns the requests of g, this node's own group, as items for the store. The items point to the caller's requests, or
// to copies if replicas may still need them after the caller has gone.
func (j *jointCheck) ownItems(g *group) []bucket.Item {
	if j.needsReplica(g) {
		return appendItems(nil, j.appendChecks(nil, g))
	}
	items := make([]bucket.Item, len(g.reqs))
	for k, i := range g.reqs {
		items[k] = bucket.Item{Partition: int(j.partition(i)), Request: &j.reqs[i]}
	}
	return items
}

// onOwnDecision records the decisions on g, this node's own group.
func (j *jointCheck) onOwnDecision(g *group) {
	for k, i := range g.reqs {
		j.decisions[i] = g.items[k].Decision
	}
	g.state = j.decidedState(g)
}

// replicateOwn waits in another goroutine until the heirs have the replicas, because the caller may leave earlier.
func (j *jointCheck) replicateOwn(g *group, replicas []replica) {
	replicated := make(chan struct{}, 1)
	replicate := func() {
		j.holder.replicateAll(context.Background(), replicas)
		replicated <- struct{}{}
	}
	if g.replicated = replicated; !j.spawn(replicate) {
		replicate()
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
	l := j.borrower.Find(h, r.Key)
	if l == nil || j.hasKeyTwice(r.Key) {
		return false
	}
	hold, ok := j.borrower.Hold(j.now(), l, r, &j.decisions[i])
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

// giveBack gives back the tokens that groups took, or may have taken. It waits at most Config.PeerWait for the holders to confirm
// that. Without a confirmation, j.refunds retries later at the member that then holds the partition.
func (j *jointCheck) giveBack(ctx context.Context) {
	type sentRefund struct {
		g   *group
		ask *Ask
	}
	sent := make([]sentRefund, 0, len(j.groups))
	for i := range j.groups {
		g := &j.groups[i]
		switch {
		case g.hold == 0 || !j.mayBeCharged(g):
		case g.isOld:
			j.refundLater(g)
		case g.ask == nil:
			if j.holder.refundHere(j.now(), attemptOf(j.name, g.hold), j.appendChecks(nil, g), g.holds) {
				j.onRefunded(g)
			} else {
				j.refundLater(g)
			}
		default:
			sent = append(sent, sentRefund{g, j.sendRefund(g)})
		}
	}
	j.restoreDecisions()
	j.returnToLeases()
	for _, r := range sent {
		select {
		case <-r.ask.Finished():
			if r.ask.Err == nil && r.ask.Answer.Status == Decided {
				j.onRefunded(r.g)
			} else {
				j.refundLater(r.g)
			}
			j.releaseAsk(r.ask)
		case <-ctx.Done():
			j.refundLater(r.g) // the holder may have given the tokens back, but this is not known
		}
	}
}

// mayBeCharged reports whether tokens may have been taken for g. They may have been taken if g was allowed, if there is no
// answer, or if its replica was late.
func (j *jointCheck) mayBeCharged(g *group) bool {
	if g.state == stateDenied {
		for _, i := range g.reqs {
			if j.decisions[i].Degraded {
				return true
			}
		}
	}
	return g.state == stateTaken || g.state == stateUnknown || g.isOld
}

// sendRefund asks the holder of g to give the tokens back.
func (j *jointCheck) sendRefund(g *group) *Ask {
	a := j.newAsk(OpRefund)
	a.Hold, a.Epoch, a.Wait = g.hold, j.v.table.Epoch(), j.config.PeerWait
	a.Checks = j.appendChecks(a.Checks, g)
	j.v.members[g.to].peer.Ask(a)
	return a
}

// refundLater makes this node ask again, in the background, until the tokens of g are given back.
func (j *jointCheck) refundLater(g *group) {
	for _, check := range j.appendChecks(nil, g) {
		if check.Request.Cost > 0 {
			j.refunds.add(j.now(), refund{hold: g.hold, check: check, holds: g.holds})
		}
	}
}

// onRefunded records that the present holder of g has given the tokens back.
func (j *jointCheck) onRefunded(g *group) {
	for _, i := range g.reqs {
		r := &j.reqs[i]
		if r.Cost == 0 || r.Durability != bucket.Sync { // no replica records this attempt, so the refund needs no review
			continue
		}
		done := refund{hold: g.hold, check: Check{Partition: j.partition(i), Request: *r}, holds: g.holds}
		done.holder, done.term = j.core.Route(done.check.Partition)
		done.cloneStrings()
		j.refunds.confirm(j.now(), done)
	}
}

// restoreLevel corrects the level in d, the decision that allowed r, because r's cost was given back.
func restoreLevel(d *bucket.Decision, r *bucket.Request) {
	d.Remaining = min(d.Remaining+r.Cost, r.Limit.Burst)
	switch {
	case d.Remaining == r.Limit.Burst:
		d.ResetAfter = 0
	case d.ResetAfter != bucket.Never:
		d.ResetAfter = max(0, d.ResetAfter-r.Limit.Refill(r.Cost))
	}
}

// restoreDecisions corrects the levels in the decisions after all tokens were given back.
func (j *jointCheck) restoreDecisions() {
	for i := range j.groups {
		g := &j.groups[i]
		for _, k := range g.reqs {
			d := &j.decisions[k]
			switch g.state {
			case stateTaken:
				restoreLevel(d, &j.reqs[k])
			case stateUnknown, stateMoved:
				if !d.Degraded { // no member decided on the request
					*d = bucket.Decision{Allowed: true}
				}
			case stateDenied:
			}
		}
	}
}
