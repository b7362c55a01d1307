// Package objects records charges for provider-side objects that outlive their calls, such as
// background responses and agent sessions, so that a cluster charges their usage once.
//
// An object takes about ten fleetstate counters, called cells, and expires 15 to 30 days after its
// last change.
package objects

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/internal/gateway/fleetstate"
	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/money"
)

// A Store accesses the cluster's objects. All exported fields are required. Its methods are safe
// for concurrent use, wait at most seconds for a stalled holder, and change nothing on error.
type Store struct {
	Limiter  fleetstate.Limiter
	Now      func() time.Time
	NextID   func() string // must be unique in the cluster
	MaxCells int64         // buckets that one caller may add in 15 days

	timedOut atomic.Bool // the last operation timed out
}

const (
	lockTTL        = 2 * opTimeout
	opTimeout      = 5 * time.Second
	shortOpTimeout = 500 * time.Millisecond // while timedOut
)

// begin sets an operation's timeout. A failover is worth waiting for, but a partitioned gateway
// must not delay every stream event that long.
func (b *Store) begin(ctx context.Context) (_ context.Context, end func()) {
	wait := opTimeout
	if b.timedOut.Load() {
		wait = shortOpTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	return ctx, func() {
		b.timedOut.Store(ctx.Err() != nil)
		cancel()
	}
}

func (b *Store) newTxn() *fleetstate.Txn { return fleetstate.NewTxn(b.Limiter, b.Now(), b.NextID()) }

// An Owner is a caller on a route. It sees only objects on which it started work.
type Owner struct{ Route, Caller string }

func (o Owner) keyOf(id string) string { return fleetstate.Key("object", o.Route, o.Caller, id) }

// SlotKey returns o's private concurrency limit key.
func (o Owner) SlotKey() string { return fleetstate.Key("slot", o.Route, o.Caller) }

// quotaKey names the bucket that bounds o's cells.
func (o Owner) quotaKey() string { return fleetstate.Key("caller", o.Caller) }

// A Due is an object's uncharged usage.
type Due struct {
	Model       string // from the object's first request
	OwnModel    string // its account's name for that, or empty
	ServedModel string // from the response, or empty
	Region      string // from the response, or empty
	Charge      money.Counts

	// Charge replaces Estimate, which was charged no earlier than Since.
	Estimate money.Counts
	Since    time.Time

	key string // of the object
}

// paidKey marks a bucket as having paid the object's estimate.
func paidKey(object, bucketKey string) string { return fleetstate.Key("paid", object, bucketKey) }

// HavePaid reports which buckets paid d.Estimate. The request that brings the usage may have
// different ones, for example from another address.
func (b *Store) HavePaid(ctx context.Context, d *Due, buckets []string) ([]bool, error) {
	ctx, end := b.begin(ctx)
	defer end()
	keys, paid := make([]string, len(buckets)), make([]bool, len(buckets))
	for i := range buckets {
		keys[i] = paidKey(d.key, buckets[i])
	}
	known, err := b.findKnown(ctx, keys)
	for i := range paid {
		paid[i] = known[keys[i]] > 0
	}
	return paid, err
}

// childrenCells sums the usage reported by a parent's known objects and calls.
const childrenCells = "children"

// findKnown returns each key's knownCell.
func (b *Store) findKnown(ctx context.Context, keys []string) (map[string]int64, error) {
	c, cells := b.newTxn(), make([]string, len(keys))
	for i, key := range keys {
		cells[i] = key + knownCell
	}
	if err := c.Load(ctx, cells); err != nil {
		return nil, err
	}
	known := map[string]int64{}
	for _, key := range keys {
		known[key] = c.Get(key + knownCell)
	}
	return known, nil
}

// update runs edit in a transaction that locks keys and also loads further.
func (b *Store) update(ctx context.Context, payer string, keys, further []string, edit func(*fleetstate.Txn) error) error {
	keys = slices.Compact(slices.Sorted(slices.Values(keys)))
	c := b.newTxn()
	unlock, err := fleetstate.Lock(ctx, b.Limiter, b.NextID, keys, lockTTL)
	defer unlock()
	if err != nil {
		return err
	}
	if err := loadRecords(ctx, c, keys, further); err != nil {
		return err
	}
	if err := edit(c); err != nil {
		return err
	}
	for _, key := range keys {
		c.Raise(key+sizeCell, record{c, key}.size())
	}
	return c.Commit(ctx, payer, b.MaxCells)
}

// Start records the work that r started, charged to buckets. It returns the call's cost, which
// equals r's parts unless they are a known object's running total. ownModel may be empty.
func (b *Store) Start(ctx context.Context, o Owner, model, ownModel string, buckets []string, r *llm.Result) (Due, error) {
	ctx, end := b.begin(ctx)
	defer end()
	w, due := r.Work, Due{Model: model, OwnModel: ownModel, Charge: r.Counts()}
	var keys, further []string
	if w.ID != "" {
		keys = append(keys, o.keyOf(w.ID))
	}
	if w.Parent != "" {
		keys = append(keys, o.keyOf(w.Parent))
		further = appendCounts(further, o.keyOf(w.Parent)+childrenCells)
	}
	if w.IsOver {
		if known, err := b.findKnown(ctx, keys); err != nil || known[keys[0]] == 0 {
			return due, err
		}
	}
	var paid []string
	if r.Basis != llm.Reported && due.Charge != (money.Counts{}) {
		for _, key := range buckets {
			paid = append(paid, paidKey(keys[0], key)+knownCell)
		}
	}
	changed := due
	err := b.update(ctx, o.quotaKey(), keys, append(further, paid...), func(c *fleetstate.Txn) error {
		own := record{c, keys[0]}
		if w.ID != "" && w.IsNew && own.isKnown() {
			return nil // IDs are reused or client-chosen, so calls cannot be deduplicated
		}
		own.start(model, ownModel)
		switch {
		case r.Basis != llm.Reported:
			own.addEstimate(&changed.Charge)
			for _, key := range paid {
				c.Raise(key, 1)
			}
		case w.IsTotal:
			changed = own.advanceTo(&changed.Charge, true)
		default:
			own.add(chargedCell, &changed.Charge)
		}
		if w.Parent == "" {
			return nil
		}
		parent := record{c, keys[len(keys)-1]}
		if parent != own {
			parent.start(model, ownModel)
		}
		if r.Basis == llm.Reported {
			parent.add(childrenCells, &changed.Charge)
			if parent != own {
				parent.add(chargedCell, &changed.Charge)
			}
		}
		return nil
	})
	if err != nil {
		return due, err
	}
	return changed, nil
}
