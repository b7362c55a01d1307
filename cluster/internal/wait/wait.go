// Package wait has the ways in which a node's goroutines sleep, poll and wake each other.
package wait

import (
	"context"
	"time"
)

// Sleep waits for d, or until ctx ends.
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

// The pauses of Poll are a tenth of the time that it has waited, within these bounds. In a deployment many nodes wait at once.
const (
	PollTick    = 10 * time.Millisecond
	maxPollTick = 100 * time.Millisecond
)

// Poll calls the function isDone again and again until it returns true, or ctx ends.
func Poll(ctx context.Context, isDone func() bool) error {
	for began := time.Now(); !isDone(); {
		if err := Sleep(ctx, min(max(time.Since(began)/10, PollTick), maxPollTick)); err != nil {
			return err
		}
	}
	return nil
}

// Signal sends on the channel without blocking. It does nothing if a signal is already pending.
func Signal(to chan<- struct{}) {
	select {
	case to <- struct{}{}:
	default:
	}
}
