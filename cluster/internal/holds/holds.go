// Package holds tracks holds: charges that a check may still roll back. [Grants] is the holder's
// side, and [Refunds] the checking node's. Each has its own locks, and reaches the node only
// through [Config].
//
// A multi-limit check charges before it knows the outcome, and sends no commit message. So a holder
// finds out which holds are spent only when it matters:
//
//  1. A bucket denies a request that a refund of its holds would allow.
//  2. The holder responds with a ticket, and polls the nodes with holds until their checks end.
//  3. The request is retried with the ticket. If nothing was refunded, the denial is final. Later
//     holds do not delay that, even on a hot key.
package holds

import (
	"context"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/retry"
	"github.com/noriahq/noria/ring"
)

// An ID identifies a charge by its sender and the number in the peer request (Request.Hold), which is 0
// without a hold.
type ID struct {
	From   ring.Member
	Number uint64
}

// Attempt returns the name under which a store records the taken tokens.
func (id ID) Attempt() (a store.Attempt) {
	if id.Number != 0 {
		a = store.Attempt{Coordinator: max(ring.Hash(string(id.From)), 1), Number: id.Number}
	}
	return a
}

// A Clock measures the age of holds. It stops while no refund can arrive, and for timing.RefundFor
// afterward, but lags by at most timing.MaxHoldPause. It is not safe for concurrent use.
type Clock struct {
	at, lastCall, resumeAt bucket.Instant
}

// Advance returns the clock's time. A long gap between two calls is a stall, which also stops it.
// isSlow is whether the fence is extended, which hides the loss of a quorum for that long.
func (c *Clock) Advance(now bucket.Instant, hasQuorum, isSlow bool) bucket.Instant {
	if !hasQuorum || now.Sub(c.lastCall) > timing.MaxAttempt/2 {
		c.resumeAt = now + bucket.Instant(timing.RefundFor)
	}
	var lag time.Duration
	if now < c.resumeAt {
		lag = timing.MaxHoldPause
	} else if isSlow {
		lag = timing.MaxFence
	}
	c.at, c.lastCall = max(c.at, now-bucket.Instant(lag)), now
	return c.at
}

// Config has the package's dependencies. Now, Routes, Store and Peers.View are called with a lock
// held.
type Config struct {
	Now    func() bucket.Instant
	Routes interface {
		Route(p ring.Partition) (ring.Member, protocol.Term)
		MayHaveImportedHolds(now bucket.Instant) bool
	}
	Store interface {
		TakeFor(now bucket.Instant, items []store.Item, by store.Attempt) ([]store.Hold, error)
		ImportedHolds(now bucket.Instant, partition int, key string) map[store.Attempt]int64
	}
	Peers interface {
		View() *peers.View
		NewRequest(op protocol.Op) *protocol.Request
		ReleaseRequest(req *protocol.Request)
	}
	Tasks interface {
		Go(task func()) bool
		IsClosing() bool
	}

	// SendRefund sends r to the given holder. The result waits for the reply, and reports whether
	// the refund is complete.
	SendRefund func(to ring.Member, r *Refund) (await func(context.Context) bool)

	PeerWait, SlowWait time.Duration // timeouts for polling a silent and a slow node
	MinPause, MaxPause time.Duration // between two polls
}

// New returns both sides for one node. No refund is sent until Refunds.Run is called.
func New(c Config) (*Grants, *Refunds) {
	q := &Refunds{config: c, open: make(map[uint64]openHold)}
	q.queue = retry.New(retry.Config[Refund]{
		Capacity: maxRefunds, Batch: refundBatch, DropOldest: true, MinPause: minRefundPause, MaxPause: maxRefundPause, Expired: q.expire,
	})
	return &Grants{config: c, mayRefund: q.MayRefund}, q
}
