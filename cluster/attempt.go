package cluster

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/denials"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A jointCheck decides on requests together. It is also the way of a single request whose first ask has brought no decision.
//
// It works in rounds. Each round asks the holders of the requests that are still open. Tokens that were taken in earlier rounds
// stay taken, so a late holder costs the others nothing.
type jointCheck struct {
	checker   *checker
	v         *peers.View
	reqs      []bucket.Request
	decisions bucket.Decisions
	groups    []group
	leased    []leasedRequest // requests that leases allowed; they are in no group
	search    search

	began       bucket.Instant   // when the present attempt began
	firstRound  bucket.Instant   // when the first round began
	retakeUntil bucket.Instant   // when a take with an unknown result forbids further ones; 0 if there was none
	original    []bucket.Request // reqs as the caller passed them; nil before the first round

	refused int             // the request that an OnLost rule has not allowed in the last round
	refusal bucket.Decision // that rule's denial; zero if there was none

	failure replicaFailure // the worst that a holder has reported

	isApart    bool // a member has refused a group, so from then on each partition has a group of its own
	hasRefunds bool // refunds of earlier takes of this check may still be queued
	needsHolds bool // tokens that another member takes may have to be given back
	redirects  int  // since the last pause
	doubts     int  // rounds of this attempt that ended with a ticket
}

// maxDoubts is how often an attempt asks again with a ticket while it keeps other tokens. Then it gives them back, because the
// check for which it waits may be waiting for these.
const maxDoubts = 2

// newJointCheck returns a check of reqs that continues the search s.
func (c *checker) newJointCheck(reqs []bucket.Request, s *search) *jointCheck {
	j, ok := c.joints.Get().(*jointCheck)
	if !ok {
		j = new(jointCheck)
	}
	j.checker, j.reqs, j.search, j.decisions = c, reqs, *s, make(bucket.Decisions, len(reqs))
	j.needsHolds = len(reqs) > 1 || len(reqs) == 1 && needsHold(&reqs[0])
	return j
}

// needsHold reports whether the cost of r has to be given back if its answer or its replica comes too late.
func needsHold(r *bucket.Request) bool {
	return r.Cost > 0 && (r.Reserve > 0 || r.Durability == bucket.Sync)
}

// reset ends an attempt, whose tokens are given back or kept. The decisions stay valid.
func (j *jointCheck) reset() {
	for i := range j.groups {
		j.clearGroup(&j.groups[i])
	}
	j.groups, j.doubts = j.groups[:0], 0
}

// release keeps j's memory for another check.
func (j *jointCheck) release() {
	j.reset()
	c := j.checker
	*j = jointCheck{groups: j.groups}
	c.joints.Put(j)
}

// attempt makes rounds until the check is decided or its search ends. If it returns an error or true, it has given all tokens
// back. The result again is true if another attempt has to follow.
func (j *jointCheck) attempt(ctx context.Context) (again bool, err error) {
	for j.began = j.checker.self.now(); ; {
		if j.mayChargeTwice() && j.hasState(stateOpen) && !j.hasState(stateDenied) {
			j.giveBack(ctx)
			j.refuse(false)
			return false, nil
		}
		err := j.askRound(ctx)
		if err == nil && j.hasState(stateDenied) && j.awaitsOtherDenials(ctx) {
			continue
		}
		if err != nil || j.hasState(stateDenied) {
			j.giveBack(ctx)
			return false, err
		}
		if j.isAllTaken() {
			j.keepLeased()
			return false, nil
		}
		if j.followsRedirect() {
			continue
		}
		isCutOff := j.checker.driver.Outage().IsCertain() && !j.hasDoubt()
		if j.admitLate(isCutOff) {
			j.keepLeased()
			return false, nil
		}
		if j.mustRestart() {
			mayRetry := !isCutOff && j.mayRestart()
			j.giveBack(ctx)
			if mayRetry && j.awaitNextRound(ctx) && j.checker.self.now() < j.search.until && !j.mayChargeTwice() {
				return true, nil
			}
		} else {
			if !isCutOff && j.awaitNextRound(ctx) {
				continue
			}
			j.giveBack(ctx)
		}
		if err := ctx.Err(); err != nil {
			return false, err
		}
		j.refuse(isCutOff)
		return false, nil
	}
}

