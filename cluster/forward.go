package cluster

import (
	"context"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/denials"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// forwardCheck decides a request that the local store has not, and writes the result to d. The key
// has hash h and is in partition p. A nil budget starts a new one. Requests that need a hold (a
// refundable charge) or have no healthy holder go to a multiCheck instead.
func (c *checker) forwardCheck(
	ctx context.Context, h uint64, p ring.Partition, req *bucket.Request, budget *retryBudget, d *bucket.Decision,
) error {
	*d = bucket.Decision{}
	if needsHold(req) {
		return storeOnlyDecision(d)(c.checkAll(ctx, []bucket.Request{*req}, budget))
	}
	isDecided, expired, err := c.decideFromLeaseOrCache(ctx, h, req, d, true)
	if isDecided {
		c.recordWatched(h, req, d)
	}
	if isDecided || err != nil {
		return err
	}
	k := forwardedCheck{hash: h, part: p, to: c.driver.HolderOf(p), sent: c.self.now(), expired: expired}
	if budget == nil {
		began := c.forwarder.newRetryBudget(ctx, k.sent)
		budget = &began
	}
	if !k.to.IsHealthyPeer() {
		return storeOnlyDecision(d)(c.runMultiCheck(ctx, c.newMultiCheck([]bucket.Request{*req}, budget), expired))
	}
	c.prepareRequest(ctx, &k, req, budget)
	k.to.Conn.Send(k.request)
	if k.isFinished, err = awaitRequestOrLate(ctx, k.request); err != nil {
		return c.onCanceled(&k, err)
	}
	if c.readDecision(&k, req, d) {
		return nil
	}
	return c.retryForward(ctx, &k, req, budget, d)
}

func storeOnlyDecision(d *bucket.Decision) func(bucket.Decisions, error) error {
	return func(ds bucket.Decisions, err error) error {
		if err == nil {
			*d = ds[0]
		}
		return err
	}
}

// A forwardedCheck is a check's first peer request, to a healthy holder. It rarely needs a retry.
type forwardedCheck struct {
	hash       uint64 // of the key
	part       ring.Partition
	expired    *denials.Denial // from decideFromLeaseOrCache; may be nil
	to         *peers.Member
	request    *protocol.Request
	sent       bucket.Instant
	isFinished bool                                       // request is done, not just late
	onEnd      func(s protocol.ResponseStatus, err error) // from Config.Trace; may be nil
}

func (c *checker) prepareRequest(ctx context.Context, k *forwardedCheck, req *bucket.Request, budget *retryBudget) {
	k.request = c.forwarder.newTake(k.sent, budget)
	k.request.Checks = append(k.request.Checks, protocol.Check{})
	k.request.Checks[0].Partition, k.request.Checks[0].Request = k.part, *req
	k.onEnd = c.forwarder.traceRequest(ctx, k.request, k.to)
}

// onCanceled ends k with its context's error. The transport still owns k.request.
func (c *checker) onCanceled(k *forwardedCheck, err error) error {
	if k.onEnd != nil {
		k.onEnd(protocol.Decided, err)
	}
	c.denials.PassRefresh(k.expired)
	return err
}

// readDecision reports whether k's response is a final decision. A denial with a Ticket is not,
// because refunds may reverse it. It writes a final decision to d, releases k.request, and records
// the decision for leases and cached denials.
func (c *checker) readDecision(k *forwardedCheck, req *bucket.Request, d *bucket.Decision) bool {
	request := k.request
	if !k.isFinished || request.Err != nil || request.Response.Status != protocol.Decided || request.Response.Ticket != 0 && !request.Checks[0].Decision.Allowed {
		return false
	}
	if k.onEnd != nil {
		k.onEnd(protocol.Decided, nil)
	}
	k.to.OnResponse()
	*d = request.Checks[0].Decision
	d.Node = string(request.Response.Holder)
	c.counts.forwarded.Add(d.Allowed)
	next := c.denials.FromResponse(k.sent, k.part, req, d, &request.Response)
	c.peers.ReleaseRequest(request)
	c.fallback.blocks.OnDecision(k.sent, req, d)
	c.recordDemand(k.sent, k.hash, k.part, req, d)
	if k.expired != nil || next != nil {
		c.denials.OnResponse(k.hash, req.Key, k.sent, k.expired, next, d.Remaining)
	}
	c.recordWatched(k.hash, req, d)
	return true
}

// retryForward continues k, which is late or has no final decision, as a multiCheck.
func (c *checker) retryForward(ctx context.Context, k *forwardedCheck, req *bucket.Request, budget *retryBudget, d *bucket.Decision) error {
	mc := c.newMultiCheck([]bucket.Request{*req}, budget)
	mc.groups = append(mc.groups, group{
		m: k.to, reqs: []int{0}, state: stateSent, isSilent: !k.isFinished, request: k.request, sent: k.sent,
		isFinished: k.isFinished, onEnd: k.onEnd,
	})
	if !k.isFinished {
		c.peers.OnError(k.to, protocol.ErrPeerSilent)
	}
	mc.renewAfterStall(ctx, k.sent)
	return storeOnlyDecision(d)(c.runMultiCheck(ctx, mc, k.expired))
}

// newTake returns an OpTake whose Timeout outlasts the budget, so that this node learns the outcome
// even after the caller gives up.
func (f *forwarder) newTake(now bucket.Instant, budget *retryBudget) *protocol.Request {
	q := f.peers.NewRequest(protocol.OpTake)
	f.setWaits(q, now, budget)
	q.Timeout = f.self.config.HolderWait
	return q
}

// awaitRequest waits until q is done. After ctx's error, the transport still owns q.
func awaitRequest(ctx context.Context, q *protocol.Request) error {
	end := ctx.Done()
	if end == nil { // a receive costs half as much as a select
		<-q.Finished()
		return nil
	}
	select {
	case <-q.Finished():
		return nil
	case <-end:
		return ctx.Err()
	}
}

// awaitRequestOrLate is awaitRequest, but also returns when q is late: past its Wait and MaxWait.
// The transport owns q until it is finished.
func awaitRequestOrLate(ctx context.Context, q *protocol.Request) (finished bool, err error) {
	select {
	case <-q.Finished():
		return true, nil
	case <-q.Overdue():
		return peers.IsFinished(q), nil
	case <-ctx.Done():
		return false, ctx.Err()
	}
}

// A Hop is one message to another node on behalf of a request. See Config.Trace.
type Hop struct {
	Peer      ring.Member    // the recipient
	Number    int            // redirects before this hop, from 0 to 2
	Op        protocol.Op    // OpTake for a check
	Checks    int            // number of requests in the message
	Partition ring.Partition // the partition of the first request
}

func (f *forwarder) traceRequest(ctx context.Context, q *protocol.Request, m *peers.Member) func(s protocol.ResponseStatus, err error) {
	if f.self.config.Trace == nil || len(q.Checks) == 0 {
		return nil
	}
	return f.self.config.Trace(ctx, Hop{Peer: m.ID, Number: int(q.Hop), Op: q.Op, Checks: len(q.Checks), Partition: q.Checks[0].Partition})
}

func traceResult(req *protocol.Request, err error) (protocol.ResponseStatus, error) {
	if err != nil {
		return protocol.Decided, err
	}
	return req.Response.Status, req.Err
}
