package fleetstate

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

// A counter is a number that only grows, stored as the tokens that are missing in a bucket. A counter of 0 takes no memory.
//
// Time is divided into generations. A counter has one bucket for each generation in which it was written, and that bucket is
// refilled, and so forgotten, at the end of the next generation. The counter's value is the larger one of its two newest buckets.
const (
	generation = 15 * 24 * time.Hour

	// clockSkew delays the writing of a new generation until all nodes read it.
	clockSkew = time.Minute
)

// ErrFull is returned if a caller has as many counters as it may.
var ErrFull = errors.New("too many objects are remembered for the caller")

// requestFor returns the request that adds n to the bucket of a key in the generation with the given number. The first window of its
// limit begins with the Unix epoch.
func requestFor(key string, number, size, n int64) bucket.Request {
	return bucket.Request{
		Key: key + "@" + strconv.FormatInt(number, 10), Cost: n, OnLost: bucket.Deny, Durability: bucket.Sync,
		Limit: bucket.Limit{Burst: size, Window: bucket.Fixed, Per: time.Duration(number+2) * generation},
	}
}

// A counter is the state of a counter in a Txn.
type counter struct {
	value  int64
	stored int64 // the value in the generation that is written
}

// A Txn reads and writes counters. Only one goroutine uses it. Writers exclude each other with Lock.
type Txn struct {
	limiter       Limiter
	now           time.Time
	read, written int64 // numbers of the newest generation, and of the one that is written
	id            string
	counters      map[string]counter
	isDirty       bool
}

// NewTxn returns an empty transaction. Its id must be unique in the fleet.
func NewTxn(l Limiter, now time.Time, id string) *Txn {
	return &Txn{
		limiter: l, now: now, read: now.UnixNano() / int64(generation), written: now.Add(-clockSkew).UnixNano() / int64(generation),
		id: id, counters: map[string]counter{},
	}
}

// Began returns the time at which t was created.
func (t *Txn) Began() time.Time { return t.now }

// Load reads the counters with the given keys.
func (t *Txn) Load(ctx context.Context, keys []string) error {
	slices.Sort(keys)
	for some := range slices.Chunk(slices.Compact(keys), cluster.MaxChecks/2) {
		var rs []bucket.Request
		for _, key := range some {
			rs = append(rs, requestFor(key, t.read-1, bucket.MaxQuota, 0), requestFor(key, t.read, bucket.MaxQuota, 0))
		}
		ds, err := checkUntil(ctx, t.limiter, rs, isDecided)
		if err != nil {
			return err
		}
		for i, key := range some {
			values := [...]int64{bucket.MaxQuota - ds[2*i].Remaining, bucket.MaxQuota - ds[2*i+1].Remaining}
			t.counters[key] = counter{value: max(values[0], values[1]), stored: values[1-(t.read-t.written)]}
		}
	}
	return nil
}

// Get returns the value of a counter that was loaded, or 0.
func (t *Txn) Get(key string) int64 { return t.counters[key].value }

// Raise raises a counter to value. The counter must have been loaded, unless it is known to be 0.
func (t *Txn) Raise(key string, value int64) {
	if old := t.counters[key]; value > old.value {
		t.counters[key], t.isDirty = counter{value: min(value, bucket.MaxQuota), stored: old.stored}, true
	}
}

// Commit writes all counters or none, if any has changed. The others move to the new generation with it, so that they are forgotten
// together. New buckets count towards maxAdded, the bound of the caller whose key is payer.
func (t *Txn) Commit(ctx context.Context, payer string, maxAdded int64) error {
	if !t.isDirty {
		return nil
	}
	rs := []bucket.Request{requestFor(payer, t.written, maxAdded, 0)}
	for key, one := range t.counters {
		if one.value > one.stored {
			rs = append(rs, requestFor(key, t.written, bucket.MaxQuota, one.value-one.stored))
			if one.stored == 0 {
				rs[0].Cost++
			}
		}
	}
	if rs[0].Cost > maxAdded {
		return ErrFull
	}
	for i := range rs {
		rs[i].ID = t.id
	}
	ds, err := t.limiter.CheckAll(ctx, rs) // it waits for silent holders
	switch {
	case err != nil || ds.Allowed():
		return err
	case !ds[0].Allowed && !ds[0].Degraded:
		return ErrFull
	}
	return fmt.Errorf("write %d buckets: %w", len(rs), cluster.ErrPeerLost)
}
