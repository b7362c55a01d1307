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
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/cluster/retry"
	"github.com/noriahq/noria/cluster/share"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// A fallback decides on requests whose holder does not answer, by their OnLost rules.
type fallback struct {
	self      *self
	guard     *crash.Guard
	driver    *driver.Driver
	chargeNow chan struct{}

	shares   *share.Shares
	blocks   denials.Blocks            // keys that have no share
	decided  atomic.Uint64             // counts all decisions, including those for other nodes
	outcomes telemetry.Counter         // counts the same decisions by outcome
	charges  *retry.Queue[chargeRound] // gets a round when shares may have new charges for holders

	undecided undecidedCount
}

// applyRule decides on req by its OnLost rule.
func (f *fallback) applyRule(p ring.Partition, req *bucket.Request) bucket.Decision {
	now := f.self.now()
	lost := f.driver.LostSince(now, p)
	d := bucket.Decision{Allowed: req.Cost == 0}
	switch req.OnLost {
	case bucket.Deny: // d is a denial already
	case bucket.Allow:
		d.Allowed = true
	case bucket.Share:
		d = f.takeShare(now, lost, p, req)
	}
	if !d.Allowed && (d.RetryAfter == 0 || d.RetryAfter > share.MaxRetry) { // the holder may be back long before the share has the tokens
		d.RetryAfter = retryAfterLoss(now.Sub(lost))
	}
	return d
}

// retryAfterLoss returns the RetryAfter of a denial that lasts until a holder answers again. The result is the duration of the
// loss so far, clamped to the range from timing.MinLostRetry to share.MaxRetry.
func retryAfterLoss(lasted time.Duration) time.Duration {
	return min(max(lasted, timing.MinLostRetry), share.MaxRetry)
}

// takeShare decides on req by this node's share of its bucket. The argument lost is the Instant since which the holder has not
// answered.
func (f *fallback) takeShare(now, lost bucket.Instant, p ring.Partition, req *bucket.Request) bucket.Decision {
	if f.blocks.Has(now, req.Key) {
		return bucket.Decision{Allowed: req.Cost == 0}
	}
	members := max(f.driver.Counted(), 1)
	if share.IsRate(&req.Limit) {
		return f.shares.Take(now, lost, members, p, req)
	}
	left := int64(0)
	if f.driver.Outage().IsHalved() && !f.shares.KnowsWindow(req.Key) {
		left = f.driver.LastKnownTokens(now, p, req)
	}
	return f.shares.TakeWindow(now, lost, members, left, p, req)
}

// markDegraded marks d as a decision of this node without the holder, and counts it.
func (f *fallback) markDegraded(d *bucket.Decision) {
	f.decided.Add(1)
	d.Degraded, d.Source, d.Node = true, bucket.FromDegraded, string(f.self.name)
	f.outcomes.Add(d.Allowed)
	f.charges.Add(chargeRound{})
}

// chargeOnce waits in the background for the late answer to g, whose requests the OnLost rules have admitted. If the member has
// charged them, the shares do not. Until then the member gets no charges. It recognizes requests with an ID by itself.
func (j *jointCheck) chargeOnce(g *group) {
	var shared []bucket.Request
	for _, k := range g.reqs {
		if r := &j.reqs[k]; r.OnLost == bucket.Share && r.ID == "" && r.Cost > 0 {
			shared = append(shared, bucket.Request{Key: strings.Clone(r.Key), Cost: r.Cost})
		}
	}
	if len(shared) == 0 {
		return
	}
	f, m, a := j.checker.fallback, g.m, g.ask
	m.Abandoned.Add(1)
	f.guard.Go(func() {
		if <-a.Finished(); a.Err == nil && a.Answer.Status == Decided && isAllAllowed(a.Checks) {
			for i := range shared {
				f.shares.Uncharge(shared[i].Key, shared[i].Cost)
			}
		}
		m.Abandoned.Add(-1)
		wait.Signal(f.chargeNow)
	})
}

// isChargeable reports whether this node knows the holder of p, and may send it the charges of shares.
func (f *fallback) isChargeable(p ring.Partition) bool {
	m := f.driver.HolderOf(p)
	return m != nil && !m.IsSilent() && m.Abandoned.Load() == 0
}

// admitLate reports whether the OnLost rules allow all requests that no holder has allowed, and takes their tokens if so. A rule
// applies only once its holder is late, or if this node is cut off from the majority.
func (j *jointCheck) admitLate(isCutOff bool) bool {
	for i := range j.groups {
		if g := &j.groups[i]; g.state == stateAsked && g.isSlow && !g.isSilent {
			j.search.expectUntil(j.firstRound + bucket.Instant(j.checker.asker.slowWait()+g.m.SyncLag()))
		}
	}
	isLate := isCutOff || j.checker.self.now() >= j.search.movingUntil
	var late []int
	j.refusal = bucket.Decision{}
	for i := range j.groups {
		switch g := &j.groups[i]; {
		case g.state == stateTaken:
		case g.isDoubted, g.state == stateUnreplicated, !g.isSilent && !isLate, !isCutOff && j.awaitsReplica(g):
			return false
		default:
			late = append(late, g.reqs...)
		}
	}
	for n, k := range late {
		if j.decisions[k] = j.checker.fallback.applyRule(j.partition(k), &j.reqs[k]); !j.decisions[k].Allowed {
			for _, k := range late[:n] {
				j.checker.fallback.shares.Refund(&j.reqs[k])
			}
			j.refused, j.refusal = k, j.decisions[k]
			return false
		}
	}
	for i := range j.groups {
		if g := &j.groups[i]; g.state == stateAsked {
			g.endTrace(Decided, ErrPeerSilent)
			j.chargeOnce(g)
		}
	}
	for _, k := range late {
		j.checker.fallback.markDegraded(&j.decisions[k])
	}
	return true
}

// awaitsReplica reports whether g keeps waiting for a holder that is alive and may be waiting for its heir. As at that holder, only
// the rule bucket.Allow ends such a wait before the deadline.
func (j *jointCheck) awaitsReplica(g *group) bool {
	return g.state == stateAsked && g.isSlow && !g.isSilent && j.checker.self.now() < j.search.until &&
		slices.ContainsFunc(g.reqs, func(k int) bool { return j.reqs[k].Durability == bucket.Sync && j.reqs[k].OnLost != bucket.Allow })
}

// refuse denies a request for which the check has waited in vain, after all tokens were given back. If this node is cut off from
// the majority, the denial is that of the request's OnLost rule. Otherwise it is undecided.
func (j *jointCheck) refuse(isCutOff bool) {
	i := slices.IndexFunc(j.groups, func(g group) bool { return g.state != stateTaken })
	k, d := j.groups[i].reqs[0], bucket.Decision{Undecided: true, RetryAfter: timing.MinLostRetry}
	if j.refusal.RetryAfter > 0 {
		k = j.refused
	}
	if isCutOff && j.refusal.RetryAfter > 0 {
		d = j.refusal
	}
	j.decisions[k] = d
	j.checker.fallback.markDegraded(&j.decisions[k])
	j.recordRefusal(k)
}
