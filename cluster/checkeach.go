package cluster

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A SingleCheck is one request of CheckEach, with the answer to it.
type SingleCheck struct {
	Request bucket.Request

	// Decision and Err are what Check returns for Request.
	Decision bucket.Decision
	Err      error

	// Took is how long the decision took. It leaves out the time that CheckEach spent on earlier requests.
	Took time.Duration
}

// CheckEach decides on each check independently, as Check does, and sets all of its fields but Request. It asks the holders of
// all keys at the same time, and returns once all have answered. So it suits requests that arrive together.
//
// Requests for one key are decided in their order. The slice must not contain the same SingleCheck twice.
func (n *Node) CheckEach(ctx context.Context, checks []*SingleCheck) {
	r, ok := n.rounds.Get().(*round)
	if !ok {
		r = new(round)
	}
	r.Node = n
	defer n.catchChecks(r, checks)
	for len(checks) > 0 {
		checks = r.decide(ctx, checks)
	}
	n.rounds.Put(r)
}

// maxAsked is the maximum number of asks of one CheckEach that are under way at once.
const maxAsked = 128

// A round is a part of a CheckEach: checks whose decisions do not depend on each other.
type round struct {
	*Node
	keys    []uint64 // hashes of the keys of checks that are not decided yet
	asked   []askedCheck
	later   []*SingleCheck // checks for the next round
	next    []*SingleCheck // memory for later
	running sync.WaitGroup // counts the checks that other goroutines decide on
}

// An askedCheck is a check whose holder was asked.
type askedCheck struct {
	*SingleCheck
	hash  uint64
	part  ring.Partition
	to    *member
	ask   *Ask
	onEnd func(s AnswerStatus, err error) // of Config.Trace, or nil
}

// decide decides on the given checks, and returns those that have to wait for the next round.
func (r *round) decide(ctx context.Context, checks []*SingleCheck) (later []*SingleCheck) {
	v := r.view.Load()
	began := r.now()
	s := r.searchAt(ctx, began)
	last := began
	for i, c := range checks {
		if len(r.keys) == maxAsked {
			r.later = append(r.later, checks[i:]...)
			break
		}
		c.Decision, c.Err = bucket.Decision{}, nil
		if v == nil {
			c.Err = ErrNotReady
			continue
		}
		h := ring.Hash(c.Request.Key)
		if slices.Contains(r.keys, h) {
			r.later = append(r.later, c)
			continue
		}
		if r.decideAtOnce(ctx, v, h, c) {
			now := r.now()
			c.Took, last = now.Sub(last), now
			continue
		}
		r.keys = append(r.keys, h)
		if !r.prepareAsk(v, h, c) {
			r.running.Go(func() { r.check(ctx, c) })
		}
	}
	r.send(ctx, began, &s)
	r.await(ctx, began, s)
	clear(r.next) // all of these are decided
	clear(r.asked)
	later = r.later
	r.later, r.next = r.next[:0], later
	r.keys, r.asked = r.keys[:0], r.asked[:0]
	return later
}

// check decides on c by a call of Check.
func (r *round) check(ctx context.Context, c *SingleCheck) {
	began := r.now()
	c.Decision, c.Err = r.Check(ctx, c.Request)
	c.Took = r.now().Sub(began)
}

// decideAtOnce decides on c, whose key has the hash h, if it can do so without waiting.
func (r *round) decideAtOnce(ctx context.Context, v *view, h uint64, c *SingleCheck) bool {
	req, d := &c.Request, &c.Decision
	if p := v.table.Partition(h); r.core.Holds(p) {
		if req.Durability == bucket.Sync && req.Cost > 0 {
			return false // it may wait for the replica
		}
		c.Err = r.takeHere(ctx, p, req, nil, d)
		if c.Err == nil {
			r.countHere(d)
			r.recordWatched(h, req, d)
		}
		if !errors.Is(c.Err, bucket.ErrMoved) {
			return true
		}
	}
	var isDecided bool
	if isDecided, _, c.Err = r.decideAlone(ctx, h, req, d, false); isDecided {
		r.recordWatched(h, req, d)
	}
	return isDecided || c.Err != nil
}

// prepareAsk prepares an ask to the holder of c's key, which has the hash h. It returns false if one ask to a known holder is not
// enough: then Check has to decide on c.
func (r *round) prepareAsk(v *view, h uint64, c *SingleCheck) bool {
	req, p := &c.Request, v.table.Partition(h)
	if req.Reserve > 0 && req.Cost > 0 || r.denials.find(h, req) != nil { // a denial found here has expired: one caller asks, others wait
		return false
	}
	holder, _ := r.core.Route(p)
	m := v.member(holder)
	if m == nil || m.peer == nil {
		return false
	}
	a := r.newAsk(OpTake)
	a.Checks = append(a.Checks, Check{Partition: p, Request: *req})
	r.asked = append(r.asked, askedCheck{SingleCheck: c, hash: h, part: p, to: m, ask: a})
	return true
}

