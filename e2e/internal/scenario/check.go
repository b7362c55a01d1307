package scenario

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
)

// A Rule is a group of guarantees that Check verifies.
type Rule string

// The rules.
const (
	OverAdmission   Rule = "over-admission"
	FalseRejection  Rule = "false-rejection"
	ForgottenSpend  Rule = "forgotten-spend"
	Overcharge      Rule = "overcharge"
	UnjustifiedMark Rule = "unjustified-mark"
	Convergence     Rule = "convergence"
	TimeBound       Rule = "time-bound"
)

// A Violation is a breach of a Rule that the manual does not excuse.
type Violation struct {
	Rule   Rule
	At     time.Duration
	Detail string
}

// String describes the violation.
func (v Violation) String() string { return fmt.Sprintf("%v %s: %s", v.At, v.Rule, v.Detail) }

// Check returns the violations in a history, earliest first.
func Check(h *History) []Violation {
	c := checker{model: newModel(h)}
	for _, key := range slices.Sorted(maps.Keys(c.keys)) {
		k := c.keys[key]
		for i, call := range k.checks {
			if call.isCharged() {
				k.checks[i].losses = c.lossesOf(k, call)
			}
		}
		c.checkMarks(k)
		c.checkFailedReleases(k)
		c.checkAdmissions(k)
		c.checkSpend(k)
		c.checkBans(k)
		c.checkIDs(k)
		c.checkDenials(k)
		last := k.checks[len(k.checks)-1]
		isUnknown := last.decision.Undecided && c.awaitsUnknownSpend(last.Call)
		if c.next(0, is(restored)) < forever && (last.cost > 0 || !last.isDecided() && !isUnknown) {
			c.reportKey(Convergence, k, last.to, "was not read at the end: %v", last.Call)
		}
	}
	for i := range h.Calls {
		c.checkResponse(&h.Calls[i])
	}
	for _, f := range c.faults {
		c.checkFailover(f)
	}
	for _, e := range h.Events {
		c.checkEvent(e)
	}
	for _, r := range h.Races {
		c.checkRace(r)
	}
	for _, v := range h.Verdicts {
		c.checkReadiness(v)
	}
	for _, f := range h.Footprints {
		c.checkFootprint(f)
	}
	slices.SortStableFunc(c.violations, func(a, b Violation) int { return cmp.Compare(a.At, b.At) })
	return c.violations
}

type checker struct {
	*model
	violations []Violation
}

func (c *checker) report(r Rule, at time.Duration, format string, args ...any) {
	c.violations = append(c.violations, Violation{Rule: r, At: at, Detail: fmt.Sprintf(format, args...)})
}

func (c *checker) reportKey(r Rule, k *keyHistory, at time.Duration, format string, args ...any) {
	c.report(r, at, "%s %s", k.Key, fmt.Sprintf(format, args...))
}

// checkMarks verifies that a partition counts as lost only if every node that had a copy has failed.
// In a stable cluster, that takes two failures.
func (c *checker) checkMarks(k *keyHistory) {
	for _, mark := range k.marks {
		isSingle := c.changesSinceStable(mark.before.At-fenceTime, mark.seenAt) <= 1 &&
			!slices.ContainsFunc(c.faults, func(f *fault) bool { return f.isLast })
		switch survivor := c.explain(mark).survivor; {
		case slices.ContainsFunc(c.splitBrains, mark.overlaps):
		case survivor != "":
			c.reportKey(UnjustifiedMark, k, mark.seenAt, "started cold, although %s had a copy at %v", survivor, mark.before.At)
		case isSingle:
			c.reportKey(UnjustifiedMark, k, mark.seenAt, "started cold after a single failure")
		}
	}
}

// checkResponse verifies that a call got a timely response from its holders.
func (c *checker) checkResponse(call *Call) {
	if errors.Is(call.Err, errKilled) {
		return
	}
	if bound := cmp.Or(call.Timeout, holderWait+peerWait+c.transit()); call.to-call.from > bound {
		c.report(TimeBound, call.to, "no response within %v: %v", bound, call)
	}
	isUnsettled := call.IsSettlement && errors.Is(call.Err, protocol.ErrPeerLost)
	switch {
	case call.Err != nil && !isUnsettled:
		c.report(FalseRejection, call.to, "%v", call)
	case (isUnsettled || call.isRejectedDegraded() && c.fits(call)) && !c.mayBeRejected(call):
		c.report(FalseRejection, call.to, "rejected without a holder, although a quorum is running: %v", call)
	case call.isDegraded() && !c.mayAwaitRefund(nil, call) && c.fits(call):
		c.report(FalseRejection, call.to, "degraded, although no fault touched its nodes: %v", call)
	}
}

// fits reports whether the ideal buckets certainly had the tokens for a call. Otherwise it may be
// rejected: a request that lacks only tokens that another check has set aside "waits for the outcome".
func (c *checker) fits(call *Call) bool {
	return call.IsSettlement || !slices.ContainsFunc(call.Requests, func(r bucket.Request) bool {
		k, needed := c.keys[r.Key], r.Cost
		for _, other := range k.checks {
			if other.Call != call && len(other.Requests) > 1 && !other.isAdmitted() && other.overlaps(call.span) {
				needed += other.cost
			}
		}
		return k.levels.Spare(call.from, call.to) < needed
	})
}

