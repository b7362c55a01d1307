package objects

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
)

// A cell is a number that only grows, stored as the tokens that are missing in a bucket. A cell of 0 takes no memory.
//
// Time is divided into generations. A cell has one bucket for each generation in which it was written, and that bucket is
// refilled, and so forgotten, at the end of the next generation. The cell's value is the larger one of its two newest buckets.
const (
	generation = 15 * 24 * time.Hour

	// clockSkew delays the writing of a new generation until all nodes read it.
	clockSkew = time.Minute
)

const (
	lockFor     = 2 * callWait           // lifetime of a lock whose owner has died
	callWait    = 5 * time.Second        // the longest time for one change
	hurriedWait = 500 * time.Millisecond // the same after a change has run out of time, until one has not
	retryPause  = 20 * time.Millisecond  // pause before a busy lock or a silent holder is asked again
)

// ErrFull is returned if a caller has as many cells as it may.
var ErrFull = errors.New("too many objects are remembered for the caller")

// requestFor returns the request that adds n to the bucket of a key in the generation with the given number. The first window of its
// limit begins with the Unix epoch.
func requestFor(key string, number, size, n int64) bucket.Request {
	return bucket.Request{
		Key: key + "@" + strconv.FormatInt(number, 10), Cost: n, OnLost: bucket.Deny, Durability: bucket.Sync,
		Limit: bucket.Limit{Burst: size, Window: bucket.Fixed, Per: time.Duration(number+2) * generation},
	}
}

// A cell is the state of a cell in a change.
type cell struct {
	value  int64
	stored int64 // the value in the generation that is written
}

// A change reads and writes cells. Only one goroutine uses it.
type change struct {
	book          *Book
	now           time.Time
	read, written int64 // numbers of the newest generation, and of the one that is written
	id            string
	locks         []bucket.Settlement
	cells         map[string]cell
	isDirty       bool
}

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

// newChange returns an empty change.
func (b *Book) newChange() *change {
	now := b.Now()
	return &change{
		book: b, now: now, read: now.UnixNano() / int64(generation), written: now.Add(-clockSkew).UnixNano() / int64(generation),
		id: b.NextID(), cells: map[string]cell{},
	}
}

// ask sends rs to the limiter until isDone accepts the answer, or until ctx ends.
func (c *change) ask(ctx context.Context, rs []bucket.Request, isDone func(bucket.Decisions) bool) (bucket.Decisions, error) {
	for {
		ds, err := c.book.Limiter.CheckAll(ctx, rs)
		if err != nil || isDone(ds) {
			return ds, err
		}
		timer := time.NewTimer(retryPause)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return nil, fmt.Errorf("wait for the holders of %d buckets: %w", len(rs), ctx.Err())
		}
	}
}

// isDecided reports whether the buckets themselves have answered.
func isDecided(ds bucket.Decisions) bool {
	return !slices.ContainsFunc(ds, func(d bucket.Decision) bool { return d.Degraded })
}

// lock waits until no other change has locked one of keys. The caller must call unlock, also after an error.
func (c *change) lock(ctx context.Context, keys []string) error {
	var rs []bucket.Request
	for _, key := range keys {
		rs = append(rs, bucket.Request{
			Key: key + "lock", Limit: bucket.Limit{Burst: 1, Window: bucket.Concurrency}, Cost: 1, Reserve: lockFor, OnLost: bucket.Deny,
		})
	}
	useNewID := func() { // a holder would repeat its denial of an ID
		id := c.book.NextID()
		c.locks = c.locks[:0]
		for i := range rs {
			rs[i].ID = id
			c.locks = append(c.locks, bucket.Settlement{Key: rs[i].Key, ID: id})
		}
	}
	useNewID()
	_, err := c.ask(ctx, rs, func(ds bucket.Decisions) bool {
		if !ds.Allowed() {
			useNewID()
		}
		return ds.Allowed()
	})
	return err
}

// unlock frees the locks of c. If that fails, they expire.
func (c *change) unlock(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_, _ = c.book.Limiter.Settle(ctx, c.locks...)
}

// load reads the cells with the given keys.
func (c *change) load(ctx context.Context, keys []string) error {
	slices.Sort(keys)
	for some := range slices.Chunk(slices.Compact(keys), cluster.MaxChecks/2) {
		var rs []bucket.Request
		for _, key := range some {
			rs = append(rs, requestFor(key, c.read-1, bucket.MaxQuota, 0), requestFor(key, c.read, bucket.MaxQuota, 0))
		}
		ds, err := c.ask(ctx, rs, isDecided)
		if err != nil {
			return err
		}
		for i, key := range some {
			values := [...]int64{bucket.MaxQuota - ds[2*i].Remaining, bucket.MaxQuota - ds[2*i+1].Remaining}
			c.cells[key] = cell{value: max(values[0], values[1]), stored: values[1-(c.read-c.written)]}
		}
	}
	return nil
}

// get returns the value of a cell that was loaded, or 0.
func (c *change) get(key string) int64 { return c.cells[key].value }

// raise raises a cell to value. The cell must have been loaded, unless it is known to be 0.
func (c *change) raise(key string, value int64) {
	if old := c.cells[key]; value > old.value {
		c.cells[key], c.isDirty = cell{value: min(value, bucket.MaxQuota), stored: old.stored}, true
	}
}

// commit writes all cells or none, if any has changed. The others move to the new generation with it, so that they are forgotten
// together. New buckets count towards the bound of the caller whose key is payer.
func (c *change) commit(ctx context.Context, payer string) error {
	if !c.isDirty {
		return nil
	}
	rs := []bucket.Request{requestFor(payer, c.written, c.book.MaxCells, 0)}
	for key, one := range c.cells {
		if one.value > one.stored {
			rs = append(rs, requestFor(key, c.written, bucket.MaxQuota, one.value-one.stored))
			if one.stored == 0 {
				rs[0].Cost++
			}
		}
	}
	if rs[0].Cost > c.book.MaxCells {
		return ErrFull
	}
	for i := range rs {
		rs[i].ID = c.id
	}
	ds, err := c.book.Limiter.CheckAll(ctx, rs) // it waits for silent holders
	switch {
	case err != nil || ds.Allowed():
		return err
	case !ds[0].Allowed && !ds[0].Degraded:
		return ErrFull
	}
	return fmt.Errorf("write %d buckets: %w", len(rs), cluster.ErrPeerLost)
}
