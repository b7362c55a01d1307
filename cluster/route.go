package cluster

import (
	"context"
	"sync"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/backlog"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/denials"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/holds"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/persist"
	"github.com/noriahq/noria/cluster/lease"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// A checker routes each check: to the local store, a lease, a cached denial, or the holder.
type checker struct {
	self      *localNode
	guard     *crash.Guard
	peers     *peers.Directory
	driver    *driver.Driver
	store     *store.Store
	journal   *persist.Journal
	forwarder *forwarder

	holder       *holder
	borrower     *lease.Borrower
	denials      *denials.Cache
	fallback     *fallback
	refunds      *holds.Refunds
	backlog      *backlog.Gate
	counts       counts
	watches      telemetry.Watches
	checkBatches sync.Pool // of *checkBatch
	multiChecks  sync.Pool // of *multiCheck
}

// Check decides req, and forwards it if another node holds its key. A denial is a Decision, not an
// error.
//
// If the holder is silent for Config.PeerWait, or slow or failing over for half a second,
// req.OnLost may admit req. Otherwise Check waits for the holder or its successor, for
// Config.HolderWait or until shortly before ctx's deadline, and then returns an Undecided Decision:
// a rejection that says nothing about the limit. A node that knows that it has no quorum applies
// req.OnLost immediately. Under overload, a bucket.Sync request is queued first, and may be Shed.
// By default, a quota or a limit with a ban is Sync, and Undecided while its spend is unknown.
//
// A holder's denial is cached until its RetryAfter, for at most a second, and hot keys are served
// from leased tokens. Both take about 100 ns and send no message.
//
// Errors wrap ErrNotReady, an error of bucket.Request.Check, or ctx's error. For a sliding limit or
// one with a ban, bucket.Share admits nothing.
func (n *Node) Check(ctx context.Context, req bucket.Request) (d bucket.Decision, err error) {
	isLocal := false
	defer func() {
		if !isLocal { // a local decision skips the cost of recover
			n.guard.OnRecover(recover(), &err)
		}
	}()
	v := n.peers.View()
	if v == nil {
		return d, ErrNotReady
	}
	bucket.ApplyDefaults(&req)
	h := ring.Hash(req.Key)
	p := v.Table.Partition(h)
	if n.driver.Holds(p) && !needsHold(&req) { // the fast path; a separate function would cost 4 ns
		if err := n.checker.takeLocal(p, &req, &d); err == nil {
			n.checker.counts.local.Add(d.Allowed)
			n.checker.recordWatched(h, &req, &d)
			isLocal = true
			return d, nil
		} else if !needsRetry(err) {
			return d, err
		}
	}
	err = n.checker.forwardCheck(ctx, h, p, &req, nil, &d)
	return d, err
}

// takeLocal decides r, which must need no hold (a refundable charge), in the local store. If that
// is not possible yet, or a nonzero ticket shows that refunds may reverse the denial, needsRetry is
// true of the error.
func (c *checker) takeLocal(p ring.Partition, r *bucket.Request, d *bucket.Decision) error {
	if r.Limit.Ban.First != 0 { // only Grants.Take can start a ban
		return errUncertain
	}
	now := c.self.now()
	if !c.driver.DecidesOn(now, &r.Limit) {
		return store.ErrMoved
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

// decideFromLeaseOrCache decides r without its holder if a lease or a cached denial allows that.
// The key has hash h, and d must be zero.
//
// When a cached denial expires, one caller refreshes it while the others wait here. That caller
// gets the denial as expired, and must pass it back to the cache with the holder's response. If
// mayWait is false, such a request stays undecided.
func (c *checker) decideFromLeaseOrCache(
	ctx context.Context, h uint64, r *bucket.Request, d *bucket.Decision, mayWait bool,
) (isDecided bool, expired *denials.Denial, err error) {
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
		*d, isDecided, expired = c.denials.Deny(ctx, h, r, c.forwarder.newRetryBudget(ctx, c.self.now()).deadline, !mayWait)
	}
	return isDecided, expired, nil
}

// recordDemand records the holder's decision, so that a hot key gets a lease.
func (c *checker) recordDemand(now bucket.Instant, h uint64, p ring.Partition, r *bucket.Request, d *bucket.Decision) {
	if !c.self.leaving.Load() {
		c.borrower.Record(now, h, p, r, d)
	}
	if c.borrower.Count() > 0 || !d.Allowed { // ticks renew leases, and detect stalls that outdate cached denials
		c.driver.Wake()
	}
}

// recordWatched records d if an operator is watching r's key, whose hash is h.
func (c *checker) recordWatched(h uint64, r *bucket.Request, d *bucket.Decision) {
	if c.watches.Any() {
		c.watches.Record(c.self.now(), h, r, d)
	}
}

// Peek returns the level of key's bucket under limit l, without charging it. If no token is left,
// RetryAfter is the time until the next one: see bucket.Decision.NextToken. Errors are those of
// Check.
func (n *Node) Peek(ctx context.Context, key string, l bucket.Limit) (bucket.Decision, error) {
	d, err := n.Check(ctx, bucket.Request{Key: key, Limit: l})
	if err == nil {
		d.RetryAfter = d.NextToken(&l)
	}
	return d, err
}
