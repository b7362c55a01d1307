package scenario

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/e2e/oracle"
)

// A Rule is a group of guarantees that Check verifies.
type Rule string

// The rules.
const (
	OverAdmission  Rule = "over-admission"
	FalseRejection Rule = "false-rejection"
	ForgottenSpend Rule = "forgotten-spend"
	Convergence    Rule = "convergence"
	TimeBound      Rule = "time-bound"
)

func rules() []Rule {
	return []Rule{OverAdmission, FalseRejection, ForgottenSpend, Convergence, TimeBound}
}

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
	c := checker{model: newModel(h), levels: map[string]*oracle.Levels{}}
	for _, k := range c.splitByKey() {
		c.checkAdmissions(k)
		c.checkSpend(k)
		c.checkDenials(k)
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
	slices.SortStableFunc(c.violations, func(a, b Violation) int { return cmp.Compare(a.At, b.At) })
	return c.violations
}

type checker struct {
	*model
	levels     map[string]*oracle.Levels // of each key's ideal bucket
	violations []Violation
}

func (c *checker) report(r Rule, at time.Duration, format string, args ...any) {
	c.violations = append(c.violations, Violation{r, at, fmt.Sprintf(format, args...)})
}

// checkResponse verifies that a call got a timely decision.
func (c *checker) checkResponse(call *Call) {
	if errors.Is(call.Err, errKilled) {
		return
	}
	if bound := cmp.Or(call.Timeout, holderWait+peerWait+c.transit()); call.to-call.from > bound {
		c.report(TimeBound, call.to, "no response within %v: %v", bound, call)
	}
	if call.Err != nil {
		c.report(FalseRejection, call.to, "%v", call)
	}
	isDegraded := slices.ContainsFunc(call.Decisions, func(d bucket.Decision) bool { return !d.Allowed && d.Degraded })
	if isDegraded && c.fits(call) && !c.mayBeUndecided(call) {
		c.report(FalseRejection, call.to, "rejected without a holder, although a quorum is running: %v", call)
	}
}

// fits reports whether the ideal buckets certainly had the tokens for a call. Otherwise it may be
// rejected, or wait for tokens that another check has set aside.
func (c *checker) fits(call *Call) bool {
	return !slices.ContainsFunc(call.Requests, func(r bucket.Request) bool {
		return c.levels[r.Key].Spare(call.from, call.to) < r.Cost || c.mayBeCold(r, call.span)
	})
}

// checkFailover verifies that no check still waits for a failed node after the bound. The bounds
// apply to a single failure in a stable cluster.
func (c *checker) checkFailover(f *fault) {
	bound, ok := c.failoverBound(f)
	deadline := f.from + bound + c.transit()
	if !ok || c.changesSinceStable(f.from, deadline+peerWait) > 1 {
		return
	}
	for i := range c.Calls {
		call := &c.Calls[i]
		isLate := call.from <= deadline && call.to > deadline+peerWait+c.transit()
		if isLate && call.Node != f.node && c.fits(call) && !c.lacksQuorum(call.Node, call.span) && !c.isSlow(call.span) && !c.awaitsSilentCopy(call) {
			c.report(TimeBound, deadline, "no failover within %v of %s %s: %v", bound, f.verb, f.node, call)
			return
		}
	}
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
		if now := (span{e.At, e.At}); !c.lacksQuorum("", now) && !c.isSlow(now) {
			c.report(Convergence, e.At, "%s", e.Detail)
		}
	case overdue: // without a quorum, "draining nodes cannot hand off either, and exit after --drain-timeout"
		if drain := (span{e.At - embeddedDrainTimeout/2, e.At}); !c.lacksQuorum(e.Node, drain) && !c.isSlow(drain) {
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
	if c.next(at+1, is(agreed)) > deadline && !isChanged && !c.lacksQuorum("", end) && !c.isSlow(end) {
		c.report(TimeBound, deadline, "some keys lack a single holder %v after the partition healed", bound)
	}
}
