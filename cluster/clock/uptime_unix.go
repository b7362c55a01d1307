//go:build linux || darwin

package clock

import (
	"time"

	"golang.org/x/sys/unix"
)

// hostUptime reads a clock that runs at the rate of Go's monotonic clock, but also during
// suspension. The wall clock would not do, because a step would refill buckets.
func hostUptime() (time.Duration, bool) {
	var t unix.Timespec
	err := unix.ClockGettime(uptimeClock, &t)
	return time.Duration(t.Nano()), err == nil
}
