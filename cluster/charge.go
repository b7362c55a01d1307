package cluster

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/share"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/retry"
	"github.com/noriahq/noria/ring"
)

// Charge deducts a cost that was already incurred, even if it exceeds the bucket's level or burst.
// The bucket then admits nothing until the overdraft, which store.Store.Overdraw bounds, has
// refilled.
//
// The cost is charged once, even if ctx ends. If the holder times out, Charge returns nil and
// retries in the background; the cost is lost only if this node crashes first. An ID makes the call
// idempotent per Key. With Served and Reserve, the cost is reserved instead, for Settle.
//
// Errors wrap ErrNotReady, bucket.ErrFull, an error of bucket.Request.CheckGive, or protocol.ErrPeerLost if
// too many charges are pending.
func (n *Node) Charge(ctx context.Context, req bucket.Request) (err error) {
	defer n.guard.Catch(&err)
	v := n.peers.View()
	if v == nil {
		return ErrNotReady
	}
	if err := req.CheckGive(); err != nil || req.Cost == 0 {
		return err
	}
	bucket.ApplyDefaults(&req)
	if req.ID == "" {
		req.ID = store.NewCostID()
	}
	p := v.Table.Partition(ring.Hash(req.Key))
	err = n.charger.chargeHolder(ctx, share.Charge{Partition: p, Request: req})
	if err == nil || errors.Is(err, protocol.ErrInvalidRequest) || errors.Is(err, bucket.ErrFull) {
		return err
	}
	now := n.self.now()
	if !n.fallback.shares.AddCost(now, n.driver.LostSince(now, p), max(n.driver.Counted(), 1), p, &req) {
		return errors.Join(protocol.ErrPeerLost, err)
	}
	n.fallback.charges.Add(chargeRound{})
	return nil
}

// isPastCost reports whether an OpCharge comes from Node.Charge or one degraded request with an ID,
// as opposed to a reservation or the total of several degraded requests.
func isPastCost(r *bucket.Request) bool { return r.ID != "" && r.Reserve == 0 }

// A charger sends holders the cost of Node.Charge, and of requests admitted from a share: this
// node's fraction of a limit while its holder is lost.
type charger struct {
	self      *localNode
	guard     *crash.Guard
	peers     *peers.Directory
	driver    *driver.Driver
	forwarder *forwarder
	holder    *holder
	fallback  *fallback
	chargeNow chan struct{}

	shares *share.Shares
}

const (
	maxCharges           = 500 // per round
	maxConcurrentCharges = 64
)

// A chargeRound is a pending deliverSome call. The charges stay in the shares, which bound,
// aggregate and settle them.
type chargeRound struct{}

func newChargeQueue() *retry.Queue[chargeRound] {
	return retry.New(retry.Config[chargeRound]{Capacity: 1, Batch: 1})
}

func (c *charger) run(ctx context.Context) error {
	return c.fallback.charges.Run(ctx, func(ctx context.Context, round []chargeRound) []chargeRound {
		select {
		case <-ctx.Done():
			return nil
		case <-c.chargeNow:
		case <-time.After(timing.ChargeTick):
		}
		if c.deliverSome(ctx) {
			return round
		}
		return nil
	})
}

// hasDeliverable reports whether charges are pending, unless this node knows that it has no quorum.
func (c *charger) hasDeliverable() bool {
	return c.shares.Pending() > 0 && !c.driver.Outage().IsCertain()
}

// deliverSome sends up to maxCharges charges to responsive holders.
func (c *charger) deliverSome(ctx context.Context) (hasMore bool) {
	var all errgroup.Group
	all.SetLimit(maxConcurrentCharges)
	for _, charge := range c.shares.TakeCharges(maxCharges, c.fallback.isChargeable) {
		all.Go(func() error {
			defer c.guard.Catch(nil)
			if c.deliver(ctx, charge) != nil {
				c.shares.PutBack(charge)
			}
			return nil
		})
	}
	_ = all.Wait() // always nil
	return c.shares.Pending() > 0
}

// deliver sends the charge, and any settlement made in the meantime.
func (c *charger) deliver(ctx context.Context, charge share.Charge) error {
	if err := c.chargeHolder(ctx, charge); err != nil {
		return err
	}
	if s := c.shares.Delivered(charge); s != nil {
		if _, err := c.settleAtHolders(ctx, c.forwarder.newShortRetryBudget(ctx), *s); err != nil {
			return err
		}
		c.shares.Settled(charge)
	}
	return nil
}

func (c *charger) chargeHolder(ctx context.Context, charge share.Charge) error {
	req := c.peers.NewRequest(protocol.OpCharge)
	req.Checks = append(req.Checks, protocol.Check{Partition: charge.Partition, Request: charge.Request})
	budget := c.forwarder.newShortRetryBudget(ctx)
	err := c.forwarder.forwardToHolder(ctx, req, charge.Partition, &budget)
	if err == nil || errors.Is(err, errLocalHolder) { // after other errors the transport may still use the request
		c.peers.ReleaseRequest(req)
	}
	if errors.Is(err, errLocalHolder) {
		if now := c.self.now(); c.driver.IsHolder(charge.Partition) && c.driver.Decides(now) {
			return c.chargeLocal(ctx, now, &charge)
		}
	}
	return err
}

func (c *charger) chargeLocal(ctx context.Context, now bucket.Instant, charge *share.Charge) error {
	if err := c.holder.chargeLocal(now, charge.Partition, &charge.Request); err != nil || !isSyncCost(&charge.Request) {
		return err
	}
	var outcome bucket.Decision
	c.holder.replicateAll(ctx, []replica{
		{part: charge.Partition, op: protocol.OpCharge, req: &charge.Request, d: &outcome, end: now + bucket.Instant(c.forwarder.slowPeerWait())},
	})
	if outcome.Degraded {
		return protocol.ErrPeerSilent // the charge is repeated under its ID
	}
	return nil
}

// isSyncCost reports whether an OpCharge waits for replication. Retrying it requires an ID.
func isSyncCost(r *bucket.Request) bool { return r.Durability == bucket.Sync && isPastCost(r) }
