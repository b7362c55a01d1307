package scenario

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/chaos/oracle"
)

// checkAdmissions verifies that no window exceeds the limit by more than may have been lost in it.
// Where shares may come on top of the limit, they must still keep it among themselves.
func (c *checker) checkAdmissions(k *keyHistory) {
	if k.Limit.Window == bucket.Concurrency { // see checkSpend
		return
	}
	var counted, extra []oracle.Admission
	var slacks []oracle.Slack
	for _, call := range filter(k.checks, keyCall.isCharged) {
		a := oracle.Admission{Called: call.Began, Returned: call.to, Cost: call.cost}
		if call.decision.Degraded && k.OnLost == bucket.Share && c.mayExceed(call.Call) {
			extra = append(extra, a)
		} else {
			counted = append(counted, a)
		}
		for _, l := range call.losses {
			if k.ColdStart != bucket.Empty || !l.isMarked {
				slacks = append(slacks, oracle.Slack{From: l.missing.from, To: max(l.missing.from, call.to), Tokens: call.cost})
			}
		}
	}
	if w, ok := oracle.WorstOf(k.Limit, counted, slacks, nil); ok && w.Over(k.Limit) > 0 {
		c.reportKey(OverAdmission, k, w.To, "exceeds %v by %d: %v", k.Limit, w.Over(k.Limit), w)
	}
	if w := oracle.Worst(k.Limit, extra); w.Over(k.Limit) > 0 {
		c.reportKey(OverAdmission, k, w.To, "has shares that exceed %v by %d: %v", k.Limit, w.Over(k.Limit), w)
	}
}

// checkSpend verifies that each response for a quota or a slot counts all earlier admissions. A
// retry may get the response to its first attempt.
func (c *checker) checkSpend(k *keyHistory) {
	if k.Limit.Tokens > 0 {
		return
	}
	charged := filter(k.checks, func(call keyCall) bool { return call.isCharged() && call.isDecided() })
	for _, call := range filter(k.checks, func(call keyCall) bool { return call.isDecided() && !call.IsRepeat }) {
		var spent int64
		for _, earlier := range charged {
			if earlier.Call == call.Call || earlier.to < call.Began && !earlier.mayBeMissing(call.attempts()) {
				spent += k.leastCost(earlier, call.to)
			}
		}
		if counted := k.Limit.Burst - call.decision.Remaining; counted < min(spent, k.Limit.Burst) {
			c.reportKey(ForgottenSpend, k, call.to, "has spent %d, but only %d are counted: %v", spent, counted, call.Call)
			return
		}
		if k.Limit.Window == bucket.Concurrency && call.isCharged() && spent > k.Limit.Burst {
			c.reportKey(OverAdmission, k, call.to, "has %d slots in use: %v", spent, call.Call)
			return
		}
	}
}

// checkBans verifies that a key is not admitted after a holder has reported its ban. Only the denial
// that begins a ban waits for the replica, so one during a fault confirms nothing.
func (c *checker) checkBans(k *keyHistory) {
	if !k.Limit.HasBan() {
		return
	}
	losses := c.totalLosses(k)
	bans := filter(k.checks, func(call keyCall) bool { return call.decision.Banned && !c.mayAwaitRefund(k, call.Call) })
	for _, call := range filter(k.checks, func(call keyCall) bool { return call.isCharged() && call.cost > 0 }) {
		for _, ban := range bans {
			isLost := func(l loss) bool { return l.missing.overlaps(span{ban.to, call.to}) }
			if ban.to < call.Began && !slices.ContainsFunc(losses, isLost) {
				c.reportKey(OverAdmission, k, call.to, "is banned since %v: %v", ban.to, call.Call)
				return
			}
		}
	}
}

// mayBeBanned reports whether a check may have exceeded k's limit by the end of c.
func (k *keyHistory) mayBeBanned(c keyCall) bool {
	return c.decision.Banned && slices.ContainsFunc(k.checks, func(o keyCall) bool {
		return !o.isAdmitted() && o.from <= c.to && k.levels.Spare(o.from, o.to) < o.cost
	})
}

