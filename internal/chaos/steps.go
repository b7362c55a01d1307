package chaos

import (
	"context"
	"errors"
	"math"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/clock"
)

// This file schedules the steps of a Plan and accounts for their outcomes. Any error, and any
// interruption, makes a step Undone, which fails the run. VERDICTS.md says when each kind is done.

// minOvertime is how far slow steps may extend even a short run.
const minOvertime = 5 * time.Minute

// maxLength bounds the time in which a run begins steps and requests.
func (p Plan) maxLength() time.Duration {
	length := p.Duration + max(p.Duration, minOvertime)
	for i := range p.Limits { // the checker multiplies tokens by time; Plan.Check leaves room for 4 durations
		length = min(length, time.Duration(math.MaxInt64/2/max(1, p.Limits[i].parsed.Tokens)))
	}
	return length
}

// The reasons for which a run gives up its remaining steps, unless it is canceled.
var (
	errOvertime   = errors.New("the run reached its time limit")
	errNodeFailed = errors.New("a node failure ended the run")
)

func endReason(ctx context.Context) string {
	if err := context.Cause(ctx); errors.Is(err, errOvertime) || errors.Is(err, errNodeFailed) {
		return err.Error()
	}
	return "the run ended"
}

// A begunStep is a step with the time at which it began.
type begunStep struct {
	Step
	began time.Time
}

// runPlan runs the steps, and returns when the load should end. That is after the plan's duration
// plus the steps' delay, or sooner with afterSteps, but never before the last step could show its effects.
func (r *runner) runPlan(ctx context.Context, afterSteps time.Duration) {
	steps, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	defer time.AfterFunc(r.plan.maxLength()-cooldown, func() { abort(errOvertime) }).Stop()
	delay := r.runSteps(ctx, steps, abort)
	rest := r.plan.Duration + delay - r.now() - time.Nanosecond // a request that is due at the end is not sent
	switch {
	case steps.Err() != nil:
		rest = cooldown
	case len(r.plan.Steps) > 0:
		rest = max(rest, cooldown)
	}
	if afterSteps > 0 {
		rest = min(rest, afterSteps)
	}
	clock.Pause(ctx, min(rest, r.plan.maxLength()-r.now()))
}

// runSteps runs the plan's steps until ctx ends, waits until timed faults are reverted, and returns
// their total delay. A slow step postpones all later ones equally, which keeps the intervals that
// Plan.Check has validated.
//
// Only canceling run interrupts a kill-all or lose-disk, because budgets are read afterward.
func (r *runner) runSteps(run, ctx context.Context, abort context.CancelCauseFunc) (delay time.Duration) {
	var background sync.WaitGroup
	defer background.Wait()
	for _, i := range r.plan.order() {
		s := r.plan.Steps[i]
		delay = max(delay, r.now()-s.At)
		if !clock.Pause(ctx, s.At+delay-r.now()) {
			r.addUndone(s, endReason(ctx)+" before it began")
			continue
		}
		began := time.Now()
		r.begun = append(r.begun, begunStep{s, began})
		if err := r.runStep(either(isDiskFault(s.Do), run, ctx), s, &background); err != nil {
			r.addUndone(s, either(ctx.Err() == nil, withoutOutput(err), endReason(ctx)+" before it was complete"))
		} else if s.For > 0 {
			background.Go(func() { r.awaitTimedStep(ctx, s, began) })
		}
		if r.hasNodeFailed() { // later steps need that node, and each would wait for its own timeout
			abort(errNodeFailed)
		}
	}
	return delay
}

// withoutOutput describes err without the node's last output, which the verdict's notes have.
func withoutOutput(err error) string {
	text, _, _ := strings.Cut(oneLine(err), "; output:")
	return text
}

// awaitTimedStep records s as incomplete unless its fault lasts for the planned time.
func (r *runner) awaitTimedStep(ctx context.Context, s Step, began time.Time) {
	if !clock.Pause(ctx, s.For-time.Since(began)) {
		r.addUndone(s, endReason(ctx)+" before it was complete")
	}
}

func (r *runner) hasNodeFailed() bool {
	r.stepMu.Lock()
	defer r.stepMu.Unlock()
	return len(r.nodeFailures) > 0
}

// addUndone records s as failed, skipped or incomplete.
func (r *runner) addUndone(s Step, why string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.undone = append(r.undone, s.undone(why))
}

func (s Step) undone(why string) Undone {
	return Undone{Do: s.Do, Node: s.Node, At: s.At.Seconds(), Why: why}
}

// stepAt returns the last step that began by t. Call it after runSteps.
func (r *runner) stepAt(t time.Time) (last Step) {
	for i := range r.begun {
		if !r.begun[i].began.After(t) {
			last = r.begun[i].Step
		}
	}
	return last
}

const guaranteeSteps = "every step is done"

// verifySteps checks that the run injected its faults. Otherwise, the other results prove too little.
func (h *History) verifySteps() []Promise {
	if len(h.Plan.Steps)+len(h.Undone) == 0 {
		return nil
	}
	return []Promise{{Name: guaranteeSteps, Bound: "0 failed or skipped", Seen: strconv.Itoa(len(h.Undone)), Kept: len(h.Undone) == 0}}
}
