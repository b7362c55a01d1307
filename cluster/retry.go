package cluster

import (
	"context"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
)

// A multiCheck charges several requests atomically. It also decides single ones that are sync,
// reserve tokens, have no healthy holder, or need a retry. It groups the requests by holder. Each
// round forwards the groups without a decision. Earlier charges are kept, so a slow holder does not
// repeat them. A charge that may have to be rolled back carries a hold ID, which the refund refers
// to (see package holds). A denial is uncertain while such refunds may reverse it.
//
// An attempt is a series of rounds, and ends with a commit or a rollback:
//
//	state     condition                                      next
//	forward   all groups allowed                             commit, done
//	          a final denial or an error                     roll back, done
//	          a redirect, or a second denial is pending      forward
//	          a resend is due, but too late for a refund     roll back, reject, done
//	          otherwise                                      fallback
//	fallback  OnLost admits the late requests                commit, done
//	          the charges cannot be kept while waiting       restart
//	          otherwise                                      backoff
//	backoff   there is a quorum and time left                forward
//	          otherwise                                      roll back, reject, done
//	restart   (rolls back first) another attempt can work    forward
//	          otherwise                                      reject, done
//
// A charge whose response is lost is refunded only if it has a hold ID. The first forward of a
// single check that is neither sync nor a reservation has none, unless the holder was already
// unresponsive. It is resent anyway, so without a request ID it can be charged twice: see "Holder
// timeouts" in docs/background/failures.md.
type multiCheck struct {
	checker   *checker
	v         *peers.View
	reqs      []bucket.Request
	decisions bucket.Decisions
	groups    []group
	leased    []leasedRequest // paid from leases; in no group
	budget    retryBudget

	began       bucket.Instant   // start of the current attempt
	firstRound  bucket.Instant   // start of the first round
	retakeUntil bucket.Instant   // resend deadline after a charge with an unknown outcome; 0 if none
	original    []bucket.Request // reqs as the caller passed them; nil before the first round

	rejected  int             // the request that OnLost denied in the last round
	rejection bucket.Decision // that denial; zero if none

	failure protocol.ReplicaFailure // the worst that a holder has reported

	splitsByPartition bool // after a NotHolder response, each partition gets its own group
	hasNoQuorum       bool // as of the last fallback state; false while a denial is uncertain
	hasRefunds        bool // refunds of this check's earlier takes may still be queued
	needsHolds        bool // remote charges may have to be rolled back
	redirects         int  // since the last backoff
	uncertainRounds   int  // rounds of this attempt with an uncertain denial
}

// maxUncertainRounds is how often an attempt retries an uncertain denial while it keeps other
// tokens. It then rolls back, because the check that it waits for may be waiting for those.
const maxUncertainRounds = 2

type retryState uint8

const (
	forwardState retryState = iota
	fallbackState
	backoffState
	restartState
	doneState
)

func (c *checker) newMultiCheck(reqs []bucket.Request, budget *retryBudget) *multiCheck {
	mc, ok := c.multiChecks.Get().(*multiCheck)
	if !ok {
		mc = new(multiCheck)
	}
	mc.checker, mc.reqs, mc.budget, mc.decisions = c, reqs, *budget, make(bucket.Decisions, len(reqs))
	mc.needsHolds = len(reqs) > 1 || len(reqs) == 1 && needsHold(&reqs[0])
	return mc
}

// needsHold reports whether r's cost must be refunded if its response or replica is late.
func needsHold(r *bucket.Request) bool {
	return r.Cost > 0 && (r.Reserve > 0 || r.Durability == bucket.Sync)
}

// reset ends an attempt that was committed or rolled back. The decisions stay valid.
func (mc *multiCheck) reset() {
	for i := range mc.groups {
		mc.clearGroup(&mc.groups[i])
	}
	mc.groups, mc.uncertainRounds = mc.groups[:0], 0
}

func (mc *multiCheck) release() {
	mc.reset()
	c := mc.checker
	*mc = multiCheck{groups: mc.groups}
	c.multiChecks.Put(mc)
}

// run runs the state machine until the check is decided. After an error, nothing stays charged.
func (mc *multiCheck) run(ctx context.Context) (err error) {
	mc.began = mc.checker.self.now()
	for state := forwardState; ; {
		switch state {
		case forwardState:
			state, err = mc.forward(ctx)
		case fallbackState:
			state = mc.fallBack()
		case backoffState:
			state, err = mc.backOff(ctx)
		case restartState:
			state, err = mc.restart(ctx)
		case doneState:
			return err
		}
	}
}

func (mc *multiCheck) forward(ctx context.Context) (retryState, error) {
	if mc.mayChargeTwice() && mc.hasState(stateUndecided) && !mc.hasState(stateDenied) {
		mc.rollBack(ctx)
		mc.reject(false)
		return doneState, nil
	}
	err := mc.forwardRound(ctx)
	switch {
	case err == nil && mc.hasState(stateDenied) && mc.awaitsOtherDenials(ctx):
		return forwardState, nil
	case err != nil || mc.hasState(stateDenied):
		mc.rollBack(ctx)
		return doneState, err
	case mc.isAllTaken():
		mc.commit()
		return doneState, nil
	case mc.followsRedirect():
		return forwardState, nil
	}
	return fallbackState, nil
}

