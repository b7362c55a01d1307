package cluster

import (
	"errors"
	"sync"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/commit"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/denials"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/holds"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/persist"
	"github.com/noriahq/noria/cluster/internal/writelog"
	"github.com/noriahq/noria/cluster/lease"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A holder decides the keys that this node owns, for local callers and for other nodes.
type holder struct {
	self      *localNode
	guard     *crash.Guard
	peers     *peers.Directory
	driver    *driver.Driver
	store     *store.Store
	journal   *persist.Journal
	forwarder *forwarder
	committer *commit.Committer
	chargeNow chan struct{}

	denials        *denials.Cache
	borrower       *lease.Borrower
	fallback       *fallback
	grants         *holds.Grants
	refunds        *holds.Refunds // of this node's own checks
	denialExpiries denialExpiries
	writes         writelog.Log
	credits        atomic.Uint64 // counts increases of any bucket other than by refill
	batches        sync.Pool     // of *localBatch
}

// errUncertain means that other checks may still refund the missing tokens. Package holds tracks
// those refundable charges (holds), and marks such a denial with a nonzero ticket: see
// protocol.Response.Ticket.
var errUncertain = errors.New("other checks hold the missing tokens")

// needsRetry reports whether the error of a local take calls for the full retry path.
func needsRetry(err error) bool {
	return errors.Is(err, store.ErrMoved) || errors.Is(err, errUncertain)
}

const batchSize = 8

type localBatch struct {
	reqs  [batchSize]bucket.Request
	items [batchSize]store.Item
}

// newBatch returns a pooled buffer, which the caller clears and puts back.
func (h *holder) newBatch() *localBatch {
	if b, ok := h.batches.Get().(*localBatch); ok {
		return b
	}
	return new(localBatch)
}

// takeAllLocal is the fast path of CheckAll (see BenchmarkCheckAllLocal). It returns nil and
// charges nothing unless all keys are local, none needs a replica or has a ban or DenyAll, no
// partition has just moved, and any denial is certain. The store validates reqs.
func (h *holder) takeAllLocal(reqs []bucket.Request) (bucket.Decisions, error) {
	v := h.peers.View()
	if v == nil || len(reqs) == 0 || len(reqs) > batchSize {
		return nil, nil
	}
	var parts [batchSize]ring.Partition
	for i := range reqs {
		parts[i] = v.Table.Partition(ring.Hash(reqs[i].Key))
		if reqs[i].Durability == bucket.Sync || !reqs[i].Limit.Window.IsAsked() || !h.driver.Holds(parts[i]) || reqs[i].Limit.HasBan() {
			return nil, nil
		}
	}
	now := h.self.now()
	for i := range reqs {
		if !h.driver.DecidesOn(now, &reqs[i].Limit) {
			return nil, nil
		}
	}
	b := h.newBatch()
	items := b.items[:len(reqs)]
	for i := range reqs {
		b.reqs[i] = reqs[i]
		items[i] = store.Item{Partition: int(parts[i]), Request: &b.reqs[i]}
	}
	_, err := h.store.TakeAll(now, items, false)
	if err == nil && h.grants.TicketForAll(now, items, 0) != 0 {
		err = errUncertain
	}
	ds := make(bucket.Decisions, len(reqs))
	for i := range items {
		ds[i] = items[i].Decision
		ds[i].Node = string(h.self.name)
	}
	clear(items)
	clear(b.reqs[:len(reqs)])
	h.batches.Put(b)
	switch {
	case needsRetry(err):
		return nil, nil
	case err != nil:
		return nil, err
	}
	return ds, nil
}

// refundLocal refunds taken and the store's recorded charges for checks. It returns false if a
// partition has moved.
func (h *holder) refundLocal(now bucket.Instant, id holds.ID, checks []protocol.Check, taken []store.Hold) bool {
	h.store.Refund(now, taken)
	all, by := true, id.Attempt()
	for i := range checks {
		if c := &checks[i]; h.store.Cancel(now, int(c.Partition), &c.Request, by) != nil {
			all = false
		}
	}
	h.credits.Add(1)
	h.grants.OnRefund(h.self.now(), checks)
	for i := range checks {
		if c := &checks[i]; h.denialExpiries.has(now, c.Request.Key) {
			h.invalidateUnlessBlocked(now, c.Partition, c.Request.Key)
		}
	}
	return all
}

// settleLocal applies s, or returns the current round if it is not for that: see store.Store.SettleIf.
func (h *holder) settleLocal(
	now bucket.Instant, p ring.Partition, s *bucket.Settlement, round store.IfRound,
) (settled bucket.Settled, current uint64, dropped <-chan struct{}, err error) {
	settled, current, err = h.store.SettleIf(now, int(p), s, round)
	if err == nil && current == 0 && freesTokens(s, settled) {
		dropped = h.onCredit(now, p, s.Key)
	}
	return settled, current, dropped, err
}

func freesTokens(s *bucket.Settlement, result bucket.Settled) bool {
	return result.Charged < result.Reserved || s.Outcome == bucket.Cleared
}

func (h *holder) chargeLocal(now bucket.Instant, p ring.Partition, r *bucket.Request) error {
	if isPastCost(r) {
		return h.store.Overdraw(now, int(p), r)
	}
	return h.store.Charge(now, int(p), r)
}

func (h *holder) creditOrDrain(
	now bucket.Instant, op protocol.Op, p ring.Partition, r *bucket.Request,
) (d bucket.Decision, dropped <-chan struct{}, err error) {
	if op == protocol.OpDrain {
		// A drain cannot be repeated, so it begins no ban while any token may still be refunded.
		r.Tentative = r.Limit.HasBan() && h.grants.TicketFor(now, p, r, &bucket.Decision{Remaining: r.Cost - 1}, 0) != 0
		_, d, err = h.store.Drain(now, int(p), r)
		return d, nil, err
	}
	given, d, err := h.store.Credit(now, int(p), r)
	if err == nil && given != 0 {
		dropped = h.onCredit(now, p, r.Key)
	}
	return d, dropped, err
}
