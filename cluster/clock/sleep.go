package clock

import (
	"context"
	"time"
)

// Sleep waits for d, or returns ctx's error if that ends first. It returns nil if d is not positive.
func Sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return nil
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Pause is Sleep for loops: it reports whether ctx is still live afterward.
func Pause(ctx context.Context, d time.Duration) bool {
	return Sleep(ctx, d) == nil && ctx.Err() == nil
}
