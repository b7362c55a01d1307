package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A forwarder sends requests to holders, following redirects and failovers.
type forwarder struct {
	self   *localNode
	peers  *peers.Directory
	driver *driver.Driver

	lastHold atomic.Uint64 // the last ID given to a refundable charge or a lease renewal
}

var errLocalHolder = errors.New("this node is the holder")

// forwardToHolder sends q, which is not an OpTake, to p's holder. It retries within the budget,
// unless q is not idempotent and may have been executed.
//
// It returns errLocalHolder, a Transport error, or ctx's error, after which the transport still owns q.
func (f *forwarder) forwardToHolder(ctx context.Context, q *protocol.Request, p ring.Partition, budget *retryBudget) error {
	f.driver.Wake() // the response may bring a lease, which ticks renew
	var previous ring.Member
	for q.Hop = 0; ; {
		v := f.peers.View()
		if v == nil {
			return ErrNotReady
		}
		holder, _ := f.driver.Route(p)
		if holder == f.self.name {
			return errLocalHolder
		}
		var err error
		if m := v.Member(holder); m != nil {
			if err := f.forwardToMember(ctx, q, m, budget); err != nil {
				return err
			}
			switch reply := f.peers.Classify(m, q); reply {
			case peers.Decided, peers.Rejected:
				return protocol.ResponseError(q)
			case peers.NotHolder:
				isRedirected := f.onNotHolder(m.ID, q, previous)
				previous = m.ID
				if isRedirected && q.Hop < maxRedirects {
					q.Hop++
					continue
				}
			default:
				err = q.Err
				if ctx.Err() != nil || !f.mayResend(q, m, budget, reply) {
					return err
				}
			}
		}
		q.Hop = 0
		if !f.awaitHolder(ctx, budget) {
			return noHolderError(ctx, p, err)
		}
	}
}

// noHolderError returns the error for an exhausted retry budget. err is the last attempt's, or nil.
func noHolderError(ctx context.Context, p ring.Partition, err error) error {
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		return err
	}
	return fmt.Errorf("%w: partition %d has no holder yet", protocol.ErrPeerLost, p)
}

func (f *forwarder) mayResend(q *protocol.Request, m *peers.Member, budget *retryBudget, reply peers.Reply) bool {
	switch {
	case reply == peers.Malformed:
		return false
	case reply == peers.Gone:
		f.onExit(m.ID, q)
		return true
	}
	return (q.Unsent || isIdempotent(q)) && (budget.waitsForSilent || f.hasJustClosed(m, q.Err))
}

func (f *forwarder) forwardToMember(ctx context.Context, q *protocol.Request, m *peers.Member, budget *retryBudget) error {
	sent := f.self.now()
	f.setWaits(q, sent, budget)
	q.Response, q.Unsent = protocol.Response{}, false
	onEnd := f.traceRequest(ctx, q, m)
	m.Conn.Send(q)
	err := awaitRequest(ctx, q)
	if onEnd != nil {
		onEnd(traceResult(q, err))
	}
	if err != nil {
		return err
	}
	f.recordHealth(m, q, sent)
	return nil
}

// recordHealth updates m's health from the outcome of q, unless m is only slow with sync work.
func (f *forwarder) recordHealth(m *peers.Member, q *protocol.Request, sent bucket.Instant) {
	isSync := q.Op == protocol.OpSettle || q.Checks[0].Request.Durability == bucket.Sync
	isLoaded := errors.Is(q.Err, protocol.ErrPeerBusy) || errors.Is(q.Err, protocol.ErrPeerSilent) && peers.IsSlow(f.self.now().Sub(sent), q.MaxWait)
	if !isSync || !isLoaded {
		f.peers.RecordHealth(m, q)
	}
}

// awaitSlowRequest is peers.AwaitLate for a request that may wait for m's heir or disk. It reports
// whether q has finished.
func (f *forwarder) awaitSlowRequest(ctx context.Context, m *peers.Member, q *protocol.Request, sent bucket.Instant, isWanted func() bool) bool {
	return peers.AwaitLate(ctx.Done(), q, func() {
		if !peers.IsSlow(f.self.now().Sub(sent), q.MaxWait) {
			f.peers.OnError(m, protocol.ErrPeerSilent)
		}
	}, isWanted)
}

func isIdempotent(q *protocol.Request) bool {
	for i := range q.Checks {
		if r := &q.Checks[i].Request; r.ID == "" && r.Cost != 0 {
			return false
		}
	}
	return q.Hold == 0 && q.Serial == 0
}

// hasJustClosed reports whether m has probably just exited, so that failover is imminent.
func (f *forwarder) hasJustClosed(m *peers.Member, err error) bool {
	now := f.self.now()
	return errors.Is(err, protocol.ErrPeerLost) && now.Sub(m.LostSince(now)) < timing.HeirWait
}

// isReplaced reports whether p has moved from the unresponsive m to a holder not known to be lost.
func (f *forwarder) isReplaced(p ring.Partition, m *peers.Member) bool {
	next, _ := f.driver.Route(p)
	return next != m.ID && f.driver.HasResponsiveHolder(p)
}

// onNotHolder updates the routes from a NotHolder response, and reports whether an immediate retry
// is useful. previous is the member that was tried before from, or "".
func (f *forwarder) onNotHolder(from ring.Member, q *protocol.Request, previous ring.Member) (isRedirected bool) {
	p := q.Checks[0].Partition
	if slices.ContainsFunc(q.Checks, func(c protocol.Check) bool { return c.Partition != p }) {
		return true // the response does not say which partition, so each is retried separately
	}
	f.driver.Step(func(c *core.Core, now bucket.Instant) {
		c.RecordRedirect(p, q.Response.Holder, q.Response.Term)
		isLoop := previous != "" && previous != from && q.Response.Holder == previous // the two name each other
		if isLoop {
			c.ClearRedirect(p)
		}
		if next, _ := c.Route(p); isLoop || next == from || q.Response.Holder == "" {
			core.RouteAround(c, now, p, from)
		}
	})
	next, _ := f.driver.Route(p)
	return next != from && next != previous && next != ""
}

// onExit tells the core that m has exited or left, so that q's partitions are routed elsewhere.
func (f *forwarder) onExit(m ring.Member, q *protocol.Request) {
	f.driver.Step(func(c *core.Core, _ bucket.Instant) {
		for i := range q.Checks {
			c.Lost(q.Checks[i].Partition, m)
		}
	})
}

// isDeniedByStartup reports whether dec is a denial only because this node is starting and p has
// never had a holder. The key is then unused, so the caller gets ErrNotReady instead.
func (f *forwarder) isDeniedByStartup(p ring.Partition, dec *bucket.Decision) bool {
	if dec.Allowed || f.self.config.Role == RoleGateway || f.self.hasServed() { // a gateway without holders applies OnLost
		return false
	}
	_, term := f.driver.Route(p)
	return term == 0
}
