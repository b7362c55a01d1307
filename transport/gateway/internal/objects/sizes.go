package objects

import (
	"context"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
)

// The size of a stored prompt is kept like a cell, but for a short time and without a lock or a synchronous replica. If it is
// lost, one call runs alone.
const (
	sizeGeneration = 30 * time.Minute
	sizeWait       = 500 * time.Millisecond // the longest time for reading or writing one size
	maxSizes       = 10_000                 // sizes that one caller may add in a generation
)

// A Size is the number of tokens in a prompt that is stored at the provider. The zero value is unknown.
type Size struct {
	Tokens int64

	generation, stored int64 // the newest generation when the size was read, and its value there
}

// sizeRequest returns the request that adds n to the bucket of a key in the generation with the given number.
func sizeRequest(key string, number, burst, n int64) bucket.Request {
	return bucket.Request{
		Key: key + "@" + strconv.FormatInt(number, 10), Cost: n, OnLost: bucket.Deny,
		Limit: bucket.Limit{Burst: burst, Window: bucket.Fixed, Per: time.Duration(number+2) * sizeGeneration},
	}
}

// SizeOf returns the size of o's stored prompt with the given name. The size is unknown if a holder does not answer.
func (b *Book) SizeOf(ctx context.Context, o Owner, name string) Size {
	ctx, cancel := context.WithTimeout(ctx, sizeWait)
	defer cancel()
	key, now := keyOf("prompt", o.Route, o.Caller, name), b.Now().UnixNano()/int64(sizeGeneration)
	ds, err := b.Limiter.CheckAll(ctx, []bucket.Request{sizeRequest(key, now-1, bucket.MaxCost, 0), sizeRequest(key, now, bucket.MaxCost, 0)})
	if err != nil || !isDecided(ds) {
		return Size{}
	}
	return Size{Tokens: bucket.MaxCost - min(ds[0].Remaining, ds[1].Remaining), generation: now, stored: bucket.MaxCost - ds[1].Remaining}
}

// RaiseSize raises the size of o's stored prompt from was to tokens. Of several calls that raise it from the same size, the first counts.
func (b *Book) RaiseSize(ctx context.Context, o Owner, name string, was Size, tokens int64) {
	ctx, cancel := context.WithTimeout(ctx, sizeWait)
	defer cancel()
	now := b.Now().UnixNano() / int64(sizeGeneration)
	if was.generation != now {
		was.stored = 0
	}
	more := sizeRequest(keyOf("prompt", o.Route, o.Caller, name), now, bucket.MaxCost, min(tokens, bucket.MaxCost)-was.stored)
	if more.ID = strconv.FormatInt(was.stored, 10); more.Cost > 0 {
		_, _ = b.Limiter.CheckAll(ctx, []bucket.Request{sizeRequest(keyOf("prompts", o.Caller), now, maxSizes, 1), more}) // it stays as it was
	}
}
