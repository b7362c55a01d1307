package cluster

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/denials"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/share"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/retry"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// A fallback applies OnLost rules while a holder is unresponsive. Under bucket.Share, each node
// admits its share: an equal fraction of the limit.
type fallback struct {
	self      *localNode
	guard     *crash.Guard
	driver    *driver.Driver
	chargeNow chan struct{}

	shares   *share.Shares
	blocks   denials.Blocks            // blocked keys, which get no share
	decided  atomic.Uint64             // includes decisions for other nodes
	outcomes telemetry.Counter         // the same, by outcome
	charges  *retry.Queue[chargeRound] // schedules delivery of the shares' charges

	undecided undecidedCount
}

func (f *fallback) applyRule(p ring.Partition, req *bucket.Request) bucket.Decision {
	now := f.self.now()
	lost := f.driver.LostSince(now, p)
	var d bucket.Decision
	switch {
	case req.Cost == 0 && req.AwaitsCopies: // only the holder knows the spend of a hard limit (bucket.IsHard)
	case req.OnLost == bucket.Deny:
		d.Allowed = req.Cost == 0
	case req.OnLost == bucket.Allow:
		d.Allowed = true
	default:
		d = f.takeShare(now, lost, p, req)
	}
	if !d.Allowed && (d.RetryAfter == 0 || d.RetryAfter > share.MaxRetry) { // the holder may be back long before the share has the tokens
		d.RetryAfter = retryAfterLoss(now.Sub(lost))
	}
	return d
}

// retryAfterLoss backs clients off in proportion to the outage so far.
func retryAfterLoss(lasted time.Duration) time.Duration {
	return min(max(lasted, timing.MinLostRetry), share.MaxRetry)
}

// takeShare decides req from this node's share of the bucket. lost is when the holder fell silent.
func (f *fallback) takeShare(now, lost bucket.Instant, p ring.Partition, req *bucket.Request) bucket.Decision {
	if f.blocks.Has(now, req.Key) {
		return bucket.Decision{Allowed: req.Cost == 0}
	}
	members := max(f.driver.Counted(), 1)
	if share.IsRate(&req.Limit) {
		return f.shares.Take(now, lost, members, p, req)
	}
	left := int64(0)
	if f.driver.Outage().IsEvenSplit() && !f.shares.KnowsWindow(req.Key) {
		left = f.driver.LastKnownTokens(now, p, req)
	}
	return f.shares.TakeWindow(now, lost, members, left, p, req)
}

func (f *fallback) markDegraded(d *bucket.Decision) {
	f.decided.Add(1)
	d.Degraded, d.Source, d.Node = true, bucket.FromDegraded, string(f.self.name)
	f.outcomes.Add(d.Allowed)
	f.charges.Add(chargeRound{})
}

// chargeOnce prevents a double charge when OnLost admits g while its peer request is in flight. It
// holds back the shares' charges until the response arrives, in the background, and drops those
// that the holder applied after all. Holders deduplicate requests with an ID themselves.
func (mc *multiCheck) chargeOnce(g *group) {
	var shared []bucket.Request
	for _, k := range g.reqs {
		if r := &mc.reqs[k]; r.OnLost == bucket.Share && r.ID == "" && r.Cost > 0 {
			shared = append(shared, bucket.Request{Key: strings.Clone(r.Key), Cost: r.Cost})
		}
	}
	if len(shared) == 0 {
		return
	}
	f, m, req := mc.checker.fallback, g.m, g.request
	m.Abandoned.Add(1)
	f.guard.Go(func() {
		<-req.Finished()
		if req.Err == nil && req.Response.Status == protocol.Decided && isAllAllowed(req.Checks) {
			for i := range shared {
				f.shares.Uncharge(shared[i].Key, shared[i].Cost)
			}
		}
		m.Abandoned.Add(-1)
		wait.Signal(f.chargeNow)
	})
}

// isChargeable reports whether p's holder is responsive, and has no request that chargeOnce awaits.
func (f *fallback) isChargeable(p ring.Partition) bool {
	m := f.driver.HolderOf(p)
	return m != nil && !m.IsSilent() && m.Abandoned.Load() == 0
}

// admitByFallback reports whether OnLost admits all requests that no holder has allowed, and
// charges their shares if so. OnLost applies only once a holder is late, or without a quorum.
func (mc *multiCheck) admitByFallback(hasNoQuorum bool) bool {
	for i := range mc.groups {
		if g := &mc.groups[i]; g.state == stateSent && g.isSlow && !g.isSilent {
			mc.budget.extendSoftDeadline(mc.firstRound + bucket.Instant(mc.checker.forwarder.slowPeerWait()+g.m.SyncLag()))
		}
	}
	isLate := hasNoQuorum || mc.checker.self.now() >= mc.budget.softDeadline
	var late []int
	mc.rejection = bucket.Decision{}
	for i := range mc.groups {
		switch g := &mc.groups[i]; {
		case g.state == stateTaken:
		case g.isUncertain, g.state == stateUnreplicated, !g.isSilent && !isLate, !hasNoQuorum && mc.awaitsReplica(g):
			return false
		default:
			late = append(late, g.reqs...)
		}
	}
	for n, k := range late {
		if mc.decisions[k] = mc.checker.fallback.applyRule(mc.partition(k), &mc.reqs[k]); !mc.decisions[k].Allowed {
			for _, k := range late[:n] {
				mc.checker.fallback.shares.Refund(&mc.reqs[k])
			}
			mc.rejected, mc.rejection = k, mc.decisions[k]
			return false
		}
	}
	for i := range mc.groups {
		if g := &mc.groups[i]; g.state == stateSent {
			g.endTrace(protocol.Decided, protocol.ErrPeerSilent)
			mc.chargeOnce(g)
		}
	}
	for _, k := range late {
		mc.checker.fallback.markDegraded(&mc.decisions[k])
	}
	return true
}

// awaitsReplica reports whether g keeps waiting for a live holder that may be waiting for its heir.
// As at the holder, only bucket.Allow ends that wait before the deadline.
func (mc *multiCheck) awaitsReplica(g *group) bool {
	return g.state == stateSent && g.isSlow && !g.isSilent && mc.checker.self.now() < mc.budget.deadline &&
		slices.ContainsFunc(g.reqs, func(k int) bool { return mc.reqs[k].Durability == bucket.Sync && mc.reqs[k].OnLost != bucket.Allow })
}

// reject denies one request of a check that was rolled back: by its OnLost rule without a quorum,
// and otherwise as undecided, which means that its holder timed out. By default, a hard limit
// (bucket.IsHard) is undecided in both cases, because its spend is unknown.
func (mc *multiCheck) reject(hasNoQuorum bool) {
	i := slices.IndexFunc(mc.groups, func(g group) bool { return g.state != stateTaken })
	k, d := mc.groups[i].reqs[0], bucket.Decision{Undecided: true, RetryAfter: timing.MinLostRetry}
	if mc.rejection.RetryAfter > 0 {
		k = mc.rejected
	}
	if hasNoQuorum && mc.rejection.RetryAfter > 0 {
		d = mc.rejection
	}
	mc.decisions[k] = d
	mc.checker.fallback.markDegraded(&mc.decisions[k])
	mc.recordUndecided(k)
	if r := &mc.reqs[k]; r.AwaitsCopies && r.OnLost == bucket.Share {
		mc.decisions[k].Undecided = true
	}
}
