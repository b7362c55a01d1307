package scenario

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/e2e/oracle"
)

// A keyHistory is the part of a history that concerns one key.
type keyHistory struct {
	bucket.Request // the key and its settings
	calls          []keyCall
	losses         []loss
}

// A keyCall is a call, with its cost and decision for one key.
type keyCall struct {
	*Call
	cost     int64
	decision bucket.Decision
}

// isDecided reports whether the decision describes the key's bucket.
func (c keyCall) isDecided() bool { return c.Err == nil && !c.decision.Degraded }

func (c *checker) splitByKey() (all []*keyHistory) {
	byKey := map[string]*keyHistory{}
	for i := range c.Calls {
		call := &c.Calls[i]
		for j, r := range call.Requests {
			k := byKey[r.Key]
			if k == nil {
				k = &keyHistory{Request: r, losses: c.losses(&r)}
				byKey[r.Key], all = k, append(all, k)
			}
			part := keyCall{Call: call, cost: r.Cost}
			if call.Err == nil {
				part.decision = call.Decisions[j]
			}
			k.calls = append(k.calls, part)
		}
	}
	return all
}

// spend returns the cost of the admitted calls that match.
func (k *keyHistory) spend(matches func(keyCall) bool) (sum int64) {
	for _, call := range k.calls {
		if call.isAdmitted() && matches(call) {
			sum += call.cost
		}
	}
	return sum
}

// checkAdmissions verifies that no window exceeds the limit by more than may have been lost in it.
// Where shares may come on top of the limit, they must still keep it among themselves.
func (c *checker) checkAdmissions(k *keyHistory) {
	var counted, extra []oracle.Admission
	for _, call := range filter(k.calls, keyCall.isAdmitted) {
		a := oracle.Admission{Called: call.from, Returned: call.to, Cost: call.cost}
		if call.decision.Degraded && k.OnLost == bucket.Share && c.mayExceed(call.Call) {
			extra = append(extra, a)
		} else {
			counted = append(counted, a)
		}
	}
	var slacks []oracle.Slack
	for _, l := range k.losses {
		if k.ColdStart == bucket.Full || len(c.splitBrains) > 0 || c.hasReset() {
			lost := k.spend(func(call keyCall) bool { return call.overlaps(l.spent) })
			slacks = append(slacks, oracle.Slack{From: l.missing.from, To: min(l.spent.to, c.Calls[len(c.Calls)-1].to), Tokens: lost})
		}
	}
	if w, ok := oracle.WorstOf(k.Limit, counted, slacks, nil); ok && w.Over(k.Limit) > 0 {
		c.report(OverAdmission, w.To, "%s exceeds %v by %d: %v", k.Key, k.Limit, w.Over(k.Limit), w)
	}
	if w := oracle.Worst(k.Limit, extra); w.Over(k.Limit) > 0 {
		c.report(OverAdmission, w.To, "the shares of %s exceed %v by %d: %v", k.Key, k.Limit, w.Over(k.Limit), w)
	}
}

// checkSpend verifies that each response for a quota counts all earlier admissions.
func (c *checker) checkSpend(k *keyHistory) {
	if k.Limit.Tokens > 0 {
		return
	}
	for _, call := range filter(k.calls, keyCall.isDecided) {
		spent := k.spend(func(earlier keyCall) bool {
			mayBeLost := func(l loss) bool { return l.spent.overlaps(earlier.span) && l.missing.overlaps(call.span) }
			return earlier.Call == call.Call || earlier.to < call.from && earlier.isDecided() && !slices.ContainsFunc(k.losses, mayBeLost)
		})
		if counted := k.Limit.Burst - call.decision.Remaining; counted < min(spent, k.Limit.Burst) {
			c.report(ForgottenSpend, call.to, "%s has spent %d, but only %d are counted: %v", k.Key, spent, counted, call.Call)
			return
		}
	}
}

// checkDenials verifies that an ideal bucket could have made each denial. In the final reads, which
// cost nothing, it must not have more tokens than the real one.
func (c *checker) checkDenials(k *keyHistory) {
	levels, err := oracle.NewLevels(k.Limit, c.possibleCharges(k), 0, 0)
	if err != nil {
		panic(err) // the load's limits are valid
	}
	c.levels[k.Key] = levels
	for _, call := range filter(k.calls, keyCall.isDecided) {
		spare := levels.Spare(call.from, call.to)
		if call.cost == 0 && spare > call.decision.Remaining || !call.decision.Allowed && spare >= call.cost {
			c.report(FalseRejection, call.to, "%s must have %d tokens left: %v", k.Key, spare, call.Call)
			return
		}
	}
}

// possibleCharges returns everything that may have taken tokens from a key.
func (c *checker) possibleCharges(k *keyHistory) (all []oracle.Charge) {
	charge := func(from, to time.Duration, cost int64) {
		all = append(all, oracle.Charge{From: from, To: to, Cost: cost})
	}
	for _, call := range k.calls {
		if call.isAdmitted() {
			charge(call.from, call.to, call.cost)
		}
		// After a failure, a request "can be charged twice", a denied check "may stay charged", and so
		// may an undecided one. Shares are charged when a holder collects them.
		if s := call.extended(journalLag + c.transit()); !call.isDecided() || c.isDisturbed(s) {
			charge(call.from, c.recovered(s.to), call.cost)
		}
	}
	for _, l := range k.losses {
		if l.isTotal && k.ColdStart == bucket.Empty {
			charge(l.missing.from, c.recovered(l.missing.from), k.Limit.Burst)
		}
	}
	// "Its buckets do not refill in transit."
	for _, e := range filter(c.Events, is(admitted, Stop, Kill, Pause, Partition, Heal, Resume)) {
		all = append(all, oracle.Charge{From: e.At - tick, To: c.recovered(e.At), Refill: c.transit()})
	}
	return all
}