// askRound asks the holders of all open requests, and waits until each has answered or is late.
func (j *jointCheck) askRound(ctx context.Context) (err error) {
	v := j.checker.peers.View()
	if v == nil {
		return ErrNotReady
	}
	j.v = v
	began := j.checker.self.now()
	j.shortenMaxDelays(began)
	if len(j.groups) == 0 || began < j.search.until {
		j.regroup()
	}
	own := j.sendAsks(ctx, began)
	if own != nil && j.needsReplica(own) { // first, so that replicas travel while the other members decide
		err = j.takeOwn(ctx, own)
		own, began = nil, min(j.checker.self.now(), max(began, j.replicaDeadline(began))) // that wait is no stall
	}
	if e := j.awaitAnswers(ctx); e != nil {
		err = e
	}
	if err == nil && own != nil { // last, when the other answers are known, so that this node rarely has to give tokens back
		err = j.takeOwn(ctx, own)
	}
	j.renewAfterPause(ctx, began)
	return err
}

// shortenMaxDelays subtracts the time since the first round from each MaxDelay. Otherwise a later round could take a turn that
// comes after the caller's deadline.
func (j *jointCheck) shortenMaxDelays(now bucket.Instant) {
	if j.original == nil {
		j.original, j.firstRound = j.reqs, now
		return
	}
	if !slices.ContainsFunc(j.reqs, func(r bucket.Request) bool { return r.HasMaxDelay }) {
		return
	}
	j.reqs = slices.Clone(j.reqs)
	for k := range j.reqs {
		if r := &j.original[k]; r.HasMaxDelay && r.MaxDelay > 0 && !j.isDenied(k) {
			j.reqs[k].CapDelay(r.MaxDelay - now.Sub(j.firstRound))
		}
	}
}

// isDenied reports whether the group of request k is denied, and will not be asked again.
func (j *jointCheck) isDenied(k int) bool {
	return slices.ContainsFunc(j.groups, func(g group) bool { return g.state == stateDenied && slices.Contains(g.reqs, k) })
}

// restoreRetryAfters makes the denials of late turns apply to the MaxDelay that the caller passed.
func (j *jointCheck) restoreRetryAfters() {
	for k := range j.decisions {
		if d := &j.decisions[k]; d.TooLate && d.RetryAfter != bucket.Never {
			d.RetryAfter = max(d.RetryAfter-(denials.LongestDelay(&j.original[k])-denials.LongestDelay(&j.reqs[k])), 1)
		}
	}
}

// renewAfterPause begins the search again if a step that began at the given Instant has taken far longer than it can. Then this
// node has stood still, and no holder is to blame.
func (j *jointCheck) renewAfterPause(ctx context.Context, began bucket.Instant) {
	if now := j.checker.self.now(); now.Sub(began) > 3*j.checker.asker.slowWait() && j.search.isPatient {
		j.search = j.checker.asker.searchAt(ctx, now)
	}
}

// sendAsks asks the members of all new groups. It returns this node's own new group, or nil.
func (j *jointCheck) sendAsks(ctx context.Context, now bucket.Instant) (own *group) {
	for i := range j.groups {
		g := &j.groups[i]
		if g.state != stateNew {
			continue
		}
		g.isAhead = j.hasRefunds && slices.ContainsFunc(g.reqs, func(k int) bool { return j.checker.refunds.IsPending(j.reqs[k].Key, math.MaxUint64) })
		switch {
		case g.m.Conn == nil:
			own = g
			continue
		case j.needsHolds || g.m.IsSilent():
			j.openHold(g)
		}
		a := j.checker.asker.newTake(now, &j.search)
		a.Epoch, a.Hop, a.Hold, a.Ticket = j.v.Table.Epoch(), uint8(j.redirects), g.hold, j.search.tickets[g.m.ID]
		a.Checks = j.appendChecks(a.Checks, g)
		g.ask, g.sent, g.state, g.onEnd = a, now, stateAsked, j.checker.asker.traceAsk(ctx, a, g.m)
		g.m.Conn.Ask(a)
	}
	return own
}

