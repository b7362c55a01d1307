package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// CheckAll decides on reqs together: it takes all their costs or none. It asks all holders at once. If one denies, the others
// give back the tokens that they took, before CheckAll returns or as soon as they can be reached. If a holder does not answer and
// all others allow, the OnLost rules of its requests decide. Leases and cached denials answer as in Check.
//
// If a request is denied, nothing is taken. The Decisions on the other requests are then Allowed and show the levels of their
// buckets. If a cached denial decides, no holder is asked, and these Decisions are only marked as Allowed, without levels.
//
// If ctx ends first, CheckAll returns its error at once, and nothing stays charged for it. A caller that sends the requests again
// with the same IDs, to any node, is charged once, even if the two calls overlap. CheckAll takes at most MaxChecks requests.
// Other errors are those of Check, and bucket.ErrConflict.
func (n *Node) CheckAll(ctx context.Context, reqs []bucket.Request) (_ bucket.Decisions, err error) {
	defer n.catch(&err)
	if len(reqs) > MaxChecks {
		return nil, fmt.Errorf("%w: %d requests in one check, want at most %d", bucket.ErrConflict, len(reqs), MaxChecks)
	}
	ds, err := n.holder.takeAllHere(reqs)
	if ds == nil && err == nil {
		for i := range reqs {
			if err := n.store.Check(&reqs[i]); err != nil {
				return nil, err
			}
		}
		if ds := bucket.Denial(reqs); ds != nil {
			return ds, nil
		}
		ds, err = n.checkAllRemote(ctx, reqs)
	}
	n.countAll(reqs, ds)
	return ds, err
}

// checkAllRemote is CheckAll for keys that other nodes hold.
func (c *checker) checkAllRemote(ctx context.Context, reqs []bucket.Request) (bucket.Decisions, error) {
	s := c.newSearch(ctx)
	ds, turn := c.denials.repeatAny(ctx, reqs, s.silentUntil)
	if ds != nil {
		return ds, nil
	}
	for try := 0; ; try++ {
		v := c.view.Load()
		if v == nil {
			c.denials.passTurn(turn)
			return nil, ErrNotReady
		}
		isLast := try >= maxRedirects && !c.pauseBriefly(ctx, s.silentUntil)
		if ctx.Err() != nil {
			c.denials.passTurn(turn)
			return nil, ctx.Err()
		}
		j, sent := newJointCheck(c, v, reqs, isLast), c.now()
		again, err := j.decideTogether(ctx, s.movingUntil)
		if err != nil {
			c.denials.passTurn(turn)
			return nil, err
		}
		if !again && j.hasEarlyDenial() {
			c.denials.passTurn(turn)
			return nil, ErrNotReady
		}
		if !again {
			j.cacheDenials(sent, turn)
			j.recordDemands()
			ds := j.decisions
			j.release()
			return ds, nil
		}
		if j.isMoving {
			s.silentUntil = s.movingUntil
		}
		if j.hasExit {
			c.awaitHeir(&s)
		}
		j.release()
	}
}

// countAll counts the decisions on reqs, an all-or-nothing check.
func (c *checker) countAll(reqs []bucket.Request, ds bucket.Decisions) {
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
			continue // the request took nothing, or a lease, cached denial or fallback has counted it
		}
		if d.Node == string(c.name) {
			c.counts.here.Add(d.Allowed)
		} else {
			c.counts.asked.Add(d.Allowed)
		}
	}
}

// A jointCheck is one attempt at an all-or-nothing check.
type jointCheck struct {
	*checker
	v         *view
	reqs      []bucket.Request
	decisions bucket.Decisions
	groups    []group
	leased    []leasedRequest // requests that leases allowed; they are in no group
	search    search
	isLast    bool // no attempt follows, so OnLost decides on requests without a holder
	isMoving  bool // a member that was asked does not hold one of the partitions any more
	hasExit   bool // the process of a member that was asked has exited
}

