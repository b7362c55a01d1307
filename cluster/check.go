package cluster

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/borrow"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// A checker decides on requests, on this node alone or by asking the holders.
type checker struct {
	asker
	holder   holder
	borrower *borrow.Borrower
	denials  denials
	fallback fallback
	refunds  refunds
	counts   counts
	watches  telemetry.Watches
	rounds   sync.Pool // of *round
	joints   sync.Pool // of *jointCheck
}

// Check decides on req. If another node holds its key, Check asks that holder. A denial is a Decision, not an error.
//
// It waits Config.PeerWait for a holder that is silent, and half a second for one that is slow or about to be replaced. After
// that, req.OnLost decides. This node repeats a holder's denial until its RetryAfter has passed. It allows checks of a hot key
// with tokens that the holder has lent. Both take about 100 ns and send no message.
//
// An error wraps ErrNotReady, an error of bucket.Request.Check, or ctx's error.
func (n *Node) Check(ctx context.Context, req bucket.Request) (d bucket.Decision, err error) {
	defer n.catch(&err)
	v := n.view.Load()
	if v == nil {
		return d, ErrNotReady
	}
	h := ring.Hash(req.Key)
	p := v.table.Partition(h)
	if n.core.Holds(p) && !mayBeGivenBack(&req) { // most checks end here; moving this code into decideAlone would cost 4 ns
		if err := n.takeHere(ctx, p, &req, nil, &d); err == nil {
			n.countHere(&d)
			n.recordWatched(h, &req, &d)
			return d, nil
		} else if !errors.Is(err, bucket.ErrMoved) {
			return d, err
		}
	}
	isDecided, turn, err := n.decideAlone(ctx, h, &req, &d, true)
	switch {
	case err != nil:
		return d, err
	case isDecided:
	case req.Reserve > 0 && req.Cost > 0: // CheckAll gives the tokens back if the answer comes late
		ds, err := n.CheckAll(ctx, []bucket.Request{req})
		if err != nil {
			return d, err
		}
		return ds[0], nil
	default:
		sent := n.now()
		s := n.searchAt(ctx, sent)
		if err := n.checkRemote(ctx, h, p, &req, turn, sent, &s, &d); err != nil {
			return d, err
		}
	}
	n.recordWatched(h, &req, &d)
	return d, nil
}

