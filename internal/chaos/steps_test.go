package chaos

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A slowCluster takes time to start the nodes after the first three, and to stop any.
type slowCluster struct {
	*fakeCluster
	start, leave time.Duration
	resumeErr    error
}

func sleepOrFail(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (c slowCluster) Start(ctx context.Context, node string) error {
	if err := sleepOrFail(ctx, either(node > "c", c.start, 0)); err != nil {
		return err
	}
	return c.fakeCluster.Start(ctx, node)
}

func (c slowCluster) Leave(ctx context.Context, node string) error {
	if err := sleepOrFail(ctx, c.leave); err != nil {
		return err
	}
	return c.fakeCluster.Leave(ctx, node)
}

func (c slowCluster) Resume(ctx context.Context, node string) error {
	return errors.Join(c.fakeCluster.Resume(ctx, node), c.resumeErr)
}

// runSlow runs the steps in a light plan of 10 s, in simulated time.
func runSlow(t *testing.T, c slowCluster, steps ...Step) (h *History, v Verdict) {
	t.Helper()
	p := underLimitPlan(steps...)
	p.Rate, p.Duration = 4, 10*second
	synctest.Test(t, func(t *testing.T) {
		c.fakeCluster = newFake(bugs{})
		var err error
		if h, err = Run(t.Context(), Config{Plan: p, Fleet: c}); err != nil {
			t.Fatal(err)
		}
	})
	return h, Judge(h)
}

func TestSlowStepExtendsRunAndKeepsIntervals(t *testing.T) {
	h, v := runSlow(t, slowCluster{start: 20 * second},
		Step{At: second, Do: Join}, Step{At: 2 * second, Do: Pause, Node: "b", For: second}, Step{At: 6 * second, Do: Kill, Node: "a"})
	var began []time.Duration
	for _, f := range h.Faults {
		began = append(began, f.Began)
	}
	if diff := cmp.Diff([]time.Duration{second, 21 * second, 25 * second}, began); diff != "" {
		t.Errorf("fault times (-want +got):\n%s", diff)
	}
	if want := 29 * h.Plan.Rate; !v.Kept || len(h.Records) != want {
		t.Errorf("%d requests, want %d; %s", len(h.Records), want, v.Conclusion())
	}
}

func TestLoadOutlastsLastStep(t *testing.T) {
	h, v := runSlow(t, slowCluster{start: 20 * second}, Step{At: second, Do: Join})
	if after := h.between(21*second, h.Took); !v.Kept || len(after) < 2*h.Plan.Rate {
		t.Errorf("%d requests after the join, want 2 s of them; %s", len(after), v.Conclusion())
	}
}

// Each way in which a step can fail makes the run fail, in time and with its cause.
func TestUndoneStepFailsRun(t *testing.T) {
	testtier.Slow(t)
	kill := Step{At: 9 * second, Do: Kill, Node: "a"}
	for want, c := range map[string]struct {
		cluster slowCluster
		steps   []Step
		within  time.Duration
	}{
		"leave at 1.0 s: b hangs on SIGTERM": {
			slowCluster{leave: time.Hour}, []Step{{At: second, Do: Leave, Node: "b"}, {At: 2 * second, Do: Rolling}, kill}, time.Minute,
		},
		"deploy at 1.0 s: leave of":      {slowCluster{leave: time.Hour}, []Step{{At: second, Do: Deploy}}, time.Minute},
		"join at 1.0 s: d did not start": {slowCluster{start: time.Hour}, []Step{{At: second, Do: Join}, kill}, 64 * second},
		"the run reached its time limit": {slowCluster{start: 55 * second}, slices.Repeat([]Step{{Do: Join}}, 7), 311 * second},
		"pause at 1.0 s: no such process": {
			slowCluster{resumeErr: errors.New("no such process")}, []Step{{At: second, Do: Pause, Node: "b", For: second}}, 11 * second,
		},
	} {
		h, v := runSlow(t, c.cluster, c.steps...)
		if got := v.Conclusion(); v.Kept || !slices.Contains(violations(v), guaranteeSteps) || !strings.Contains(got, want) || h.Took > c.within {
			t.Errorf("kept: %v after %v: %s\nwant a failure within %v: %s", v.Kept, h.Took, got, c.within, want)
		}
	}
}

func TestInterruptedPauseIsUndone(t *testing.T) {
	_, v := runStopped(t, underLimitPlan(Step{At: second, Do: Pause, Node: "b", For: 5 * second}), 2*second)
	if v.Kept || len(v.Undone) != 1 {
		t.Errorf("kept: %v, undone: %+v; want a failure because of the pause", v.Kept, v.Undone)
	}
}

// The pause begins with the join or leave, and ends on time although that step continues.
func TestPauseDuringMove(t *testing.T) {
	for _, s := range []Step{{Do: Join}, {Do: Leave, Node: "b"}} {
		s.At, s.Pauses, s.For = second, Any, second
		h, v := runSlow(t, slowCluster{start: 5 * second, leave: 5 * second}, s)
		if len(h.Faults) != 2 || !v.Kept {
			t.Fatalf("%s: faults are %+v; %s", s.Do, h.Faults, v.Conclusion())
		}
		move, pause := h.Faults[0], h.Faults[1]
		if pause.Kind != Pause || pause.Node == move.Node || pause.Began != move.Began || pause.Over != pause.Began+second {
			t.Errorf("pause is %+v during %+v; want another node frozen for the first second", pause, move)
		}
	}
}

func TestPausesIsValidated(t *testing.T) {
	for want, s := range map[string]Step{
		"only join and leave do":            {Do: Kill, Node: "a", Pauses: "b", For: second},
		"cannot be combined with kills":     {Do: Leave, Node: "a", Pauses: "b", For: second, Kills: []string{"c"}},
		"expected the name of another node": {Do: Leave, Node: "a", Pauses: "a", For: second},
		"the duration of the pause":         {Do: Join, Pauses: "b"},
		"pauses: d is not running":          {Do: Join, Pauses: "d", For: second},
	} {
		if err := busyPlan(s).Check(false); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Check of %+v: %v, want %q", s, err, want)
		}
	}
}