// decideTogether asks all members. If one denies, it gives back the tokens that the others took. The result again is true if a
// member is not the holder any more: all tokens were given back, and another attempt with a newer view may succeed. The last
// attempt treats such a holder as lost. The argument movingUntil is the deadline for a slow holder.
func (j *jointCheck) decideTogether(ctx context.Context, movingUntil bucket.Instant) (again bool, err error) {
	silentUntil := j.newSearch(ctx).silentUntil
	j.search = search{silentUntil: silentUntil, movingUntil: max(movingUntil, silentUntil)}
	j.sendAsks(ctx)
	own := j.ownGroup()
	if own != nil && j.needsReplica(own) { // first, so that replicas travel while the other members decide
		err = j.takeOwn(own, own.hold) //nolint:contextcheck // replicas are sent even if the caller has gone
		own = nil
	}
	if e := j.awaitAnswers(ctx); e != nil {
		err = e
	}
	if err == nil && own != nil { // last, when the other answers are known, so that this node rarely has to give tokens back
		hold := own.hold
		if !j.hasRefusal(own) {
			hold = 0
		}
		err = j.takeOwn(own, hold) //nolint:contextcheck // as above
	}
	if err != nil {
		j.giveBack(ctx)
		return false, err
	}
	isAllowed := !j.hasState(stateDenied)
	if j.hasSuccessor() {
		again, j.isMoving = true, true
	}
	again = isAllowed && !j.isLast && (again || j.hasState(stateMoved))
	if isAllowed && !again && j.decideLost() {
		j.keepLeased()
		return false, nil
	}
	j.giveBack(ctx)
	return again, nil
}

func (j *jointCheck) hasState(s groupState) bool {
	return slices.ContainsFunc(j.groups, func(g group) bool { return g.state == s })
}

// hasRefusal reports whether a group other than own was denied, or has no decision.
func (j *jointCheck) hasRefusal(own *group) bool {
	for i := range j.groups {
		if g := &j.groups[i]; g != own && g.state != stateTaken {
			return true
		}
	}
	return false
}

// hasSuccessor reports whether a member that did not answer has been replaced as the holder of one of its requests. All asks must
// be done. The old holder will still be asked to give the tokens back.
func (j *jointCheck) hasSuccessor() bool {
	for i := range j.groups {
		g := &j.groups[i]
		if g.ask == nil || g.state != stateUnknown {
			continue
		}
		silent := j.v.members[g.to].ID
		if slices.ContainsFunc(g.reqs, func(k int) bool { return j.isReplaced(j.partition(k), silent, g.ask, g.ask.Err) }) {
			return true
		}
	}
	return false
}

// sendAsks asks the members of all groups except this node's own.
func (j *jointCheck) sendAsks(ctx context.Context) {
	for i := range j.groups {
		g := &j.groups[i]
		m := j.v.members[g.to]
		if m.peer == nil {
			continue
		}
		g.ask = j.newAsk(OpTake)
		g.ask.Epoch = j.v.table.Epoch()
		now := j.now()
		g.ask.Wait, g.ask.Most = max(j.search.silentUntil.Sub(now), 1), j.search.movingUntil.Sub(now)
		g.ask.Hold = g.hold
		g.ask.Checks = j.appendChecks(g.ask.Checks, g)
		g.onEnd = j.traceAsk(ctx, g.ask, m)
		m.peer.Ask(g.ask)
	}
}

// appendChecks appends the checks of g to the given slice.
func (j *jointCheck) appendChecks(to []Check, g *group) []Check {
	for _, i := range g.reqs {
		to = append(to, Check{Partition: j.partition(i), Request: j.reqs[i]})
	}
	return to
}

// partition returns the partition of request i.
func (j *jointCheck) partition(i int) ring.Partition {
	return j.v.table.Partition(ring.Hash(j.reqs[i].Key))
}

// awaitAnswers waits for the other members, and for the replicas of this node's own group. It returns an error if a request is
// invalid, or ctx's error. If it returns ctx's error, the state of groups without an answer is unknown, and the transport still
// uses their asks.
func (j *jointCheck) awaitAnswers(ctx context.Context) (err error) {
	for i := range j.groups {
		g := &j.groups[i]
		var done <-chan struct{} = g.replicated
		if g.ask != nil {
			done = g.ask.Finished()
		}
		if done == nil {
			continue
		}
		select {
		case <-done:
			if g.ask == nil {
				j.onOwnDecision(g)
			} else if e := j.onAnswer(ctx, g); e != nil {
				err = e
			}
		case <-ctx.Done():
			if g.onEnd != nil {
				g.onEnd(Decided, ctx.Err())
			}
			err = ctx.Err()
		}
	}
	return err
}

