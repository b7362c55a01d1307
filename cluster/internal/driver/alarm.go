package driver

import (
	"context"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/internal/timing"
)

// An alarm schedules the core's next tick. The zero value has no timer, and does nothing. It is safe
// for concurrent use.
type alarm struct {
	mu    sync.Mutex
	timer clock.Timer // nil while closed; guarded by mu
	due   time.Time   // zero during a tick, until the next one is scheduled; guarded by mu
}

// ringWithin schedules the next tick in d, unless it is due sooner.
func (a *alarm) ringWithin(d time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if at := time.Now().Add(d); a.timer != nil && (a.due.IsZero() || at.Before(a.due)) {
		a.due = at
		a.timer.Set(d)
	}
}

// beginTick returns when the tick was due.
func (a *alarm) beginTick() (due time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	due, a.due = a.due, time.Time{}
	return due
}

func (a *alarm) setTimer(t clock.Timer) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.timer != nil {
		a.timer.Close()
	}
	a.timer = t
}

// RunTicks calls tick on timer until ctx ends, and then closes the timer. tick gets how late it is, and
// returns the time from its start until the next call. A core that gets work sooner moves that up.
func (d *Driver) RunTicks(ctx context.Context, timer clock.Timer, tick func(began time.Time, lateBy time.Duration) time.Duration) {
	a := &d.alarm
	a.setTimer(timer)
	defer a.setTimer(nil)
	defer context.AfterFunc(ctx, func() { a.setTimer(nil) })()
	a.ringWithin(timing.Tick)
	for timer.Wait() {
		began, due := time.Now(), a.beginTick()
		untilNext := tick(began, began.Sub(due))
		a.ringWithin(max(untilNext-time.Since(began), 0)) // a long tick does not make the next one late
	}
}