// failoverBound returns the manual's bound for a single failure.
func (m *model) failoverBound(f *fault) (bound time.Duration, ok bool) {
	switch {
	case f.verb == Slow || f.verb == Stop || f.isLast || m.isExtendedBySlowNode(f):
		return 0, false
	case m.isExtendedByWave(f): // "adds up to 10 s to these bounds"
		return hostFailover + maxFenceTime, true
	case f.verb != Kill:
		return hostFailover, true
	case m.State:
		return stateCrashFailover, true
	}
	return crashFailover, true
}

// checkFailover verifies that no check still waits for a failed node after the bound. The bounds
// apply to a single failure in a stable cluster, or in a rollout that has extended the fence.
func (c *checker) checkFailover(f *fault) {
	bound, ok := c.failoverBound(f)
	deadline := f.from + bound + c.transit()
	isStable := c.changesSinceStable(f.from, deadline+peerWait) <= 1
	if !ok || !isStable && !c.isOnlyFaultOfWave(f, deadline) {
		return
	}
	for i := range c.Calls {
		call := &c.Calls[i]
		isLate := !call.IsSettlement && call.from <= deadline && call.to > deadline+peerWait+c.transit()
		if isLate && call.Node != f.node && c.fits(call) && (isStable || c.lacksNextHolder(call, f, deadline)) &&
			!c.lacksQuorum(call.span, only(call.Node)) && !c.isSlow(call.span) && !c.awaitsUnknownSpend(call) {
			c.report(TimeBound, deadline, "no failover within %v of %s %s: %v", bound, f.verb, f.node, call)
			return
		}
	}
}

// isOnlyFaultOfWave reports whether f hit a wave of a rollout, and no other fault was in effect
// before the deadline.
func (c *checker) isOnlyFaultOfWave(f *fault, deadline time.Duration) bool {
	return c.isExtendedByWave(f) && !slices.ContainsFunc(c.faults, func(o *fault) bool {
		return o != f && span{o.from, c.recovered(o.from)}.overlaps(span{f.from, deadline})
	})
}

// lacksNextHolder reports whether only the failed node has held a key of the call between f and the
// deadline. Other keys may wait for the handoffs of a rollout.
func (c *checker) lacksNextHolder(call *Call, f *fault, deadline time.Duration) bool {
	hasOtherHolder := func(p Placement) bool { return p.At > f.from && p.Holders&^c.setOf(f.node) != 0 }
	return slices.ContainsFunc(call.Requests, func(r bucket.Request) bool {
		return !slices.ContainsFunc(c.keys[r.Key].during(span{f.from, deadline}), hasOtherHolder)
	})
}

// quietTime is how long a change stays in progress after the cluster has converged. Until heartbeats
// show that a holder knew no other members, its failover waits for the fence.
const quietTime = 250 * time.Millisecond

// changesSinceStable counts the changes until end, since the cluster was last stable before at.
func (c *checker) changesSinceStable(at, end time.Duration) (count int) {
	for _, e := range c.Events {
		if e.Verb == replicated && e.At <= at-quietTime {
			count = 0
		} else if e.At <= end && is(Start, Stop, Kill, Pause, Slow, Resume, Partition, Heal)(e) {
			count++
		}
	}
	return count
}

func (c *checker) checkEvent(e Event) {
	switch e.Verb {
	case failed:
		c.report(Convergence, e.At, "%s failed: %s", e.Node, e.Detail)
	case stuck:
		if now := (span{e.At, e.At}); c.next(0, is(restored)) < e.At || !c.lacksQuorum(now, anyNode) && !c.isSlow(now) {
			c.report(Convergence, e.At, "%s", e.Detail)
		}
	case overdue: // without a quorum, "draining nodes cannot hand off either, and exit after --drain-timeout"
		if drain := (span{e.At - embeddedDrainTimeout/2, e.At}); !c.lacksQuorum(drain, only(e.Node)) && !c.isSlow(drain) {
			c.report(TimeBound, e.At, "%s did not finish draining by its deadline", e.Node)
		}
	case Heal:
		c.checkHeal(e.At)
	default:
	}
}

// checkHeal verifies that each key soon has one holder, unless another change intervenes.
func (c *checker) checkHeal(at time.Duration) {
	bound := healTime
	if len(c.splitBrains) > 0 {
		bound = mergeTime
	}
	deadline := at + bound + tick + c.transit()
	end := span{deadline, deadline}
	isChanged := c.next(at, is(Start, Stop, Kill, Pause, Partition)) <= deadline
	if c.next(at+1, is(agreed)) > deadline && !isChanged && !c.lacksQuorum(end, anyNode) && !c.isSlow(end) {
		c.report(TimeBound, deadline, "some keys lack a single holder %v after the partition healed", bound)
	}
}
