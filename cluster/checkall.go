package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/denials"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// CheckAll charges all of reqs or none. It contacts all holders concurrently. If one denies, the
// others are refunded, before CheckAll returns or as soon as they are reachable. If one is late and
// all others allow, CheckAll waits for it as Check does. Leases and cached denials apply as in
// Check.
//
// After a denial, the other Decisions are Allowed and show their buckets' levels. If the denial was
// cached, no holder is contacted, and they have no levels.
//
// If ctx ends first, CheckAll returns its error immediately, and nothing stays charged. Requests
// that are sent again with the same IDs, to any node, are charged once, even if the calls overlap.
// CheckAll accepts at most protocol.MaxChecks requests. Other errors are those of Check, and
// bucket.ErrConflict.
func (n *Node) CheckAll(ctx context.Context, reqs []bucket.Request) (_ bucket.Decisions, err error) {
	defer n.guard.Catch(&err)
	if len(reqs) > protocol.MaxChecks {
		return nil, fmt.Errorf("%w: %d requests in one check, expected at most %d", bucket.ErrConflict, len(reqs), protocol.MaxChecks)
	}
	return n.checker.checkAll(ctx, withDefaults(reqs), nil)
}

// withDefaults returns reqs with bucket.ApplyDefaults, and leaves the caller's slice unchanged.
func withDefaults(reqs []bucket.Request) []bucket.Request {
	for first := range reqs {
		if bucket.IsHard(&reqs[first].Limit) {
			reqs = slices.Clone(reqs)
			for i := range reqs {
				bucket.ApplyDefaults(&reqs[i])
			}
			break
		}
	}
	return reqs
}

// checkAll implements CheckAll. A nil budget starts a new one.
func (c *checker) checkAll(ctx context.Context, reqs []bucket.Request, budget *retryBudget) (bucket.Decisions, error) {
	if ds, err := c.holder.takeAllLocal(reqs); ds != nil || err != nil {
		c.countAll(reqs, ds)
		return ds, err
	}
	for i := range reqs {
		if err := c.store.Check(&reqs[i]); err != nil {
			return nil, err
		}
	}
	if ds := bucket.Denial(reqs); ds != nil {
		return ds, nil
	}
	if budget == nil {
		began := c.forwarder.newRetryBudget(ctx, c.self.now())
		budget = &began
	}
	ds, expired := c.denials.DenyAny(ctx, reqs, budget.deadline)
	if ds != nil {
		c.countAll(reqs, ds)
		return ds, nil
	}
	if i := slices.IndexFunc(reqs, isNewSyncWork); i >= 0 {
		return c.runBehindBacklog(ctx, reqs, i, budget, expired)
	}
	return c.runMultiCheck(ctx, c.newMultiCheck(reqs, budget), expired)
}

// isNewSyncWork reports whether r will wait for a replica and may be shed under overload. Records
// of calls that were already served are never shed.
func isNewSyncWork(r bucket.Request) bool {
	return r.Durability == bucket.Sync && r.Cost > 0 && !r.Continues && !store.IsBookkeeping(r.Key)
}

// runBehindBacklog queues behind other sync checks, and then calls runMultiCheck. If the check is
// shed, request i gets the rejection.
func (c *checker) runBehindBacklog(
	ctx context.Context, reqs []bucket.Request, i int, budget *retryBudget, expired *denials.Denial,
) (bucket.Decisions, error) {
	arrived := c.self.now()
	slot, ok := c.backlog.Enter(ctx, budget.deadline.Sub(arrived)*3/4) // the rest is for the holders
	if !ok {
		c.denials.PassRefresh(expired)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		ds := slices.Repeat(bucket.Decisions{{Allowed: true}}, len(reqs))
		ds[i] = bucket.Decision{Undecided: true, Shed: true, RetryAfter: timing.MinLostRetry + rand.N(timing.MinLostRetry)}
		c.fallback.markDegraded(&ds[i])
		return ds, nil
	}
	mc := c.newMultiCheck(reqs, budget)
	if slot.WasQueued { // that time counts against MaxDelay, but does not make a holder late
		mc.original, mc.firstRound = reqs, arrived
		mc.budget.softDeadline = min(budget.softDeadline+c.self.now()-arrived, budget.deadline)
	}
	ds, err := c.runMultiCheck(ctx, mc, expired)
	c.backlog.Leave(slot, err == nil && ds.Allowed() && !ds[i].Degraded)
	return ds, err
}

