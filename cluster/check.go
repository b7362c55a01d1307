package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/borrow"
	"github.com/noriahq/noria/cluster/internal/backlog"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/denials"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/holds"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/persist"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// A checker decides on requests, on this node alone or by asking the holders.
type checker struct {
	self    *self
	guard   *crash.Guard
	peers   *peers.Directory
	driver  *driver.Driver
	store   *bucket.Store
	journal *persist.Journal
	asker   *asker

	holder   *holder
	borrower *borrow.Borrower
	denials  *denials.Cache
	fallback *fallback
	refunds  *holds.Refunds
	backlog  *backlog.Gate
	counts   counts
	watches  telemetry.Watches
	rounds   sync.Pool // of *round
	joints   sync.Pool // of *jointCheck
}

// Check decides on req. If another node holds its key, Check asks that holder. A denial is a Decision, not an error.
//
// After Config.PeerWait for a holder that is silent, or half a second for one that is slow or about to be replaced, req.OnLost
// may admit req. Otherwise Check waits for the holder or its successor, until shortly before ctx's deadline or for
// Config.HolderWait. Then the Decision is Undecided. If this node knows that it has no majority, req.OnLost decides at once.
// Under overload, a request with the durability bucket.Sync first waits for its turn, and may be Shed.
//
// This node repeats a holder's denial until its RetryAfter has passed, for a second at most. It allows checks of a hot key with tokens that the holder
// has lent. Both take about 100 ns and send no message.
//
// An error wraps ErrNotReady, an error of bucket.Request.Check, or ctx's error.
// Under a sliding limit or one with a ban, the rule bucket.Share admits nothing.
func (n *Node) Check(ctx context.Context, req bucket.Request) (d bucket.Decision, err error) {
	isLocal := false
	defer func() {
		if !isLocal { // a check that has ended in this node's store saves the cost of recover
			n.guard.OnRecover(recover(), &err)
		}
	}()
	v := n.peers.View()
	if v == nil {
		return d, ErrNotReady
	}
	h := ring.Hash(req.Key)
	p := v.Table.Partition(h)
	if n.driver.Holds(p) && !needsHold(&req) { // most checks end here; moving this code into decideAlone would cost 4 ns
		if err := n.checker.takeHere(p, &req, &d); err == nil {
			n.checker.counts.here.Add(d.Allowed)
			n.checker.recordWatched(h, &req, &d)
			isLocal = true
			return d, nil
		} else if !mustSearch(err) {
			return d, err
		}
	}
	err = n.checker.checkElsewhere(ctx, h, p, &req, nil, &d)
	return d, err
}

// checkElsewhere is Check for a request that this node's own store has not decided. Its key has the hash h and is in p. It writes
// the decision to *d. If the search s is nil, a new one begins.
func (c *checker) checkElsewhere(ctx context.Context, h uint64, p ring.Partition, req *bucket.Request, s *search, d *bucket.Decision) error {
	*d = bucket.Decision{}
	if needsHold(req) {
		return onlyDecision(d)(c.checkAll(ctx, []bucket.Request{*req}, s))
	}
	isDecided, turn, err := c.decideAlone(ctx, h, req, d, true)
	if isDecided {
		c.recordWatched(h, req, d)
	}
	if isDecided || err != nil {
		return err
	}
	k := askedCheck{hash: h, part: p, to: c.driver.HolderOf(p), sent: c.self.now(), turn: turn}
	if s == nil {
		began := c.asker.searchAt(ctx, k.sent)
		s = &began
	}
	if !k.to.IsHealthyPeer() {
		return onlyDecision(d)(c.decideJointly(ctx, c.newJointCheck([]bucket.Request{*req}, s), turn))
	}
	c.prepareAsk(ctx, &k, req, s)
	k.to.Conn.Ask(k.ask)
	if k.isFinished, err = awaitAskOrLate(ctx, k.ask); err != nil {
		return c.onCallerGone(&k, err)
	}
	if c.readDecision(&k, req, d) {
		return nil
	}
	return c.searchOn(ctx, &k, req, s, d)
}

// onlyDecision returns a function that writes the decision of a check of one request to *d, and returns that check's error.
func onlyDecision(d *bucket.Decision) func(bucket.Decisions, error) error {
	return func(ds bucket.Decisions, err error) error {
		if err == nil {
			*d = ds[0]
		}
		return err
	}
}

