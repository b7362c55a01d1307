package fleetstate

import (
	"context"
	"crypto/rand"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
)

const maxTaken = 100_000 // claims that a gateway remembers

// A Once decides which gateway reports a threshold: the one that takes the only token of a bucket. It is safe for concurrent use.
type Once struct {
	limiter Limiter

	mu        sync.Mutex
	taken     map[string]struct{} // IDs of thresholds that this or another gateway has claimed; guarded by mu
	requestID string              // makes the retry of an undecided claim idempotent; guarded by mu
}

// NewOnce returns a Once whose claims are in the buckets of l.
func NewOnce(l Limiter) *Once {
	return &Once{limiter: l, requestID: rand.Text(), taken: map[string]struct{}{}}
}

// Claim claims id until the given time, or forever if that is zero. isOurs is true for one call in the whole fleet. If isDecided is
// false, the holder has not answered, and the caller should try again.
func (o *Once) Claim(ctx context.Context, id string, until time.Time) (isOurs, isDecided bool) {
	limit := bucket.Limit{Burst: 1}
	if !until.IsZero() { // the first window begins with the Unix epoch; after it, the holder forgets the bucket
		limit.Window, limit.Per = bucket.Fixed, time.Duration(until.UnixNano())
	}
	o.mu.Lock()
	_, isTaken := o.taken[id]
	r := bucket.Request{Key: keyparts.ThresholdPrefix + id, Limit: limit, Cost: 1, ID: o.requestID, OnLost: bucket.Deny, Durability: bucket.Sync}
	o.mu.Unlock()
	if isTaken {
		return false, true
	}
	ds, err := o.limiter.CheckAll(ctx, []bucket.Request{r}) // unlike Check, it leaves bookkeeping out of the counts of decisions
	if err != nil || ds[0].Degraded {
		return false, false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.taken) >= maxTaken {
		clear(o.taken)
		o.requestID = rand.Text() // with the old one, a holder would allow a forgotten claim again
	}
	o.taken[id] = struct{}{}
	return ds[0].Allowed, true
}
