//go:build !linux

package server

import "time"

// monotonic returns 0, because only Linux has systemd.
func monotonic() time.Duration { return 0 }