// decideAlone decides on r, whose key has the hash h, if this node may do so without asking its holder. It tries the lease of the
// key, and then the cached denials. It writes the decision to *d, which must be zero.
//
// A cached denial that has just expired lets one caller ask the holder again, while the others wait here for its answer. If it is
// this caller's turn, decideAlone returns that denial, and the caller passes it on with its ask. If mayWait is false, decideAlone
// does not wait, and leaves such a request undecided.
func (c *checker) decideAlone(ctx context.Context, h uint64, r *bucket.Request, d *bucket.Decision, mayWait bool) (isDecided bool, turn *denials.Denial, err error) {
	if l := c.borrower.Find(h, r.Key); l != nil {
		if c.borrower.Spend(c.self.now(), l, r, d) {
			return true, nil, nil
		}
	}
	if err := c.store.Check(r); err != nil {
		return false, nil, err
	}
	if r.Limit.Window == bucket.DenyAll {
		*d = bucket.Denial([]bucket.Request{*r})[0]
		return true, nil, nil
	}
	if c.denials.Find(h, r) != nil {
		*d, isDecided, turn = c.denials.Repeat(ctx, h, r, c.asker.searchAt(ctx, c.self.now()).until, !mayWait)
	}
	return isDecided, turn, nil
}

// takeHere decides on r, which needs no hold, in this node's own store. It writes the decision to *d. If this node cannot decide
// at once, mustSearch is true of the error.
func (c *checker) takeHere(p ring.Partition, r *bucket.Request, d *bucket.Decision) error {
	if r.Limit.Ban.First != 0 { // only Grants.Take begins bans correctly
		return errUncertain
	}
	now := c.self.now()
	if !c.driver.Decides(now) {
		return bucket.ErrMoved
	}
	if err := c.store.TakeInto(now, int(p), r, d); err != nil {
		return err
	}
	if !d.Allowed && c.holder.grants.TicketFor(now, p, r, d, 0) != 0 {
		return errUncertain
	}
	d.Node = string(c.self.name)
	return nil
}

// An askedCheck is the first ask for a single request, to a holder that answers. Nearly always it brings the decision.
type askedCheck struct {
	hash       uint64 // of the key
	part       ring.Partition
	turn       *denials.Denial // the denial that decideAlone returned, or nil
	to         *peers.Member
	ask        *Ask
	sent       bucket.Instant
	isFinished bool                            // the ask is done, and not only late
	onEnd      func(s AnswerStatus, err error) // of Config.Trace, or nil
}

// prepareAsk makes the ask of k for req, as a part of the search s.
func (c *checker) prepareAsk(ctx context.Context, k *askedCheck, req *bucket.Request, s *search) {
	k.ask = c.asker.newTake(k.sent, s)
	k.ask.Checks = append(k.ask.Checks, Check{})
	k.ask.Checks[0].Partition, k.ask.Checks[0].Request = k.part, *req
	k.onEnd = c.asker.traceAsk(ctx, k.ask, k.to)
}

// onCallerGone ends k, whose ask still belongs to the transport, with the error of its context.
func (c *checker) onCallerGone(k *askedCheck, err error) error {
	if k.onEnd != nil {
		k.onEnd(Decided, err)
	}
	c.denials.PassTurn(k.turn)
	return err
}

// readDecision reports whether the ask of k has brought the decision on req. If so, it writes that to *d and releases the ask. It
// records the decision, so that the key can get a lease or a cached denial.
func (c *checker) readDecision(k *askedCheck, req *bucket.Request, d *bucket.Decision) bool {
	a := k.ask
	if !k.isFinished || a.Err != nil || a.Answer.Status != Decided || a.Answer.Ticket != 0 && !a.Checks[0].Decision.Allowed {
		return false
	}
	if k.onEnd != nil {
		k.onEnd(Decided, nil)
	}
	k.to.OnAnswer()
	*d = a.Checks[0].Decision
	d.Node = string(a.Answer.Holder)
	c.counts.asked.Add(d.Allowed)
	next := c.denials.FromAnswer(k.sent, k.part, req, d, &a.Answer)
	c.peers.ReleaseAsk(a)
	c.fallback.blocks.OnDecision(k.sent, req, d)
	c.recordDemand(k.sent, k.hash, k.part, req, d)
	if k.turn != nil || next != nil {
		c.denials.OnAnswer(k.hash, req.Key, k.sent, k.turn, next, d.Remaining)
	}
	c.recordWatched(k.hash, req, d)
	return true
}

// searchOn decides on req, for which the ask of k has brought no decision, within the search s. It writes the decision to *d.
func (c *checker) searchOn(ctx context.Context, k *askedCheck, req *bucket.Request, s *search, d *bucket.Decision) error {
	j := c.newJointCheck([]bucket.Request{*req}, s)
	j.groups = append(j.groups, group{
		m: k.to, reqs: []int{0}, state: stateAsked, isSilent: !k.isFinished, ask: k.ask, sent: k.sent, isFinished: k.isFinished, onEnd: k.onEnd,
	})
	if !k.isFinished {
		c.peers.OnError(k.to, ErrPeerSilent)
	}
	j.renewAfterPause(ctx, k.sent)
	return onlyDecision(d)(c.decideJointly(ctx, j, k.turn))
}

