package noria

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/internal/failure"
)

// Errors of Slots.Run, besides those of the function that it calls.
var (
	ErrBusy     = errors.New("all slots are taken")
	ErrSlotLost = errors.New("the slot was lost") // another caller may have the slot
)

// An undecidedError means that slot availability is unknown.
type undecidedError struct{}

func (undecidedError) Error() string { return failure.ErrUndecided.Error() }

func (undecidedError) Unwrap() []error { return []error{failure.ErrUndecided, ErrBusy} }

// Slots limits concurrency per key, cluster-wide. Create one with Fleet.NamedSlots or
// Fleet.NewSlots. Names and keys work as for a Limiter, which should not share the name. It is safe
// for concurrent use.
type Slots struct {
	limiter *limiter.Limiter
	named   bool
	keep    time.Duration
}

// NamedSlots returns Slots with a name such as "exports" and a limit such as "concurrency 20". It
// panics on an empty name or any other limit, so use NewSlots for dynamic input.
func (f *Fleet) NamedSlots(name, limit string) *Slots {
	return must(f.NewSlots(namedConfig(name, limit)))
}

// NewSlots returns Slots for c, with f as c.Cluster. c.Keep (default 1m) bounds how long a crashed
// process holds slots, not how long work may run. Errors wrap limiter.ErrConfig.
func (f *Fleet) NewSlots(c limiter.Config) (*Slots, error) {
	c.Cluster = f
	c.Keep = cmp.Or(c.Keep, defaultKeep)
	l, err := limiter.New(c)
	if err != nil {
		return nil, err
	}
	if c.Limit.Window != bucket.Concurrency {
		return nil, fmt.Errorf("%w: %q is not a concurrency limit, expected a limit such as %q",
			limiter.ErrConfig, c.Limit, "concurrency 20")
	}
	f.names.add(c.Name)
	return &Slots{limiter: l, named: c.Name != "", keep: c.Keep}, nil
}

const (
	defaultKeep = time.Minute

	releaseTimeout = time.Second
	releaseBackoff = 100 * time.Millisecond
)

// Run calls work while holding one of key's slots, and returns its error. If none is free, it
// returns ErrBusy immediately. If the holder times out, the error also wraps
// transport.ErrUndecided. See limiter.Limiter.Reserve for other errors.
//
// The slot is renewed while work runs, and released even on a panic. If a stall or network
// partition loses it, work's context is canceled with cause ErrSlotLost. If work then fails, Run's
// error wraps both ErrSlotLost and work's error.
//
// The slot is free cluster-wide on return, unless the holder is unresponsive for a second. The
// release is then retried in the background until limiter.Config.Keep elapses or the node stops.
func (s *Slots) Run(ctx context.Context, key string, work func(ctx context.Context) error) error {
	slot, err := s.limiter.Reserve(ctx, keyOf(key, s.named), 1)
	if err != nil {
		return err
	}
	if slot.Decision.Undecided {
		return undecidedError{}
	}
	if !slot.Decision.Allowed {
		return ErrBusy
	}
	defer func() { releaseWithRetry(context.WithoutCancel(ctx), slot.Cancel, time.Now().Add(s.keep)) }()
	isUnknown := false // admitted in degraded mode, unknown to the holder
	working, stop := keepSlot(ctx, s.keep, func(ctx context.Context) error {
		if isUnknown {
			return nil
		}
		err := slot.Renew(ctx)
		if isUnknown = slot.Decision.Degraded && errors.Is(err, limiter.ErrGone); isUnknown {
			return nil
		}
		return err
	})
	defer stop()
	return explainLoss(working, work(working))
}

// keepSlot renews a slot until stop is called, even after ctx ends: work may take time to wind
// down. The returned context ends with ctx, with stop, or with the cause ErrSlotLost.
func keepSlot(ctx context.Context, keep time.Duration, renew func(context.Context) error) (_ context.Context, stop func()) {
	working, end := context.WithCancelCause(ctx)
	held, release := context.WithCancel(context.WithoutCancel(ctx))
	var renewing sync.WaitGroup
	renewing.Go(func() { renewSlot(held, keep, renew, end) })
	return working, func() {
		end(nil)
		release()
		renewing.Wait()
	}
}

// explainLoss adds ErrSlotLost to an error of work whose context ended for that reason.
func explainLoss(working context.Context, err error) error {
	if err != nil && errors.Is(context.Cause(working), ErrSlotLost) {
		return fmt.Errorf("%w: %w", ErrSlotLost, err)
	}
	return err
}

// renewSlot renews until ctx ends, and calls lose if the slot may have expired.
func renewSlot(ctx context.Context, keep time.Duration, renew func(context.Context) error, lose context.CancelCauseFunc) {
	tick := time.NewTicker(max(keep/4, time.Millisecond))
	defer tick.Stop()
	for end := time.Now().Add(keep); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		sentAt := time.Now()
		err := renew(ctx)
		switch {
		case err == nil:
			end = sentAt.Add(keep)
		case ctx.Err() != nil:
			return
		case errors.Is(err, limiter.ErrGone), time.Until(end) < keep*3/8: // the next try would be too late
			lose(ErrSlotLost)
			return
		}
	}
}

// releaseWithRetry retries a failed release in the background until the slot expires.
func releaseWithRetry(ctx context.Context, release func(context.Context) error, expires time.Time) {
	attempt, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	err := release(attempt)
	if err != nil && !errors.Is(err, limiter.ErrGone) && !errors.Is(err, cluster.ErrNotReady) && time.Now().Before(expires) {
		time.AfterFunc(releaseBackoff, func() { releaseWithRetry(ctx, release, expires) })
	}
}