// onAnswer records the answer to g's ask. If the member has closed its connection, onAnswer waits until this node knows whether
// the member's process has exited. It returns an error if a request is invalid.
func (j *jointCheck) onAnswer(ctx context.Context, g *group) error {
	if g.onEnd != nil {
		g.onEnd(g.ask.Answer.Status, g.ask.Err)
	}
	m := j.v.members[g.to]
	if err := g.ask.Err; err != nil {
		j.onPeerError(m, err)
		if j.isGone(m, err) || errors.Is(err, ErrPeerLost) && j.awaitExit(ctx, m, &j.search) {
			g.state, g.isOld, j.hasExit = stateMoved, true, true
			j.onExit(m.ID, g.ask)
		}
		return nil // a lost peer is no error here: the state of g stays unknown
	}
	m.onAnswer()
	switch g.ask.Answer.Status {
	case NotHolder:
		j.onNotHolder(m.ID, g.ask)
		g.state, j.isMoving = stateMoved, true
	case Invalid:
		g.state = stateDenied
		return protocol.AnswerError(g.ask)
	case Decided:
		for k, i := range g.reqs {
			j.decisions[i] = g.ask.Checks[k].Decision
			j.decisions[i].Node = string(m.ID)
		}
		g.state = j.decidedState(g)
	}
	return nil
}

// decidedState returns the state of g by the decisions on its requests.
func (j *jointCheck) decidedState(g *group) groupState {
	for _, i := range g.reqs {
		if !j.decisions[i].Allowed {
			return stateDenied
		}
	}
	return stateTaken
}

// decideLost decides on the requests whose holders did not answer, by their OnLost rules. It reports whether all are allowed.
func (j *jointCheck) decideLost() bool {
	all, allowed := true, []int(nil)
	for i := range j.groups {
		g := &j.groups[i]
		if g.state != stateUnknown && g.state != stateMoved {
			continue
		}
		for _, k := range g.reqs {
			if all {
				j.decisions[k] = j.fallback.decideNow(j.partition(k), &j.reqs[k])
				if all = j.decisions[k].Allowed; all {
					allowed = append(allowed, k)
				}
			}
		}
	}
	if !all {
		for _, k := range allowed {
			j.fallback.shares.Refund(&j.reqs[k])
		}
	}
	return all
}

// hasEarlyDenial reports whether this node denied one of the requests only because it is still starting: see isTooEarly.
func (j *jointCheck) hasEarlyDenial() bool {
	for k := range j.decisions {
		if d := &j.decisions[k]; d.Degraded && j.isTooEarly(j.partition(k), d) {
			return true
		}
	}
	return false
}

// hasKeyTwice reports whether more than one request is for key. A request may then be denied only because of the other one, so
// its denial must not be cached.
func (j *jointCheck) hasKeyTwice(key string) bool {
	count := 0
	for i := range j.reqs {
		if j.reqs[i].Key == key {
			count++
		}
	}
	return count > 1
}

// recordDemands records the requests that other nodes have allowed, so that hot keys get leases.
func (j *jointCheck) recordDemands() {
	now := j.now()
	for i := range j.groups {
		g := &j.groups[i]
		if g.ask == nil || g.state != stateTaken {
			continue
		}
		for _, k := range g.reqs {
			j.checker.recordDemand(now, ring.Hash(j.reqs[k].Key), j.partition(k), &j.reqs[k], &j.decisions[k])
		}
	}
}

// cacheDenials caches the denials from other members. The argument sent is when they were asked, and turn is the denial that
// repeatAny returned.
func (j *jointCheck) cacheDenials(sent bucket.Instant, turn *denial) {
	denials := &j.denials
	for i := range j.groups {
		g := &j.groups[i]
		if g.ask == nil || g.state != stateDenied && g.state != stateTaken {
			continue
		}
		for _, k := range g.reqs {
			r, d := &j.reqs[k], &j.decisions[k]
			isTurn := turn != nil && turn.key == r.Key
			if !isTurn && d.Allowed || j.hasKeyTwice(r.Key) {
				continue
			}
			h := ring.Hash(r.Key)
			if d.Allowed {
				denials.onAnswer(h, r.Key, sent, turn, nil, d.Remaining)
				turn = nil
				continue
			}
			next := denials.newDenial(sent, j.v.table.Partition(h), r, d, &g.ask.Answer)
			if isTurn {
				denials.onAnswer(h, r.Key, sent, turn, next, d.Remaining)
				turn = nil
				continue
			}
			denials.onAnswer(h, r.Key, sent, nil, next, 0)
		}
	}
	denials.passTurn(turn)
}
