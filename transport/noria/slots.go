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
	"github.com/noriahq/noria/transport"
)

// Errors of Slots.Run, besides those of the function that it calls.
var (
	ErrBusy     = errors.New("all slots are taken")
	ErrSlotLost = errors.New("the slot was lost") // another caller may have the slot
)

// An undecidedError is the error of Slots.Run if it is unknown whether a slot is free.
type undecidedError struct{}

func (undecidedError) Error() string { return transport.ErrUndecided.Error() }

func (undecidedError) Unwrap() []error { return []error{transport.ErrUndecided, ErrBusy} }

// Slots limit how many functions run at the same time for each key, over all nodes of a fleet. Fleet.NamedSlots,
// Fleet.Slots and Fleet.NewSlots return one. Its methods are safe for concurrent use. Names and keys follow the same
// rules as those of a Limiter, and a Limiter should not have the same name.
type Slots struct {
	limiter *limiter.Limiter
	named   bool
	keep    time.Duration
}

// NamedSlots returns Slots with a name such as "exports" and a limit such as "concurrency 20". It panics if name is empty,
// or if limit is not valid or of another kind, so it is meant for constants. NewSlots returns an error instead.
func (f *Fleet) NamedSlots(name, limit string) *Slots {
	return must(f.NewSlots(namedConfig(name, limit)))
}

// Slots is NamedSlots without a name. Such Slots share the bucket of a key as Fleet.Limiter describes.
func (f *Fleet) Slots(limit string) *Slots {
	return must(f.NewSlots(limiter.Config{Limit: bucket.MustParseLimit(limit)}))
}

// NewSlots returns Slots with the name, the limit, the OnLost rule and the other settings of c. It sets c.Cluster to f. Errors wrap
// limiter.ErrConfig. c.Keep, by default a minute, is how long the slots of a process that has crashed stay taken.
// Functions may take longer.
func (f *Fleet) NewSlots(c limiter.Config) (*Slots, error) {
	c.Cluster = f
	c.Keep = cmp.Or(c.Keep, defaultKeep)
	l, err := limiter.New(c)
	if err != nil {
		return nil, err
	}
	if c.Limit.Window != bucket.Concurrency {
		return nil, fmt.Errorf("%w: %q is not a concurrency limit, expected a limit such as %q", limiter.ErrConfig, c.Limit, "concurrency 20")
	}
	f.names.add(c.Name)
	return &Slots{limiter: l, named: c.Name != "", keep: c.Keep}, nil
}

const (
	// defaultKeep is the default of limiter.Config.Keep for Slots.
	defaultKeep = time.Minute

	// freeWait is the timeout of one attempt to give a slot back, and freePause the pause before the next one.
	freeWait  = time.Second
	freePause = 100 * time.Millisecond
)

// Run calls work while it holds a slot of key, and returns work's error. If all slots are taken, it returns ErrBusy at once
// and does not call work. If the holder of key does not answer in time, the error wraps both ErrBusy and
// transport.ErrUndecided. Other errors are those of limiter.Limiter.Reserve.
//
// Run keeps the slot for as long as work takes, and gives it back even if work panics. If the slot is lost, because this
// process was frozen or reached no node for too long, the context of work ends with the cause ErrSlotLost. An error of
// work is then wrapped together with ErrSlotLost.
//
// The slot is free at all nodes when Run returns. But Run waits only a second for a silent holder. Further attempts follow in
// the background, until the slot expires after limiter.Config.Keep or the node ends.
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
	defer func() { free(context.WithoutCancel(ctx), slot.Cancel, time.Now().Add(s.keep)) }()
	isUnknown := false // the slot was allowed without its holder, which never had it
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

// keepSlot renews a slot until stop is called, even after ctx ends: work may take time to wind down. The returned context ends
// with ctx, with stop, or with the cause ErrSlotLost.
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

// renewSlot keeps a slot until ctx ends. It calls the function lose once another caller may have the slot.
func renewSlot(ctx context.Context, keep time.Duration, renew func(context.Context) error, lose context.CancelCauseFunc) {
	tick := time.NewTicker(max(keep/4, time.Millisecond))
	defer tick.Stop()
	for end := time.Now().Add(keep); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		asked := time.Now()
		err := renew(ctx)
		switch {
		case err == nil:
			end = asked.Add(keep)
		case ctx.Err() != nil:
			return
		case errors.Is(err, limiter.ErrGone), time.Until(end) < keep*3/8: // the next try would be too late
			lose(ErrSlotLost)
			return
		}
	}
}

// free calls release to give a slot back. If that fails, it tries again in the background until the slot expires.
func free(ctx context.Context, release func(context.Context) error, expires time.Time) {
	attempt, cancel := context.WithTimeout(ctx, freeWait)
	defer cancel()
	err := release(attempt)
	if err != nil && !errors.Is(err, limiter.ErrGone) && !errors.Is(err, cluster.ErrNotReady) && time.Now().Before(expires) {
		time.AfterFunc(freePause, func() { free(ctx, release, expires) })
	}
}
