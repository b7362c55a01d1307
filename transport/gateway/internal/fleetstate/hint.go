package fleetstate

import (
	"context"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
)

const hintGeneration = 30 * time.Minute

// A Hint is a number that is kept like a counter, but for a short time and without a lock or a synchronous replica. The zero value is unknown.
type Hint struct {
	Value int64

	generation, stored int64 // the newest generation when the hint was read, and its value there
}

// hintRequest returns the request that adds n to the bucket of a key in the generation with the given number.
func hintRequest(key string, number, burst, n int64) bucket.Request {
	return bucket.Request{
		Key: key + "@" + strconv.FormatInt(number, 10), Cost: n, OnLost: bucket.Deny,
		Limit: bucket.Limit{Burst: burst, Window: bucket.Fixed, Per: time.Duration(number+2) * hintGeneration},
	}
}

// ReadHint returns the hint with the given key. It is unknown if a holder does not answer.
func ReadHint(ctx context.Context, l Limiter, now time.Time, key string) Hint {
	newest := now.UnixNano() / int64(hintGeneration)
	ds, err := l.CheckAll(ctx, []bucket.Request{hintRequest(key, newest-1, bucket.MaxCost, 0), hintRequest(key, newest, bucket.MaxCost, 0)})
	if err != nil || !isDecided(ds) {
		return Hint{}
	}
	return Hint{Value: bucket.MaxCost - min(ds[0].Remaining, ds[1].Remaining), generation: newest, stored: bucket.MaxCost - ds[1].Remaining}
}

// Raise raises the hint with the given key from h to value. The caller whose key is payer may do so maxRaised times in 30 minutes.
func (h Hint) Raise(ctx context.Context, l Limiter, now time.Time, key string, value int64, payer string, maxRaised int64) {
	newest := now.UnixNano() / int64(hintGeneration)
	if h.generation != newest {
		h.stored = 0
	}
	more := hintRequest(key, newest, bucket.MaxCost, min(value, bucket.MaxCost)-h.stored)
	more.ID = strconv.FormatInt(h.stored, 10)
	if more.Cost > 0 {
		_, _ = l.CheckAll(ctx, []bucket.Request{hintRequest(payer, newest, maxRaised, 1), more}) // it stays as it was
	}
}
