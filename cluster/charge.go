package cluster

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/retry"
	"github.com/noriahq/noria/cluster/share"
	"github.com/noriahq/noria/ring"
)

// Charge takes req.Cost from the bucket of req.Key, even if the bucket does not have that many
// tokens. It is for a cost that has already happened. The Cost may be more than the limit's burst.
// The bucket then admits nothing until it has paid back the debt; see bucket.Store.Overdraw for the
// most that it can owe.
//
// The cost is charged once, even if ctx ends. If the holder does not respond in time, Charge
// returns nil, and this node tries again until a holder has charged the cost. The cost is lost only
// if this node dies first. With an ID, a second Charge with the same ID and Key does nothing.
//
// An error wraps ErrNotReady, bucket.ErrFull, an error of bucket.Request.CheckGive, or ErrPeerLost
// if too many charges wait already.
func (n *Node) Charge(ctx context.Context, req bucket.Request) (err error) {
	defer n.guard.Catch(&err)
	v := n.peers.View()
	if v == nil {
		return ErrNotReady
	}
	if err := req.CheckGive(); err != nil || req.Cost == 0 {
		return err
	}
	if req.ID == "" {
		req.ID = bucket.NewCostID()
	}
	p := v.Table.Partition(ring.Hash(req.Key))
	err = n.charger.chargeHolder(ctx, share.Charge{Partition: p, Request: req})
	if err == nil || errors.Is(err, ErrAskInvalid) || errors.Is(err, bucket.ErrFull) {
		return err
	}
	now := n.self.now()
	if !n.fallback.shares.AddCost(now, n.driver.LostSince(now, p), max(n.driver.Counted(), 1), p, &req) {
		return errors.Join(ErrPeerLost, err)
	}
	n.fallback.charges.Add(chargeRound{})
	return nil
}

// isPastCost reports whether r, the request of an OpCharge, is a cost that has already happened:
// one of Node.Charge, or a request with an ID that a share admitted. The other charges of shares
// are totals, which have no ID, and reservations.
func isPastCost(r *bucket.Request) bool { return r.ID != "" && r.Reserve == 0 }

// A charger sends charges to holders: for requests that were admitted without them, and for costs
// that have already happened.
type charger struct {
	self      *self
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
	maxCharges           = 500 // the most charges in one round
	maxConcurrentCharges = 64
)

// A chargeRound is a pending call of deliverSome. The charges themselves stay in the shares, which
// bound them, sum them by key and apply later settlements.
type chargeRound struct{}

func newChargeQueue() *retry.Queue[chargeRound] {
	return retry.New(retry.Config[chargeRound]{Capacity: 1, Batch: 1})
}

// run delivers the charges of the shares until ctx ends.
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

// deliverSome delivers up to maxCharges charges to holders that respond, and reports whether any
// are left.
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
	_ = all.Wait() // no function returns an error
	return c.shares.Pending() > 0
}

// deliver charges the holder. If the request was settled in the meantime, it also sends the holder
// the settlement.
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

// chargeHolder charges the holder.
func (c *charger) chargeHolder(ctx context.Context, charge share.Charge) error {
	a := c.peers.NewAsk(OpCharge)
	a.Checks = append(a.Checks, Check{Partition: charge.Partition, Request: charge.Request})
	budget := c.forwarder.newShortRetryBudget(ctx)
	err := c.forwarder.forwardToHolder(ctx, a, charge.Partition, &budget)
	if err == nil || errors.Is(err, errLocalHolder) { // after other errors the transport may still use the Ask
		c.peers.ReleaseAsk(a)
	}
	if errors.Is(err, errLocalHolder) {
		if now := c.self.now(); c.driver.IsHolder(charge.Partition) && c.driver.Decides(now) {
			return c.chargeLocal(ctx, now, &charge)
		}
	}
	return err
}

// chargeLocal charges the local store, and waits for the replica if the charge needs one.
func (c *charger) chargeLocal(ctx context.Context, now bucket.Instant, charge *share.Charge) error {
	if err := c.holder.chargeLocal(now, charge.Partition, &charge.Request); err != nil || !isSyncCost(&charge.Request) {
		return err
	}
	var outcome bucket.Decision
	c.holder.replicateAll(ctx, []replica{{part: charge.Partition, op: OpCharge, req: &charge.Request, d: &outcome, end: now + bucket.Instant(c.forwarder.slowPeerWait())}})
	if outcome.Degraded {
		return ErrPeerSilent // the charge is repeated under its ID
	}
	return nil
}

// isSyncCost reports whether the response to r, the request of an OpCharge, waits for a replica.
// Only a charge with an ID can be repeated.
func isSyncCost(r *bucket.Request) bool { return r.Durability == bucket.Sync && isPastCost(r) }