// send sends all asks within a few microseconds, so that each member gets its asks in one message. Each ask gets the deadlines of
// the search s.
func (r *round) send(ctx context.Context, now bucket.Instant, s *search) {
	if len(r.asked) == 0 {
		return
	}
	r.core.Stir() // as askHolder does
	for i := range r.asked {
		k := &r.asked[i]
		k.ask.Wait, k.ask.Most = s.silentUntil.Sub(now), s.movingUntil.Sub(now)
		k.onEnd = r.traceAsk(ctx, k.ask, k.to)
	}
	for i := range r.asked {
		k := &r.asked[i]
		k.to.peer.Ask(k.ask)
	}
}

// await waits until all checks are decided. The argument sent is when the holders were asked.
func (r *round) await(ctx context.Context, sent bucket.Instant, s search) {
	for i := range slices.Backward(r.asked) { // a member's last ask is answered last, so this goroutine waits only once for each member
		k := &r.asked[i]
		err := awaitSentAsk(ctx, k.ask)
		if k.onEnd != nil {
			k.onEnd(endOf(k.ask, err))
		}
		switch {
		case err != nil:
			k.Err = err
		case k.ask.Err == nil && k.ask.Answer.Status == Decided:
			k.to.onAnswer()
			r.onDecided(k, sent)
			k.Took = r.now().Sub(sent)
		default:
			r.running.Go(func() {
				defer r.catch(&k.Err)
				k.Decision, k.Err = r.searchOn(ctx, k, sent, s)
				k.Took = r.now().Sub(sent)
			})
		}
	}
	r.running.Wait()
}

// awaitSentAsk is awaitAsk for an ask that is probably done.
func awaitSentAsk(ctx context.Context, a *Ask) error {
	select {
	case <-a.Finished(): // takes a tenth of the time of waiting for two channels
		return nil
	default:
		return awaitAsk(ctx, a)
	}
}

// endOf returns the status and error of a finished ask, for the callback that Config.Trace returned. err is the result of
// awaitAsk.
func endOf(a *Ask, err error) (AnswerStatus, error) {
	if err != nil {
		return Decided, err
	}
	return a.Answer.Status, a.Err
}

// onDecided reads the holder's decision on k, and records it, so that the key can get a lease or a cached denial.
func (r *round) onDecided(k *askedCheck, sent bucket.Instant) {
	req, d := &k.Request, &k.Decision
	next := r.readDecision(k.ask, sent, d)
	r.recordDemand(sent, k.hash, k.part, req, d)
	if next != nil {
		r.denials.onAnswer(k.hash, req.Key, sent, nil, next, d.Remaining)
	}
	r.recordWatched(k.hash, req, d)
}

// searchOn decides on k if its first ask brought no decision. It asks again if the first ask took no tokens, or if the member
// that may have taken them is gone. It treats the first answer as followRedirects does.
func (r *round) searchOn(ctx context.Context, k *askedCheck, sent bucket.Instant, s search) (d bucket.Decision, err error) {
	a := k.ask
	if r.now() > s.silentUntil {
		r.extendSearch(&s, 0)
	}
	switch {
	case a.Err == nil && a.Answer.Status == NotHolder:
		k.to.onAnswer()
		r.onNotHolder(k.to.ID, a)
	case a.Err == nil:
		k.to.onAnswer()
		return d, protocol.AnswerError(a)
	default:
		r.onPeerError(k.to, a.Err)
		isLost := errors.Is(a.Err, ErrPeerLost)
		if a.Unsent || isLost && isRepeatable(a) || r.isReplaced(k.part, k.to.ID, a, a.Err) {
			break
		}
		if !r.isGone(k.to, a.Err) && !(isLost && r.awaitExit(ctx, k.to, &s)) {
			if d, err = r.decideWithoutHolder(ctx, k.part, &k.Request, s.movingUntil); err == nil {
				r.recordWatched(k.hash, &k.Request, &d)
			}
			if !errors.Is(err, errHolderBack) {
				return d, err
			}
			r.extendSearch(&s, 0)
			break
		}
		r.awaitHeir(&s)
		r.stepCore(func(c *core.Core, _ bucket.Instant) { c.Lost(k.part, k.to.ID) })
	}
	if err = r.checkRemote(ctx, k.hash, k.part, &k.Request, nil, sent, &s, &d); err == nil {
		r.recordWatched(k.hash, &k.Request, &d)
	}
	return d, err
}