// awaitAnswers waits until each asked member has answered or is late. It returns an error if a request is invalid, or ctx's error.
func (j *jointCheck) awaitAnswers(ctx context.Context) (err error) {
	for i := range j.groups {
		g := &j.groups[i]
		if g.state != stateAsked {
			continue
		}
		if e := j.awaitAnswer(ctx, g); e != nil {
			err = e
		}
	}
	return err
}

// awaitAnswer is awaitAnswers for one group.
func (j *jointCheck) awaitAnswer(ctx context.Context, g *group) error {
	switch {
	case g.isFinished:
	case g.isSilent, g.isSlow:
		g.isFinished, g.isSilent = peers.IsFinished(g.ask), g.isSilent || g.m.IsSilent()
	default:
		var err error
		if g.isFinished, err = awaitAskOrLate(ctx, g.ask); err != nil {
			return err
		}
		g.isSlow = !g.isFinished && j.isSlow(g)
		if g.isSilent = !g.isFinished && !g.isSlow; g.isSilent {
			j.checker.peers.OnError(g.m, ErrPeerSilent)
		}
	}
	if g.isFinished {
		return j.onAnswer(g)
	}
	if slices.ContainsFunc(g.reqs, func(k int) bool { return j.checker.asker.isReplaced(j.partition(k), g.m) }) {
		j.abandon(g)
		g.isSilent, g.isRedirected = false, true
	}
	return nil
}

// isSlow reports whether the member of g, which has not answered in time, may just be waiting for its heir or its disk.
func (j *jointCheck) isSlow(g *group) bool {
	return j.needsReplica(g) && peers.IsSlow(j.checker.self.now().Sub(g.sent), min(j.checker.asker.slowWait(), j.search.until.Sub(g.sent)))
}

// onAnswer records the result of g's ask, which is finished. It returns an error if a request is invalid.
func (j *jointCheck) onAnswer(g *group) error {
	a := g.ask
	g.endTrace(a.Answer.Status, a.Err)
	g.state, g.isSilent = stateOpen, false
	reply := j.checker.peers.Classify(g.m, a)
	if a.Err == nil {
		g.m.OnAnswer()
	}
	switch reply {
	case peers.Malformed:
		j.closeHold(g)
		return a.Err
	case peers.Unanswered, peers.Gone:
		j.onAskError(g, reply)
		return nil
	case peers.NotHolder:
		j.isApart, g.isRedirected = true, j.checker.asker.onNotHolder(g.m.ID, a, g.previous)
	case peers.Rejected:
		g.state = stateDenied
	case peers.Decided:
		for k, i := range g.reqs {
			j.decisions[i] = a.Checks[k].Decision
			j.decisions[i].Node = string(g.m.ID)
		}
		j.onDecisions(g, a.Answer.Ticket)
		return nil
	}
	j.closeHold(g)
	return protocol.AnswerError(a)
}

// onAskError records that g's ask has ended without an answer.
func (j *jointCheck) onAskError(g *group, reply peers.Reply) {
	a := g.ask
	if !a.Unsent { // the member may have taken the tokens
		j.needsHolds = true
		j.refundLater(g)
	}
	j.closeHold(g)
	if isLoaded := errors.Is(a.Err, ErrPeerBusy) && j.needsReplica(g) || errors.Is(a.Err, ErrPeerSilent) && j.isSlow(g); !isLoaded {
		j.checker.peers.OnError(g.m, a.Err)
	}
	if reply == peers.Gone {
		j.checker.asker.onExit(g.m.ID, a)
	}
	g.isRedirected = slices.ContainsFunc(g.reqs, func(k int) bool { return j.checker.asker.isReplaced(j.partition(k), g.m) })
	g.isSilent = !g.isRedirected && !j.checker.asker.hasJustClosed(g.m, a.Err)
}