// fallBack applies OnLost to the requests that the last round left undecided.
func (mc *multiCheck) fallBack() retryState {
	mc.hasNoQuorum = mc.checker.driver.Outage().IsCertain() && !mc.hasUncertainDenial()
	switch {
	case mc.admitByFallback(mc.hasNoQuorum):
		mc.commit()
		return doneState
	case mc.mustRestart():
		return restartState
	}
	return backoffState
}

// backOff waits for the next round, and keeps the charges so far.
func (mc *multiCheck) backOff(ctx context.Context) (retryState, error) {
	if !mc.hasNoQuorum && mc.awaitNextRound(ctx) {
		return forwardState, nil
	}
	mc.rollBack(ctx)
	return doneState, mc.giveUp(ctx)
}

// restart rolls the attempt back, and starts another one after a backoff.
func (mc *multiCheck) restart(ctx context.Context) (retryState, error) {
	mayRetry := !mc.hasNoQuorum && mc.mayRestart()
	mc.rollBack(ctx)
	if mayRetry && mc.awaitNextRound(ctx) && mc.checker.self.now() < mc.budget.deadline && !mc.mayChargeTwice() {
		mc.reset()
		mc.began = mc.checker.self.now()
		return forwardState, nil
	}
	return doneState, mc.giveUp(ctx)
}

func (mc *multiCheck) giveUp(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	mc.reject(mc.hasNoQuorum)
	return nil
}

func (mc *multiCheck) hasState(s groupState) bool {
	return slices.ContainsFunc(mc.groups, func(g group) bool { return g.state == s })
}

func (mc *multiCheck) isAllTaken() bool {
	return !slices.ContainsFunc(mc.groups, func(g group) bool { return g.state != stateTaken })
}

func (mc *multiCheck) hasUncertainDenial() bool {
	return slices.ContainsFunc(mc.groups, func(g group) bool { return g.isUncertain })
}

// awaitsOtherDenials backs off, and reports whether a denied check runs another round. It does so
// briefly if a second limit may deny it too, because RetryAfter must cover both.
func (mc *multiCheck) awaitsOtherDenials(ctx context.Context) bool {
	return mc.hasUncertainDenial() && mc.checker.self.now() < mc.budget.softDeadline && mc.awaitNextRound(ctx)
}

// followsRedirect reports whether the next round starts immediately, at a newly learned holder.
// After the soft deadline only one redirect counts, because members probably point at each other.
func (mc *multiCheck) followsRedirect() bool {
	if mc.redirects == maxRedirects || mc.redirects > 0 && mc.checker.self.now() >= mc.budget.softDeadline ||
		!slices.ContainsFunc(mc.groups, func(g group) bool { return g.isRedirected }) {
		return false
	}
	mc.redirects++
	return true
}

// mustRestart reports whether the attempt must roll back before it waits any longer.
func (mc *multiCheck) mustRestart() bool {
	if mc.hasUncertainDenial() {
		mc.uncertainRounds++
	}
	if mc.hasState(stateUnreplicated) {
		return true
	}
	return mc.hasState(stateTaken) && (mc.uncertainRounds > maxUncertainRounds || mc.checker.self.now().Sub(mc.began) > timing.MaxAttempt)
}

// mayChargeTwice reports whether a resend could add to a charge that is too old to refund. That
// requires a stall of this node, or a long Config.HolderWait. It knows only of charges with a hold
// ID.
func (mc *multiCheck) mayChargeTwice() bool {
	return mc.retakeUntil != 0 && mc.checker.self.now() >= mc.retakeUntil
}

// mayRestart reports whether another attempt can succeed. A holder waits for its replica until
// shortly before the deadline. If it gave up earlier, it has lost the partition, or the deadline is
// beyond timing.MaxAttempt.
func (mc *multiCheck) mayRestart() bool {
	now := mc.checker.self.now()
	return mc.failure != protocol.JournalFailed && (!mc.hasState(stateUnreplicated) || mc.budget.deadline.Sub(now) > now.Sub(mc.began)/6)
}

// awaitNextRound backs off, and reports whether there is time for another round. A late response
// ends the backoff.
func (mc *multiCheck) awaitNextRound(ctx context.Context) bool {
	mc.redirects = 0
	var late *group
	var finished <-chan struct{}
	if i := slices.IndexFunc(mc.groups, func(g group) bool { return g.state == stateSent }); i >= 0 {
		late, finished = &mc.groups[i], mc.groups[i].request.Finished()
	}
	began := mc.checker.self.now()
	mayRetry, isFinished := mc.checker.forwarder.backOff(ctx, &mc.budget, finished)
	if isFinished {
		late.isFinished = true
	}
	mc.renewAfterStall(ctx, began)
	return mayRetry
}
