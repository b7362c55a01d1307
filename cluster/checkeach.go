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

// A SingleCheck is one request of CheckEach, with its result.
type SingleCheck struct {
	Request bucket.Request

	// Decision and Err are what Check returns for Request.
	Decision bucket.Decision
	Err      error

	// Took is how long the decision took. It excludes time spent on earlier requests.
	Took time.Duration
}

// CheckEach decides each check independently, as Check does, and sets its results and the defaults
// of its Request. It contacts the holders concurrently, so it suits requests that arrive together.
//
// After one request has timed out waiting for its holder, later ones wait at most half a second.
// Requests for one key are decided in order. checks must not contain a SingleCheck twice.
func (n *Node) CheckEach(ctx context.Context, checks []*SingleCheck) {
	b, ok := n.checker.checkBatches.Get().(*checkBatch)
	if !ok {
		b = new(checkBatch)
	}
	b.checker = &n.checker
	b.hasWaited.Store(false)
	defer n.recoverChecks(b, checks)
	for len(checks) > 0 {
		checks = b.decide(ctx, checks)
	}
	n.checker.checkBatches.Put(b)
}

// maxInFlight bounds the concurrent peer requests of one CheckEach.
const maxInFlight = 128

// A checkBatch is a set of mutually independent checks.
type checkBatch struct {
	checker *checker
	keys    []uint64 // hashes of the keys of checks in progress
	sent    []sentCheck
	later   []*SingleCheck // checks for the next batch
	next    []*SingleCheck // spare buffer for later
	running sync.WaitGroup // checks that other goroutines decide

	hasWaited atomic.Bool // a check has timed out, so later batches skip silent holders
}

type sentCheck struct {
	*SingleCheck
	forwardedCheck
}

// decide decides checks, and returns those that must wait for the next batch.
func (b *checkBatch) decide(ctx context.Context, checks []*SingleCheck) (later []*SingleCheck) {
	v := b.checker.peers.View()
	began := b.checker.self.now()
	budget := b.checker.forwarder.newRetryBudget(ctx, began)
	if b.hasWaited.Load() {
		budget.shorten()
	}
	last := began
	for i, c := range checks {
		if len(b.keys) == maxInFlight {
			b.later = append(b.later, checks[i:]...)
			break
		}
		c.Decision, c.Err = bucket.Decision{}, nil
		if v == nil {
			c.Err = ErrNotReady
			continue
		}
		bucket.ApplyDefaults(&c.Request)
		h := ring.Hash(c.Request.Key)
		if slices.Contains(b.keys, h) {
			b.later = append(b.later, c)
			continue
		}
		if b.decideWithoutWaiting(ctx, v, h, c) {
			now := b.checker.self.now()
			c.Took, last = now.Sub(last), now
			continue
		}
		b.keys = append(b.keys, h)
		k := forwardedCheck{hash: h, part: v.Table.Partition(h), sent: began}
		k.to = b.checker.driver.HolderOf(k.part)
		if !k.to.IsHealthyPeer() || needsHold(&c.Request) || b.checker.denials.Find(h, &c.Request) != nil {
			b.goCheck(ctx, c, k, budget) // a denial found here has expired, and may have to wait for a refresh
			continue
		}
		b.checker.prepareRequest(ctx, &k, &c.Request, &budget)
		b.sent = append(b.sent, sentCheck{c, k})
	}
	b.send()
	b.await(ctx, &budget)
	clear(b.next) // all of these are decided
	clear(b.sent)
	later = b.later
	b.later, b.next = b.next[:0], later
	b.keys, b.sent = b.keys[:0], b.sent[:0]
	return later
}

// goCheck decides c in a goroutine, retrying k's peer request if it has one.
func (b *checkBatch) goCheck(ctx context.Context, c *SingleCheck, k forwardedCheck, budget retryBudget) {
	b.running.Go(func() {
		defer b.checker.guard.Catch(&c.Err)
		if k.request != nil {
			c.Err = b.checker.retryForward(ctx, &k, &c.Request, &budget, &c.Decision)
		} else {
			c.Err = b.checker.forwardCheck(ctx, k.hash, k.part, &c.Request, &budget, &c.Decision)
		}
		c.Took = b.checker.self.now().Sub(k.sent)
		if c.Decision.Undecided {
			b.hasWaited.Store(true)
		}
	})
}

func (b *checkBatch) decideWithoutWaiting(ctx context.Context, v *peers.View, h uint64, c *SingleCheck) bool {
	req, d := &c.Request, &c.Decision
	if needsHold(req) {
		return false
	}
	if p := v.Table.Partition(h); b.checker.driver.Holds(p) {
		if c.Err = b.checker.takeLocal(p, req, d); c.Err == nil {
			b.checker.counts.local.Add(d.Allowed)
			b.checker.recordWatched(h, req, d)
		}
		if !needsRetry(c.Err) {
			return true
		}
		*d = bucket.Decision{}
	}
	var isDecided bool
	if isDecided, _, c.Err = b.checker.decideFromLeaseOrCache(ctx, h, req, d, false); isDecided {
		b.checker.recordWatched(h, req, d)
	}
	return isDecided || c.Err != nil
}

// send queues all peer requests within microseconds, so that each member gets one message.
func (b *checkBatch) send() {
	if len(b.sent) == 0 {
		return
	}
	for i := range b.sent {
		k := &b.sent[i]
		k.to.Conn.Send(k.request)
	}
}

func (b *checkBatch) await(ctx context.Context, budget *retryBudget) {
	for i := range slices.Backward(b.sent) { // responses come in order, so this blocks once per member
		k := &b.sent[i]
		var err error
		if k.isFinished = peers.IsFinished(k.request); !k.isFinished { // a tenth of the cost of a select
			k.isFinished, err = awaitRequestOrLate(ctx, k.request)
		}
		switch {
		case err != nil:
			k.Err = b.checker.onCanceled(&k.forwardedCheck, err)
		case b.checker.readDecision(&k.forwardedCheck, &k.Request, &k.Decision):
			k.Took = b.checker.self.now().Sub(k.sent)
		default:
			b.goCheck(ctx, k.SingleCheck, k.forwardedCheck, *budget)
		}
	}
	b.running.Wait()
}
