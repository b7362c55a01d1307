package fleetstate

import (
	"context"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A hint's value is stored as a bucket's consumed tokens. Each generation, a fixed 30-minute
// period, has its own bucket, which expires when the next generation ends. The payer key is a
// per-caller quota that bounds writes.

const hintGeneration = 30 * time.Minute

// A Hint is a short-lived counter without locking or synchronous replication. The zero value is unknown.
type Hint struct {
	Value int64

	generation, stored int64 // the newest generation when read, and its value
}

// hintRequest is like requestFor.
func hintRequest(key string, number, burst, n int64) bucket.Request {
	return bucket.Request{
		Key: key + "@" + strconv.FormatInt(number, 10), Cost: n, OnLost: bucket.Deny,
		Limit: bucket.Limit{Burst: burst, Window: bucket.Fixed, Per: time.Duration(number+2) * hintGeneration},
	}
}

// ReadHint returns key's hint, which is unknown if a holder does not respond.
func ReadHint(ctx context.Context, l Limiter, now time.Time, key string) Hint {
	newest := now.UnixNano() / int64(hintGeneration)
	ds, err := l.CheckAll(ctx, []bucket.Request{hintRequest(key, newest-1, bucket.MaxCost, 0), hintRequest(key, newest, bucket.MaxCost, 0)})
	if err != nil || !isDecided(ds) {
		return Hint{}
	}
	return Hint{Value: bucket.MaxCost - min(ds[0].Remaining, ds[1].Remaining), generation: newest, stored: bucket.MaxCost - ds[1].Remaining}
}

// Raise raises the hint from h to value, at most maxRaised times per payer key in 30 minutes.
func (h Hint) Raise(ctx context.Context, l Limiter, now time.Time, key string, value int64, payer string, maxRaised int64) {
	newest := now.UnixNano() / int64(hintGeneration)
	if h.generation != newest {
		h.stored = 0
	}
	more := hintRequest(key, newest, bucket.MaxCost, min(value, bucket.MaxCost)-h.stored)
	more.ID = strconv.FormatInt(h.stored, 10)
	if more.Cost > 0 {
		_, _ = l.CheckAll(ctx, []bucket.Request{hintRequest(payer, newest, maxRaised, 1), more}) // best effort
	}
}
