// Package clock measures the time since a base with the system's monotonic clock, plus the time
// for which the host was suspended. Fences and leases thus expire during a suspension, as they do at
// other nodes.
//
// It counts suspension on Linux, macOS and Windows. It cannot detect a hypervisor that stops all of
// a guest's clocks.
//
// This package is outside the contract of docs/reference/go-packages.md, and may change in any release.
package clock

import (
	"math"
	"sync/atomic"
	"time"
)

// probeInterval is how often a Clock in use looks for a suspension, because a second clock would
// double the cost of each reading. The monotonic clock runs while the kernel suspends and resumes
// devices, which takes longer than this, so the first reading afterward already counts the suspension.
const probeInterval = time.Millisecond

// A Clock returns the time since its base. It is safe for concurrent use, and does not block.
type Clock struct {
	base      time.Time
	nextProbe atomic.Int64 // in monotonic time since base
	suspended atomic.Int64 // a lower bound, which only grows

	host         *hostClocks   // a pointer keeps Clock comparable
	wallAtBase   atomic.Int64  // Unix time, as of the last reading of uptime
	uptimeAtBase time.Duration // an upper bound
}

type hostClocks struct {
	wall   func() time.Time
	uptime func() (time.Duration, bool) // includes suspension
}

// New returns a clock that counts from base, a time.Now reading. It follows testing/synctest's fake clock.
func New(base time.Time) *Clock {
	if base == base.Round(0) { //nolint:staticcheck // only == sees that a fake time has no monotonic reading
		return newClock(base, time.Now, noUptime)
	}
	return newClock(base, time.Now, hostUptime)
}

func noUptime() (time.Duration, bool) { return 0, false }

func newClock(base time.Time, wall func() time.Time, uptime func() (time.Duration, bool)) *Clock {
	c := &Clock{base: base, host: &hostClocks{wall, uptime}, uptimeAtBase: math.MaxInt64}
	for range 3 { // preemption between the two readings loosens the bound
		elapsed := time.Since(base)
		up, ok := uptime()
		if !ok {
			c.nextProbe.Store(math.MaxInt64)
			break
		}
		c.uptimeAtBase = min(c.uptimeAtBase, up-elapsed)
	}
	return c
}

// Now returns the time since c's base.
func (c *Clock) Now() time.Duration {
	elapsed := time.Since(c.base)
	if int64(elapsed) >= c.nextProbe.Load() {
		c.probe(elapsed)
	}
	return elapsed + time.Duration(c.suspended.Load())
}

// probe reads the uptime only if the wall clock has jumped, as it does in a suspension. That takes a
// system call, which wakes the runtime of an idle process, and may cost a busy one's goroutine its CPU.
//
// Concurrent readers probe too until it is done, so none misses a suspension.
func (c *Clock) probe(elapsed time.Duration) {
	if at := c.host.wall().UnixNano() - int64(elapsed); time.Duration(at-c.wallAtBase.Load()).Abs() > probeInterval {
		c.measureSuspension()
		c.wallAtBase.Store(at)
	}
	c.nextProbe.Store(int64(elapsed + probeInterval))
}

func (c *Clock) measureSuspension() {
	up, ok := c.host.uptime()
	if !ok {
		return
	}
	// The monotonic clock is read last, so that preemption does not look like suspension.
	suspended := int64(up - c.uptimeAtBase - time.Since(c.base))
	for was := c.suspended.Load(); suspended > was && !c.suspended.CompareAndSwap(was, suspended); {
		was = c.suspended.Load()
	}
}
