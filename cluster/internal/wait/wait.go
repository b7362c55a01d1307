// Package wait has helpers to poll and signal.
package wait

import (
	"context"
	"time"

	"github.com/noriahq/noria/cluster/clock"
)

// Poll sleeps a tenth of the elapsed time, within these bounds, because many nodes poll during a rollout.
const (
	PollTick    = 10 * time.Millisecond
	maxPollTick = 100 * time.Millisecond
)

// Poll calls isDone until it returns true or ctx ends.
func Poll(ctx context.Context, isDone func() bool) error {
	for began := time.Now(); !isDone(); {
		if err := clock.Sleep(ctx, min(max(time.Since(began)/10, PollTick), maxPollTick)); err != nil {
			return err
		}
	}
	return nil
}

// Signal sends without blocking, unless a signal is pending.
func Signal(to chan<- struct{}) {
	select {
	case to <- struct{}{}:
	default:
	}
}