// checkIDs verifies that a repeated check is admitted again, and that a settlement finds its reservation.
func (c *checker) checkIDs(k *keyHistory) {
	for _, call := range k.checks {
		if call.IsRepeat && call.isDecided() && !call.decision.Allowed && !c.mayForgetID(k, call.Call) && !c.awaitsSharedID(k, call) {
			c.reportKey(FalseRejection, k, call.to, "has admitted this ID before: %v", call.Call)
		}
	}
	for _, all := range k.settlements {
		for _, call := range all {
			if call.Err == nil && !call.IsKnown && !k.isLateRetry(call) && !c.mayForgetID(k, call) {
				c.reportKey(ForgottenSpend, k, call.to, "has lost a reservation: %v", call)
			}
		}
	}
}

// checkDenials verifies that an ideal bucket could have made each denial. In the final read, when
// all refunds must have arrived, it must not have more tokens than the real one.
func (c *checker) checkDenials(k *keyHistory) {
	k.levels = c.lowestLevels(k, c.mayAwaitRefund)
	for _, call := range filter(k.checks, func(call keyCall) bool { return call.isDecided() && !k.mayBeBanned(call) }) {
		spare := k.levels.Spare(call.from, call.to)
		if call.cost == 0 {
			if spare = c.lowestLevels(k, c.mayStayCharged).Spare(call.from, call.to); spare > call.decision.Remaining {
				c.reportKey(Overcharge, k, call.to, "must have %d tokens left: %v", spare, call.Call)
			}
		} else if !call.decision.Allowed && spare >= call.cost && !c.maySkipWait(k, call) {
			c.reportKey(FalseRejection, k, call.to, "must have %d tokens left: %v", spare, call.Call)
			return
		}
	}
}

// lowestLevels returns the levels of an ideal bucket after everything that may have taken its
// tokens. mayCost reports whether a check that was not admitted is among that.
func (c *checker) lowestLevels(k *keyHistory, mayCost func(*keyHistory, *Call) bool) *oracle.Levels {
	var all []oracle.Charge
	charge := func(from, to time.Duration, cost int64) {
		if k.Limit.Window == bucket.Concurrency {
			to = oracle.Forever
		}
		all = append(all, oracle.Charge{From: from, To: to, Cost: cost})
	}
	for _, call := range k.checks {
		if released := c.releasedAt(k, call); released < forever && k.Limit.Window == bucket.Concurrency {
			all = append(all, oracle.Charge{From: call.Began, To: released, Cost: call.cost})
		} else if released < forever {
			charge(call.Began, call.to, settledCost) // the key is never exhausted, so the refund's time is irrelevant
		} else if call.isCharged() {
			charge(call.Began, call.to, call.cost)
		}
		if c.mayCostExtra(k, call, mayCost) {
			charge(call.from, c.recovered(call.to+journalLag+c.transit()), call.cost*c.extraCharges(call))
		}
	}
	for _, mark := range k.marks {
		if k.ColdStart == bucket.Empty {
			charge(mark.from, c.recovered(mark.seenAt), k.Limit.Burst)
		}
	}
	// "A bucket does not refill while a message carries it to another node."
	for i, p := range k.placements {
		if last := k.placements[max(i-1, 0)]; p.Holders&^last.Holders != 0 {
			all = append(all, oracle.Charge{From: k.lastHeld(i).At, To: p.At, Refill: c.transitBetween(k.lastHeld(i), p)})
		}
	}
	levels, err := oracle.NewLevels(k.Limit, all, 0, 0)
	if err != nil {
		panic(err) // the load's limits are valid
	}
	return levels
}

// releasedAt returns when the reservation that call made was certainly settled, or forever. If a late
// retry does not find it, an earlier attempt must have settled it.
func (c *checker) releasedAt(k *keyHistory, call keyCall) time.Duration {
	all := k.settlements[call.id()]
	i := slices.IndexFunc(all, func(s *Call) bool { return s.IsKnown || k.isLateRetry(s) && !c.mayForgetID(k, s) })
	if i < 0 || !call.isCharged() || mayUndoSettlement(call, all[i]) {
		return forever
	}
	return all[i].to
}
