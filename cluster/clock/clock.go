// Package clock provides a clock that is three times as fast to read as the system's clock.
//
// Reading the time takes 36 ns with package time, and 12 ns with a Clock (BenchmarkNow). Each check that is decided in memory
// reads the time once. With the build tag purego, and on processors other than amd64, a Clock always uses package time.
//
// A Clock reads the system's clock some two thousand times a second. In between, it measures the elapsed time with the processor's
// cycle counter, and scales the result down slightly. So it is never ahead of the system's clock, and does not step back when it
// reads that clock again.
//
// A reading is slightly behind the system's clock, mostly by less than half a microsecond. For the caller, that is the same as an
// interruption of that length. Errors do not accumulate, and no bucket gains a token too early.
package clock

import (
	"math/bits"
	"sync/atomic"
	"time"
)

// A Clock returns the time since its base. It is safe for concurrent use, and does not block.
type Clock struct {
	system func() time.Duration
	ticks  func() uint64
	from   atomic.Pointer[anchor]
}

// An anchor is a simultaneous reading of both clocks, with the rate at which to extrapolate from it. It is immutable.
type anchor struct {
	ticks uint64 // reading of the counter
	at    int64  // reading of the system's clock, in ns
	pace  uint64 // ns per tick, in units of 2^-32, reduced by slack; 0 if it is not known
	good  uint64 // how many ticks the anchor is valid for; 0 until a reading of the system's clock has confirmed its pace
	trial int64  // the time over which the pace is measured, in ns; 0 if there is no usable counter
}

const (
	// stretch is how long an anchor is used, in ns. A larger value would save nothing: reading the system's clock takes only
	// 1/5,000 of that time.
	stretch = 500_000

	// slack reduces the measured pace by 1/2^10. That covers the 1/2,000 by which a system may slow its clock to correct it.
	slack = 10

	// atOnce is the largest number of ticks that reading both clocks may take: half a microsecond, or less. If the
	// system does not trust the counter, it uses another clock, whose reading takes longer. In that case this package does not
	// use the counter either.
	atOnce = 1024

	// The pace is first measured for the duration firstTrial. Each time the pace proves wrong, that duration doubles, up to
	// lastTrial. So if the counters of the processors differ, the Clock mostly reads the system's clock. After a move to another
	// machine it soon uses the counter again.
	firstTrial = int64(10 * time.Millisecond)
	lastTrial  = int64(time.Hour)
)

// New returns a clock that counts from base, a reading of time.Now. In a bubble of testing/synctest it follows the
// bubble's clock.
func New(base time.Time) *Clock {
	return newClock(func() time.Duration { return time.Since(base) }, ticks, steady())
}

// newClock returns a clock that reads the system's clock with the function system. If steady is true, it extrapolates between
// these readings with the function ticks.
func newClock(system func() time.Duration, ticks func() uint64, steady bool) *Clock {
	c := &Clock{system: system, ticks: ticks}
	a := &anchor{}
	if steady {
		a.ticks, a.at = ticks(), int64(system())
		for range 4 * atOnce { // a microsecond or more
			if ticks()-a.ticks > 4*atOnce {
				break
			}
		}
		if int64(system()) != a.at { // in a bubble the system's clock stands still here, and there must be no trial
			a.trial = firstTrial
		}
	}
	c.from.Store(a)
	return c
}

// Now returns the time since c's base.
func (c *Clock) Now() time.Duration {
	a := c.from.Load()
	if a.good != 0 {
		if past := c.ticks() - a.ticks; past < a.good {
			return time.Duration(a.at + a.extrapolate(past))
		}
	}
	return c.readSystem(a)
}

// extrapolate converts ticks to nanoseconds at a's pace. The result is accurate enough for durations of a few times stretch.
func (a *anchor) extrapolate(ticks uint64) int64 { return int64(ticks * a.pace >> 32) }

// readSystem returns a reading of the system's clock. If a has expired, c gets a new anchor.
func (c *Clock) readSystem(a *anchor) time.Duration {
	if a.trial == 0 {
		return c.system()
	}
	before := c.ticks()
	now := c.system()
	wait := a.trial
	if a.pace != 0 {
		wait = stretch
	}
	if int64(now)-a.at < wait {
		return now
	}
	if ticks := c.ticks(); ticks-before <= atOnce && !c.from.CompareAndSwap(a, a.next(ticks, int64(now))) {
		return c.Now() // another goroutine has set a newer anchor; use it, because it may be some ns behind the system's clock
	}
	return now
}

// next returns the anchor that replaces a. ticks and now are the simultaneous readings of both clocks.
func (a *anchor) next(ticks uint64, now int64) *anchor {
	next := &anchor{ticks: ticks, at: now, pace: a.pace, trial: a.trial}
	past, took := ticks-a.ticks, now-a.at
	if a.pace == 0 {
		next.pace = paceOf(past, took)
		return next
	}
	good := stretch << 32 / a.pace
	if past > 8*good || took > 8*stretch {
		return next // the last reading was long ago, perhaps on another machine: the pace cannot be checked
	}
	if late := took - a.extrapolate(past); late < 0 || late > took>>(slack-1)+stretch>>slack {
		next.pace, next.trial = 0, min(2*a.trial, lastTrial)
		return next
	}
	next.good = good
	return next
}

// paceOf returns the pace of a counter that advanced by the given ticks in the given nanoseconds. It returns 0 if that pace is
// impossible.
func paceOf(ticks uint64, ns int64) uint64 {
	hi, lo := uint64(ns)>>32, uint64(ns)<<32
	if hi >= ticks {
		return 0
	}
	pace, _ := bits.Div64(hi, lo, ticks)
	return pace - pace>>slack
}
