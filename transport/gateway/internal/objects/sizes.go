package objects

import (
	"context"
	"time"

	"github.com/noriahq/noria/transport/gateway/internal/fleetstate"
)

// The size of a stored prompt is a hint. If it is lost, one call runs alone.
const (
	sizeWait = 500 * time.Millisecond // the longest time for reading or writing one size
	maxSizes = 10_000                 // sizes that one caller may add in 30 minutes
)

// A Size is the number of tokens in a prompt that is stored at the provider. The zero value is unknown.
type Size struct {
	Tokens int64
	hint   fleetstate.Hint // as it was read
}

// SizeOf returns the size of o's stored prompt with the given name. The size is unknown if a holder does not answer.
func (b *Book) SizeOf(ctx context.Context, o Owner, name string) Size {
	ctx, cancel := context.WithTimeout(ctx, sizeWait)
	defer cancel()
	h := fleetstate.ReadHint(ctx, b.Limiter, b.Now(), fleetstate.Key("prompt", o.Route, o.Caller, name))
	return Size{h.Value, h}
}

// RaiseSize raises the size of o's stored prompt from was to tokens. Of several calls that raise it from the same size, the first counts.
func (b *Book) RaiseSize(ctx context.Context, o Owner, name string, was Size, tokens int64) {
	ctx, cancel := context.WithTimeout(ctx, sizeWait)
	defer cancel()
	was.hint.Raise(ctx, b.Limiter, b.Now(), fleetstate.Key("prompt", o.Route, o.Caller, name), tokens, fleetstate.Key("prompts", o.Caller), maxSizes)
}
