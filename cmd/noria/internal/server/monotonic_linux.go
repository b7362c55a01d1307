package server

import (
	"time"

	"golang.org/x/sys/unix"
)

// monotonic returns the time of the clock that systemd uses.
func monotonic() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &t) // Linux always has it
	return time.Duration(t.Nano())
}
