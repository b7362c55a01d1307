package clock

import "golang.org/x/sys/unix"

// Go reads mach_absolute_time, which stops during sleep. This clock is mach_continuous_time.
const uptimeClock = unix.CLOCK_MONOTONIC_RAW