// runMultiCheck is the entry point of the retry state machine (retry.go). It runs and releases mc,
// and records its decisions. expired is the cached denial that this caller refreshes, or nil.
func (c *checker) runMultiCheck(ctx context.Context, mc *multiCheck, expired *denials.Denial) (bucket.Decisions, error) {
	defer mc.release()
	err := mc.run(ctx)
	if err == nil && mc.hasStartupDenial() {
		err = ErrNotReady
	}
	if err != nil {
		c.denials.PassRefresh(expired)
		return nil, err
	}
	mc.cacheDenials(expired)
	mc.restoreRetryAfters()
	mc.recordDemands()
	c.countAll(mc.reqs, mc.decisions)
	return mc.decisions, nil
}

func (c *checker) countAll(reqs []bucket.Request, ds bucket.Decisions) {
	if len(reqs) > 0 && store.IsBookkeeping(reqs[0].Key) {
		return
	}
	all := true
	for i := range ds {
		all = all && ds[i].Allowed
	}
	for i := range ds {
		d := &ds[i]
		if all || !d.Allowed {
			c.recordWatched(ring.Hash(reqs[i].Key), &reqs[i], d)
		}
		if !all && d.Allowed || d.Source != bucket.FromHolder {
			continue // nothing was charged, or a lease, cached denial or fallback has counted it
		}
		if d.Node == string(c.self.name) {
			c.counts.local.Add(d.Allowed)
		} else {
			c.counts.forwarded.Add(d.Allowed)
		}
	}
}

// hasStartupDenial reports whether a request was denied only because this node is still starting.
func (mc *multiCheck) hasStartupDenial() bool {
	for k := range mc.decisions {
		if d := &mc.decisions[k]; d.Degraded && mc.checker.forwarder.isDeniedByStartup(mc.partition(k), d) {
			return true
		}
	}
	return false
}

// hasDuplicateKey reports whether several requests share key. One may cause another's denial, which
// must not be cached.
func (mc *multiCheck) hasDuplicateKey(key string) bool {
	count := 0
	for i := range mc.reqs {
		if mc.reqs[i].Key == key {
			count++
		}
	}
	return count > 1
}

// recordDemands records remotely allowed requests, so that hot keys get leases.
func (mc *multiCheck) recordDemands() {
	now := mc.checker.self.now()
	for i := range mc.groups {
		g := &mc.groups[i]
		if g.request == nil || g.state != stateTaken {
			continue
		}
		for _, k := range g.reqs {
			mc.checker.recordDemand(now, ring.Hash(mc.reqs[k].Key), mc.partition(k), &mc.reqs[k], &mc.decisions[k])
		}
	}
}

// cacheDenials caches remote denials, and ends this caller's refresh of expired.
func (mc *multiCheck) cacheDenials(expired *denials.Denial) {
	for i := range mc.groups {
		g := &mc.groups[i]
		if g.request == nil || g.state != stateDenied && g.state != stateTaken {
			continue
		}
		for _, k := range g.reqs {
			r, d := &mc.reqs[k], &mc.decisions[k]
			mc.checker.fallback.blocks.OnDecision(g.sent, r, d)
			isRefresh := expired != nil && expired.Key() == r.Key
			if !isRefresh && d.Allowed || mc.hasDuplicateKey(r.Key) {
				continue
			}
			h := ring.Hash(r.Key)
			var next *denials.Denial
			if !d.Allowed {
				next = mc.checker.denials.FromResponse(g.sent, mc.partition(k), r, d, &g.request.Response)
			}
			if isRefresh {
				mc.checker.denials.OnResponse(h, r.Key, g.sent, expired, next, d.Remaining)
				expired = nil
				continue
			}
			mc.checker.denials.OnResponse(h, r.Key, g.sent, nil, next, 0)
		}
	}
	if mc.hasState(stateDenied) { // another limit has denied
		mc.checker.denials.PassRefresh(expired)
		return
	}
	mc.checker.denials.AbortRefresh(expired)
}