// recordDemand records the holder's decision d on r, so that a key with many checks gets a lease. The key has the hash h and is
// in partition p.
func (c *checker) recordDemand(now bucket.Instant, h uint64, p ring.Partition, r *bucket.Request, d *bucket.Decision) {
	if !c.self.leaving.Load() {
		c.borrower.Record(now, h, p, r, d)
	}
	if c.borrower.Count() > 0 || !d.Allowed { // ticks renew leases, and reveal a pause that outdates cached denials
		c.driver.Stir()
	}
}

// recordWatched records the decision d on r if r's key is being watched. h is the hash of the key.
func (c *checker) recordWatched(h uint64, r *bucket.Request, d *bucket.Decision) {
	if c.watches.Any() {
		c.watches.Record(c.self.now(), h, r, d)
	}
}

// Peek returns the level of key's bucket under limit l and takes nothing. If no token is left, RetryAfter is the time until there
// may be one: see bucket.Decision.NextToken. Errors are those of Check.
func (n *Node) Peek(ctx context.Context, key string, l bucket.Limit) (bucket.Decision, error) {
	d, err := n.Check(ctx, bucket.Request{Key: key, Limit: l})
	if err == nil {
		d.RetryAfter = d.NextToken(&l)
	}
	return d, err
}

// Wait is Check for callers that would rather wait than be denied. It returns once req is allowed and Decision.Delay, if there is
// one, has passed. Callers that wait for one key are not served in any order.
//
// If ctx would end before req can be allowed, or if req can never be allowed, Wait returns at once with an error that wraps
// ErrTooLate, and takes nothing. If ctx has ended, it takes nothing and returns ctx's error. Other errors are those of Check.
func (n *Node) Wait(ctx context.Context, req bucket.Request) (bucket.Decision, error) {
	for {
		if err := ctx.Err(); err != nil {
			return bucket.Decision{}, err
		}
		req.CapDelay(MaxDelay(ctx))
		d, err := n.Check(ctx, req)
		if err != nil {
			return d, err
		}
		if d.TooLate {
			return d, fmt.Errorf("%w: the wait in the queue is %v too long", ErrTooLate, d.RetryAfter)
		}
		if d.Allowed {
			return d, wait.Sleep(ctx, d.Delay)
		}
		if d.RetryAfter == bucket.Never {
			return d, fmt.Errorf("%w: the tokens will never be available", ErrTooLate)
		}
		if end, ok := ctx.Deadline(); ok && time.Until(end) < d.RetryAfter {
			return d, fmt.Errorf("%w: %v from now", ErrTooLate, d.RetryAfter)
		}
		if err := wait.Sleep(ctx, max(d.RetryAfter, minRetry)); err != nil {
			return d, err
		}
	}
}

// MaxDelay returns the longest wait in a limit's queue that ctx's deadline allows, for bucket.Request.CapDelay. It returns
// bucket.Never if ctx has no deadline.
// It leaves a tenth of the remaining time, at most 50 ms, for the round trip to the holder.
func MaxDelay(ctx context.Context) time.Duration { return protocol.MaxDelay(ctx) }

// minRetry is the shortest pause between two checks of Wait.
const minRetry = time.Millisecond

// Reset makes the bucket of key full again, and lifts its ban or block.
//
// Once it returns, no node repeats an earlier denial. The exception is a node that did
// not answer within Config.PeerWait: it may repeat one for up to a second. If the holder cannot be reached, the error wraps
// ErrPeerLost or another error of the Transport. Other errors wrap ErrNotReady, bucket.ErrKey, or ctx's error.
func (n *Node) Reset(ctx context.Context, key string) (err error) {
	defer n.guard.Catch(&err)
	v := n.peers.View()
	if v == nil {
		return ErrNotReady
	}
	if err := bucket.CheckKey(key); err != nil {
		return err
	}
	p := v.Table.Partition(ring.Hash(key))
	s := n.asker.searchAt(ctx, n.self.now())
	for {
		a := n.peers.NewAsk(OpReset)
		a.Checks = append(a.Checks, Check{Partition: p, Request: bucket.Request{Key: key}})
		err := n.asker.askHolder(ctx, a, p, &s)
		if err == nil {
			n.holder.awaitDropped(ctx, n.holder.forgetDenials(p, key)) // the holder also drops the denials, but does not wait
			return nil
		}
		if !errors.Is(err, errSelf) {
			n.denials.Forget(n.self.now(), key)
			return err
		}
		n.peers.ReleaseAsk(a)
		dropped, err := n.holder.resetHere(p, key)
		if err == nil {
			n.holder.awaitDropped(ctx, dropped)
		}
		if !errors.Is(err, bucket.ErrMoved) {
			return err
		}
		if !n.asker.awaitHolder(ctx, &s) {
			return noHolderError(ctx, p, nil)
		}
	}
}
