package clock

import "golang.org/x/sys/unix"

// Go reads CLOCK_MONOTONIC, which stops during suspension.
const uptimeClock = unix.CLOCK_BOOTTIME