// decideAlone decides on r, whose key has the hash h, if this node may do so without asking its holder. It tries the lease of the
// key, and then the cached denials. It writes the decision to *d, which must be zero.
//
// A cached denial that has just expired lets one caller ask the holder again, while the others wait here for its answer. If it is
// this caller's turn, decideAlone returns that denial, and the caller passes it to checkRemote. If mayWait is false, decideAlone
// does not wait, and leaves such a request undecided.
func (c *checker) decideAlone(ctx context.Context, h uint64, r *bucket.Request, d *bucket.Decision, mayWait bool) (isDecided bool, turn *denial, err error) {
	if r.Reserve > 0 && r.Cost > 0 {
		return false, nil, nil
	}
	if l := c.borrower.Find(h, r.Key); l != nil {
		if c.borrower.Spend(c.now(), l, r, d) {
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
	if c.denials.find(h, r) != nil {
		*d, isDecided, turn = c.denials.repeatDenial(ctx, h, r, c.newSearch(ctx).silentUntil, !mayWait)
	}
	return isDecided, turn, nil
}

// mayBeGivenBack reports whether the tokens that r reserves have to be given back if its replica is late. In that case the caller
// is refused and will not settle the reservation, so CheckAll gives the tokens back.
func mayBeGivenBack(r *bucket.Request) bool {
	return r.Reserve > 0 && r.Cost > 0 && r.Durability == bucket.Sync
}

// takeHere decides on r in this node's own store, and writes the decision to *d. The error wraps bucket.ErrMoved if this node may
// not decide. The search s limits the wait for a replica; if it is nil, a new search begins.
func (c *checker) takeHere(ctx context.Context, p ring.Partition, r *bucket.Request, s *search, d *bucket.Decision) error {
	now := c.now()
	if !c.core.Decides(now) {
		return bucket.ErrMoved
	}
	if err := c.store.TakeInto(now, int(p), r, d); err != nil {
		return err
	}
	d.Node = string(c.name)
	if needsReplica(OpTake, r, d) {
		*d = c.holder.replicateOne(ctx, p, *r, *d, s)
	}
	return nil
}

// checkRemote asks the holder of p to decide on req, whose key has the hash h, and writes the decision to *d. It records the
// answer, so that the key can get a lease or a cached denial. The argument turn is the denial that decideAlone returned, and sent
// is the start time of the search s.
func (c *checker) checkRemote(ctx context.Context, h uint64, p ring.Partition, req *bucket.Request, turn *denial, sent bucket.Instant, s *search, d *bucket.Decision) error {
	next, err := c.askForDecision(ctx, p, req, sent, s, d)
	c.recordDemand(sent, h, p, req, d)
	if turn == nil && next == nil {
		return err
	}
	left := d.Remaining
	if d.Degraded || err != nil && ctx.Err() == nil { // let all waiting callers ask at once: one by one, each would wait and get the same answer
		left = math.MaxInt64
	}
	c.denials.onAnswer(h, req.Key, sent, turn, next, left)
	return err
}

// askForDecision asks the holder of p to decide on req, within the deadlines of s, and writes the decision to *d. The argument
// sent is the start time of s. The result next is the denial to cache, or nil.
func (c *checker) askForDecision(ctx context.Context, p ring.Partition, req *bucket.Request, sent bucket.Instant, s *search, d *bucket.Decision) (next *denial, err error) {
	*d = bucket.Decision{}
	a := c.newAsk(OpTake)
	a.Checks = append(a.Checks, Check{})
	a.Checks[0].Partition, a.Checks[0].Request = p, *req
	for {
		err := c.askHolder(ctx, a, p, s)
		switch {
		case err == nil:
			return c.readDecision(a, sent, d), nil
		case errors.Is(err, errSelf):
			err := bucket.ErrMoved
			if c.core.Holds(p) {
				err = c.takeHere(ctx, p, req, s, d)
			}
			if !errors.Is(err, bucket.ErrMoved) {
				c.releaseAsk(a)
				if err == nil {
					c.countHere(d)
				}
				return nil, err
			}
			if c.pauseBriefly(ctx, s.movingUntil) {
				continue
			}
		case errors.Is(err, ErrAskInvalid) && ctx.Err() == nil:
			return nil, err
		}
		if *d, err = c.decideWithoutHolder(ctx, p, req, s.movingUntil); errors.Is(err, errHolderBack) {
			c.extendSearch(s, 0)
			continue
		}
		return nil, err
	}
}

// readDecision copies the ask's decision to *d, and releases the ask. The argument sent is the time at which it was sent. It
// returns the denial to cache, or nil.
func (c *checker) readDecision(a *Ask, sent bucket.Instant, d *bucket.Decision) *denial {
	check := &a.Checks[0]
	*d = check.Decision
	d.Node = string(a.Answer.Holder)
	c.counts.asked.Add(d.Allowed)
	next := c.denials.newDenial(sent, check.Partition, &check.Request, d, &a.Answer)
	c.releaseAsk(a)
	return next
}

// decideWithoutHolder decides on r, a request for partition p, by its OnLost rule, unless ctx has ended. Like decideSoon, it
// returns errHolderBack if the holder answers again.
func (c *checker) decideWithoutHolder(ctx context.Context, p ring.Partition, r *bucket.Request, until bucket.Instant) (bucket.Decision, error) {
	if ctx.Err() != nil {
		return bucket.Decision{}, ctx.Err()
	}
	d, err := c.fallback.decideSoon(ctx, p, r, until)
	if err != nil {
		return d, err
	}
	if c.isTooEarly(p, &d) {
		return bucket.Decision{}, ErrNotReady
	}
	return d, nil
}

// recordDemand records the holder's decision d on r, so that a key with many checks gets a lease. The key has the hash h and is
// in partition p.
func (c *checker) recordDemand(now bucket.Instant, h uint64, p ring.Partition, r *bucket.Request, d *bucket.Decision) {
	if !c.leaving.Load() {
		c.borrower.Record(now, h, p, r, d)
	}
}

// recordWatched records the decision d on r if r's key is being watched. h is the hash of the key.
func (c *checker) recordWatched(h uint64, r *bucket.Request, d *bucket.Decision) {
	if c.watches.Any() {
		c.watches.Record(c.now(), h, r, d)
	}
}

// countHere counts d, a decision of this node as the holder.
func (c *checker) countHere(d *bucket.Decision) {
	if !d.Degraded { // degraded here means that the replica was late; the fallback has counted that
		c.counts.here.Add(d.Allowed)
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
		d, err := n.Check(ctx, req)
		if err != nil {
			return d, err
		}
		if d.Allowed {
			return d, n.sleep(ctx, d.Delay)
		}
		if d.RetryAfter == bucket.Never {
			return d, fmt.Errorf("%w: the tokens never will be", ErrTooLate)
		}
		if end, ok := ctx.Deadline(); ok && time.Until(end) < d.RetryAfter {
			return d, fmt.Errorf("%w: %v from now", ErrTooLate, d.RetryAfter)
		}
		if err := n.sleep(ctx, max(d.RetryAfter, minRetry)); err != nil {
			return d, err
		}
	}
}

// minRetry is the shortest pause between two checks of Wait.
const minRetry = time.Millisecond

// Reset makes the bucket of key full again. Once it returns, no node repeats an earlier denial. The exception is a node that did
// not answer within Config.PeerWait: it may repeat one for up to 10 seconds. If the holder cannot be reached, the error wraps
// ErrPeerLost or another error of the Transport. Other errors wrap ErrNotReady, bucket.ErrKey, or ctx's error.
func (n *Node) Reset(ctx context.Context, key string) (err error) {
	defer n.catch(&err)
	v := n.view.Load()
	if v == nil {
		return ErrNotReady
	}
	if err := bucket.CheckKey(key); err != nil {
		return err
	}
	p := v.table.Partition(ring.Hash(key))
	s := n.newSearch(ctx)
	for {
		a := n.newAsk(OpReset)
		a.Checks = append(a.Checks, Check{Partition: p, Request: bucket.Request{Key: key}})
		err := n.askHolder(ctx, a, p, &s)
		if err == nil {
			n.holder.awaitDropped(ctx, n.holder.forgetDenials(p, key)) // the holder also drops the denials, but does not wait
			return nil
		}
		if !errors.Is(err, errSelf) {
			n.denials.forget(n.now(), key)
			return err
		}
		n.releaseAsk(a)
		dropped, err := n.holder.resetHere(p, key)
		if err == nil {
			n.holder.awaitDropped(ctx, dropped)
		}
		if !errors.Is(err, bucket.ErrMoved) {
			return err
		}
		if !n.pauseBriefly(ctx, s.movingUntil) {
			return fmt.Errorf("%w: partition %d moves", ErrPeerLost, p)
		}
	}
}
