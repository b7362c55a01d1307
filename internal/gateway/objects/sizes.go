package objects

import (
	"context"
	"time"

	"github.com/noriahq/noria/internal/gateway/fleetstate"
)

// Stored prompt sizes are best-effort shared counters (hints). Losing one at worst makes a call
// wait for the caller's other calls of unknown size.
const (
	sizeTimeout = 500 * time.Millisecond
	maxSizes    = 10_000 // sizes that one caller may add in 30 minutes
)

// A Size is the token count of a provider-stored prompt. The zero value is unknown.
type Size struct {
	Tokens int64
	hint   fleetstate.Hint // as it was read
}

// SizeOf returns a stored prompt's size, which is unknown if a holder does not respond.
func (b *Store) SizeOf(ctx context.Context, o Owner, name string) Size {
	ctx, cancel := context.WithTimeout(ctx, sizeTimeout)
	defer cancel()
	h := fleetstate.ReadHint(ctx, b.Limiter, b.Now(), fleetstate.Key("prompt", o.Route, o.Caller, name))
	return Size{h.Value, h}
}

// RaiseSize raises a stored prompt's size from was to tokens. The first concurrent call wins.
func (b *Store) RaiseSize(ctx context.Context, o Owner, name string, was Size, tokens int64) {
	ctx, cancel := context.WithTimeout(ctx, sizeTimeout)
	defer cancel()
	was.hint.Raise(ctx, b.Limiter, b.Now(), fleetstate.Key("prompt", o.Route, o.Caller, name), tokens,
		fleetstate.Key("prompts", o.Caller), maxSizes)
}
