package cluster

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/peers"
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
// Once a request has waited in vain for its holder, later ones wait for half a second at most.
//
// Requests for one key are decided in their order. The slice must not contain the same SingleCheck twice.
func (n *Node) CheckEach(ctx context.Context, checks []*SingleCheck) {
	r, ok := n.checker.rounds.Get().(*round)
	if !ok {
		r = new(round)
	}
	r.checker = &n.checker
	r.hasWaited.Store(false)
	defer n.catchChecks(r, checks)
	for len(checks) > 0 {
		checks = r.decide(ctx, checks)
	}
	n.checker.rounds.Put(r)
}

// maxAsked is the maximum number of asks of one CheckEach that are under way at once.
const maxAsked = 128

// A round is a part of a CheckEach: checks whose decisions do not depend on each other.
type round struct {
	checker *checker
	keys    []uint64 // hashes of the keys of checks that are not decided yet
	asked   []sentCheck
	later   []*SingleCheck // checks for the next round
	next    []*SingleCheck // memory for later
	running sync.WaitGroup // counts the checks that other goroutines decide on

	hasWaited atomic.Bool // a check has waited in vain, so that later rounds do not wait for silent holders again
}

// A sentCheck is a check whose holder was asked.
type sentCheck struct {
	*SingleCheck
	askedCheck
}

// decide decides on the given checks, and returns those that have to wait for the next round.
func (r *round) decide(ctx context.Context, checks []*SingleCheck) (later []*SingleCheck) {
	v := r.checker.peers.View()
	began := r.checker.self.now()
	s := r.checker.asker.searchAt(ctx, began)
	if r.hasWaited.Load() {
		s.endSoon()
	}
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
			now := r.checker.self.now()
			c.Took, last = now.Sub(last), now
			continue
		}
		r.keys = append(r.keys, h)
		k := askedCheck{hash: h, part: v.Table.Partition(h), sent: began}
		if k.to = r.checker.driver.HolderOf(k.part); !k.to.IsHealthyPeer() || needsHold(&c.Request) || r.checker.denials.Find(h, &c.Request) != nil {
			r.goCheck(ctx, c, k, s) // a denial found here has expired: one caller asks, and others wait
			continue
		}
		r.checker.prepareAsk(ctx, &k, &c.Request, &s)
		r.asked = append(r.asked, sentCheck{c, k})
	}
	r.send()
	r.await(ctx, &s)
	clear(r.next) // all of these are decided
	clear(r.asked)
	later = r.later
	r.later, r.next = r.next[:0], later
	r.keys, r.asked = r.keys[:0], r.asked[:0]
	return later
}

// goCheck decides on c in another goroutine, with its own copy of the search. If k has an ask, that has brought no decision.
func (r *round) goCheck(ctx context.Context, c *SingleCheck, k askedCheck, s search) {
	r.running.Go(func() {
		defer r.checker.guard.Catch(&c.Err)
		if k.ask != nil {
			c.Err = r.checker.searchOn(ctx, &k, &c.Request, &s, &c.Decision)
		} else {
			c.Err = r.checker.checkElsewhere(ctx, k.hash, k.part, &c.Request, &s, &c.Decision)
		}
		if c.Took = r.checker.self.now().Sub(k.sent); c.Decision.Undecided {
			r.hasWaited.Store(true)
		}
	})
}

// decideAtOnce decides on c, whose key has the hash h, if it can do so without waiting.
func (r *round) decideAtOnce(ctx context.Context, v *peers.View, h uint64, c *SingleCheck) bool {
	req, d := &c.Request, &c.Decision
	if needsHold(req) {
		return false
	}
	if p := v.Table.Partition(h); r.checker.driver.Holds(p) {
		if c.Err = r.checker.takeHere(p, req, d); c.Err == nil {
			r.checker.counts.here.Add(d.Allowed)
			r.checker.recordWatched(h, req, d)
		}
		if !mustSearch(c.Err) {
			return true
		}
		*d = bucket.Decision{}
	}
	var isDecided bool
	if isDecided, _, c.Err = r.checker.decideAlone(ctx, h, req, d, false); isDecided {
		r.checker.recordWatched(h, req, d)
	}
	return isDecided || c.Err != nil
}

// send sends all asks within a few microseconds, so that each member gets its asks in one message.
func (r *round) send() {
	if len(r.asked) == 0 {
		return
	}
	for i := range r.asked {
		k := &r.asked[i]
		k.to.Conn.Ask(k.ask)
	}
}

// await waits until all checks are decided, within the search s.
func (r *round) await(ctx context.Context, s *search) {
	for i := range slices.Backward(r.asked) { // a member's last ask is answered last, so this goroutine waits only once for each member
		k := &r.asked[i]
		var err error
		if k.isFinished = peers.IsFinished(k.ask); !k.isFinished { // takes a tenth of the time of waiting for several channels
			k.isFinished, err = awaitAskOrLate(ctx, k.ask)
		}
		switch {
		case err != nil:
			k.Err = r.checker.onCallerGone(&k.askedCheck, err)
		case r.checker.readDecision(&k.askedCheck, &k.Request, &k.Decision):
			k.Took = r.checker.self.now().Sub(k.sent)
		default:
			r.goCheck(ctx, k.SingleCheck, k.askedCheck, *s)
		}
	}
	r.running.Wait()
}
