// Package objects remembers what was charged for objects that outlive their calls, such as background responses and the sessions of
// agents, so that any gateway of a fleet charges their usage once.
//
// It keeps its numbers in counters of package fleetstate. An object takes
// about ten buckets, and is forgotten 15 to 30 days after its last change.
package objects

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket/usage"
	"github.com/noriahq/noria/transport/gateway/internal/fleetstate"
	"github.com/noriahq/noria/transport/gateway/llm"
)

// A Book is a gateway's access to the objects of the fleet. All exported fields are required. Its methods are safe for concurrent use. Each waits
// some seconds at most for a silent holder, and changes nothing if it returns an error.
type Book struct {
	Limiter  fleetstate.Limiter
	Now      func() time.Time
	NextID   func() string // returns an ID for requests that is unique in the fleet
	MaxCells int64         // buckets that one caller may add in 15 days

	isHurried atomic.Bool // the last change ran out of time
}

const (
	lockFor     = 2 * callWait           // lifetime of a lock whose owner has died
	callWait    = 5 * time.Second        // the longest time for one change
	hurriedWait = 500 * time.Millisecond // the same after a change has run out of time, until one has not
)

// begin returns the context for a change, and a function to call at its end. A holder that is being replaced is worth waiting for. But
// a gateway that is cut off must not delay each event of a stream by that time.
func (b *Book) begin(ctx context.Context) (_ context.Context, end func()) {
	wait := callWait
	if b.isHurried.Load() {
		wait = hurriedWait
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	return ctx, func() {
		b.isHurried.Store(ctx.Err() != nil)
		cancel()
	}
}

// newTxn returns an empty transaction. The cells of objects are its counters.
func (b *Book) newTxn() *fleetstate.Txn { return fleetstate.NewTxn(b.Limiter, b.Now(), b.NextID()) }

// An Owner is a caller on a route. It knows only the objects on which it has started work there.
type Owner struct{ Route, Caller string }

// keyOf returns the key of o's object with the given ID.
func (o Owner) keyOf(id string) string { return fleetstate.Key("object", o.Route, o.Caller, id) }

// SlotKey returns a key for a limit of concurrency that is o's own.
func (o Owner) SlotKey() string { return fleetstate.Key("slot", o.Route, o.Caller) }

// payer returns the key of the bucket that bounds o's cells.
func (o Owner) payer() string { return fleetstate.Key("caller", o.Caller) }

// A Due is usage of an object that has to be charged.
type Due struct {
	Model  string // the model that the first request for the object named
	Maker  string // the model that the answer names, or empty
	Region string // the inference region that the answer names, or empty
	Charge usage.Counts

	// Estimate was charged at the time Since, or later, and Charge replaces it.
	Estimate usage.Counts
	Since    time.Time

	key string // of the object
}

// paidKey returns the key that is known if the bucket with the given key has paid an estimate for the object.
func paidKey(object, bucketKey string) string { return fleetstate.Key("paid", object, bucketKey) }

// HavePaid reports for each of the keys of buckets whether that bucket has paid d.Estimate. The request that brings the usage may have
// other buckets than the first one had, for example if it comes from another address.
func (b *Book) HavePaid(ctx context.Context, d *Due, buckets []string) ([]bool, error) {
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

// childrenCells has the sum of a parent's usage that its known objects and its calls have reported.
const childrenCells = "children"

// findKnown returns the value of the knownCell for each of keys.
func (b *Book) findKnown(ctx context.Context, keys []string) (map[string]int64, error) {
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

// update locks the objects in keys, loads them and the further cells, calls edit, and writes the result.
func (b *Book) update(ctx context.Context, payer string, keys, further []string, edit func(*fleetstate.Txn) error) error {
	keys = slices.Compact(slices.Sorted(slices.Values(keys)))
	c := b.newTxn()
	unlock, err := fleetstate.Lock(ctx, b.Limiter, b.NextID, keys, lockFor)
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

// Start records the work of r, the result of a call that named the given model and is charged to the given buckets. It returns the
// cost of the call in place of r's parts. That is the same, unless these are the running total of a known object.
func (b *Book) Start(ctx context.Context, o Owner, model string, buckets []string, r *llm.Result) (Due, error) {
	ctx, end := b.begin(ctx)
	defer end()
	w, due := r.Work, Due{Model: model, Charge: r.Counts()}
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
	if r.Basis != llm.Reported && due.Charge != (usage.Counts{}) {
		for _, key := range buckets {
			paid = append(paid, paidKey(keys[0], key)+knownCell)
		}
	}
	changed := due
	err := b.update(ctx, o.payer(), keys, append(further, paid...), func(c *fleetstate.Txn) error {
		own := record{c, keys[0]}
		if w.ID != "" && w.IsNew && own.isKnown() {
			return nil // the upstream repeats IDs, or lets clients choose them, so the usage of one call cannot stand for another
		}
		own.start(model)
		switch {
		case r.Basis != llm.Reported:
			own.addEstimate(&changed.Charge)
			for _, key := range paid {
				c.Raise(key, 1)
			}
		case w.IsTotal:
			changed = own.reach(&changed.Charge, true)
		default:
			own.add(chargedCell, &changed.Charge)
		}
		if w.Parent == "" {
			return nil
		}
		parent := record{c, keys[len(keys)-1]}
		if parent != own {
			parent.start(model)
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