// onDecisions sets the state of g by the decisions on its requests. The ticket came with them.
func (j *jointCheck) onDecisions(g *group, ticket uint64) {
	g.state = stateTaken
	for _, i := range g.reqs {
		switch failure := failureInDecision(&j.decisions[i]); {
		case j.decisions[i].Allowed:
		case failure != noFailure:
			g.state, j.failure = stateUnreplicated, max(j.failure, failure)
		default:
			g.state = stateDenied
		}
	}
	if g.state != stateDenied {
		return
	}
	j.closeHold(g)
	if g.isAhead {
		g.state, g.isDoubted = stateOpen, true
	} else if ticket != 0 {
		if j.search.tickets == nil {
			j.search.tickets = make(map[ring.Member]uint64)
		}
		g.state, g.isDoubted, j.search.tickets[g.m.ID] = stateOpen, true, ticket
	}
}

func (j *jointCheck) hasState(s groupState) bool {
	return slices.ContainsFunc(j.groups, func(g group) bool { return g.state == s })
}

// isAllTaken reports whether the holders have allowed all groups.
func (j *jointCheck) isAllTaken() bool {
	return !slices.ContainsFunc(j.groups, func(g group) bool { return g.state != stateTaken })
}

// hasDoubt reports whether a denial is not certain.
func (j *jointCheck) hasDoubt() bool {
	return slices.ContainsFunc(j.groups, func(g group) bool { return g.isDoubted })
}

// awaitsOtherDenials pauses, and reports whether a denied check makes another round. It does for a short time if a second limit
// may deny it too, because the caller has to wait for both.
func (j *jointCheck) awaitsOtherDenials(ctx context.Context) bool {
	return j.hasDoubt() && j.checker.self.now() < j.search.movingUntil && j.awaitNextRound(ctx)
}

// followsRedirect reports whether the next round begins at once, because this node has learned of another holder. A check that has
// waited for long follows only one redirect, because then the members probably name each other.
func (j *jointCheck) followsRedirect() bool {
	if j.redirects == maxRedirects || j.redirects > 0 && j.checker.self.now() >= j.search.movingUntil || !slices.ContainsFunc(j.groups, func(g group) bool { return g.isRedirected }) {
		return false
	}
	j.redirects++
	return true
}

// mustRestart reports whether the attempt has to give its tokens back before it waits on.
func (j *jointCheck) mustRestart() bool {
	if j.hasDoubt() {
		j.doubts++
	}
	if j.hasState(stateUnreplicated) {
		return true
	}
	return j.hasState(stateTaken) && (j.doubts > maxDoubts || j.checker.self.now().Sub(j.began) > timing.MaxAttempt)
}

// mayChargeTwice reports whether another take could add to an earlier one that is too old for a refund.
// That needs a pause of this node, or a long Config.HolderWait.
func (j *jointCheck) mayChargeTwice() bool {
	return j.retakeUntil != 0 && j.checker.self.now() >= j.retakeUntil
}

// mayRestart reports whether another attempt may succeed. A holder waits for a replica until shortly before the deadline. If it has
// given up earlier, it has lost the partition, or the deadline is beyond timing.MaxAttempt.
func (j *jointCheck) mayRestart() bool {
	now := j.checker.self.now()
	return j.failure != journalFailed && (!j.hasState(stateUnreplicated) || j.search.until.Sub(now) > now.Sub(j.began)/6)
}

// awaitNextRound pauses, and reports whether there is time for another round. The answer of a late member ends the pause.
func (j *jointCheck) awaitNextRound(ctx context.Context) bool {
	j.redirects = 0
	var late *group
	var finished <-chan struct{}
	if i := slices.IndexFunc(j.groups, func(g group) bool { return g.state == stateAsked }); i >= 0 {
		late, finished = &j.groups[i], j.groups[i].ask.Finished()
	}
	began := j.checker.self.now()
	goesOn, isFinished := j.checker.asker.pause(ctx, &j.search, finished)
	if isFinished {
		late.isFinished = true
	}
	j.renewAfterPause(ctx, began)
	return goesOn
}
