//go:build !linux && !darwin

package clock

import "time"

// On Windows, Go reads the interrupt time, which already includes sleep and hibernation.
func hostUptime() (time.Duration, bool) { return noUptime() }
