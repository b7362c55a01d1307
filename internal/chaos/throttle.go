package chaos

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/clock"
)

// throttleNode stalls a node for s.Stall in each s.Every, like CPU throttling of a container.
// r.stepMu must be held.
func (r *runner) throttleNode(ctx context.Context, node string, s Step, background *sync.WaitGroup) {
	fault := r.beginFault(Throttle, node)
	r.updateFault(fault, func(f *Fault) {
		f.Down, f.Note = f.Began, fmt.Sprintf("stalls for %v every %v", s.Stall, s.Every)
	})
	background.Go(func() {
		var err error
		for end := time.Now().Add(s.For); err == nil && time.Now().Before(end); {
			next := time.Now().Add(s.Every)
			err = r.withStepLock(func() error { return r.stallOnce(ctx, fault, node, min(s.Stall, time.Until(end))) })
			if !clock.Pause(ctx, min(time.Until(next), time.Until(end))) {
				break
			}
		}
		if err == nil && ctx.Err() == nil && !r.hasStalled(fault) {
			err = fmt.Errorf("%s was stopped or frozen throughout", node)
		}
		if err != nil {
			r.addUndone(s, err.Error())
		}
		r.finishFault(fault, err)
	})
}

func (r *runner) hasStalled(fault int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.faults[fault].Stalls) > 0
}

// stallOnce briefly freezes a running node. r.stepMu must be held, so that other steps never see it frozen.
func (r *runner) stallOnce(ctx context.Context, fault int, node string, stall time.Duration) error {
	if r.frozen.has(node) || stall <= 0 || !slices.Contains(r.up, node) {
		return nil
	}
	began := time.Now()
	if err := r.fleet.Pause(ctx, node); err != nil {
		return err
	}
	clock.Pause(ctx, stall)
	err := r.fleet.Resume(context.WithoutCancel(ctx), node)
	r.updateFault(fault, func(f *Fault) { f.Stalls = append(f.Stalls, time.Since(began)) })
	return err
}

func (f Fault) longestStall() time.Duration {
	if f.Kind == Pause {
		return f.Over - f.Began
	}
	return slices.Max(append([]time.Duration{0}, f.Stalls...))
}

func (f Fault) totalStall() (sum time.Duration) {
	for _, stall := range f.Stalls {
		sum += stall
	}
	return sum
}
