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

// A Once elects the gateway that reports a threshold: whichever takes a bucket's only token. It is
// safe for concurrent use.
type Once struct {
	limiter Limiter

	mu        sync.Mutex
	taken     map[string]struct{} // guarded by mu; claimed by any gateway
	requestID string              // guarded by mu; makes retries idempotent
}

// NewOnce returns a Once whose claims are in the buckets of l.
func NewOnce(l Limiter) *Once {
	return &Once{limiter: l, requestID: rand.Text(), taken: map[string]struct{}{}}
}

// Claim claims id until the given time, or forever if zero. isOurs is true once per cluster. If
// isDecided is false, the holder did not respond; retry.
func (o *Once) Claim(ctx context.Context, id string, until time.Time) (isOurs, isDecided bool) {
	limit := bucket.Limit{Burst: 1}
	if !until.IsZero() { // the first window runs from the Unix epoch to until
		limit.Window, limit.Per = bucket.Fixed, time.Duration(until.UnixNano())
	}
	o.mu.Lock()
	_, isTaken := o.taken[id]
	r := bucket.Request{
		Key: keyparts.ThresholdPrefix + id, Limit: limit, Cost: 1, ID: o.requestID,
		OnLost: bucket.Deny, Durability: bucket.Sync, ColdStart: bucket.Full,
	}
	o.mu.Unlock()
	if isTaken {
		return false, true
	}
	ds, err := o.limiter.CheckAll(ctx, []bucket.Request{r}) // unlike Check, not counted in decision metrics
	if err != nil || ds[0].Degraded {
		return false, false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.taken) >= maxTaken {
		clear(o.taken)
		o.requestID = rand.Text() // otherwise a holder would replay a forgotten claim
	}
	o.taken[id] = struct{}{}
	return ds[0].Allowed, true
}
