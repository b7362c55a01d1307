// Package sleep has a sleep that a context can interrupt.
package sleep

import (
	"context"
	"time"
)

// For blocks for d or until ctx ends.
func For(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
