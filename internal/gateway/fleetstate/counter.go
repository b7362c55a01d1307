package fleetstate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
)

// A counter is a monotonic number, stored as a bucket's consumed tokens. Zero takes no memory.
//
// It has one bucket per generation in which it was written. That bucket refills, and so expires, at
// the end of the next generation. The value is the larger of the two newest buckets.
const (
	generation = 15 * 24 * time.Hour // generations are fixed periods, numbered from the Unix epoch

	// clockSkew delays writing a new generation until all nodes read it.
	clockSkew = time.Minute
)

// ErrFull means that a caller has too many counters.
var ErrFull = errors.New("too many objects are remembered for the caller")

// requestFor adds n to key's bucket in generation number. The limit's first window starts at the Unix epoch.
func requestFor(key string, number, size, n int64) bucket.Request {
	return bucket.Request{
		Key: key + "@" + strconv.FormatInt(number, 10), Cost: n, OnLost: bucket.Deny, Durability: bucket.Sync,
		Limit: bucket.Limit{Burst: size, Window: bucket.Fixed, Per: time.Duration(number+2) * generation},
	}
}

type counter struct {
	value  int64
	stored int64 // in the generation being written
}

// A Txn reads and writes counters from one goroutine. Writers must hold Lock.
type Txn struct {
	limiter       Limiter
	now           time.Time
	read, written int64 // the newest generation, and the one being written
	id            string
	counters      map[string]counter
	isDirty       bool
}

// NewTxn returns an empty transaction. id must be unique in the cluster.
func NewTxn(l Limiter, now time.Time, id string) *Txn {
	return &Txn{
		limiter: l, now: now, read: now.UnixNano() / int64(generation), written: now.Add(-clockSkew).UnixNano() / int64(generation),
		id: id, counters: map[string]counter{},
	}
}

// Began returns t's creation time.
func (t *Txn) Began() time.Time { return t.now }

// Load reads the counters with the given keys.
func (t *Txn) Load(ctx context.Context, keys []string) error {
	slices.Sort(keys)
	for some := range slices.Chunk(slices.Compact(keys), protocol.MaxChecks/2) {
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

// Get returns a loaded counter's value, or 0.
func (t *Txn) Get(key string) int64 { return t.counters[key].value }

// Raise raises a counter, which must be loaded or known to be 0.
func (t *Txn) Raise(key string, value int64) {
	if old := t.counters[key]; value > old.value {
		t.counters[key], t.isDirty = counter{value: min(value, bucket.MaxQuota), stored: old.stored}, true
	}
}

// Commit atomically writes all counters if any changed, so that they expire together. New buckets
// count toward maxAdded, the per-caller quota under the key payer.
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
	ds, err := t.limiter.CheckAll(ctx, rs) // waits for stalled holders
	switch {
	case err != nil || ds.Allowed():
		return err
	case !ds[0].Allowed && !ds[0].Degraded:
		return ErrFull
	}
	return fmt.Errorf("write %d buckets: %w", len(rs), protocol.ErrPeerLost)
}
