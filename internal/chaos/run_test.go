package chaos

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A Plan configures a chaos run, and Judge checks its history: the verdict is Kept if all
// guarantees held. A fault ends at Over, and the cluster has converged at Calm. Hit marks the
// affected node's keys, and a Missed fault is a live node declared dead. Crashed lists unexpected
// node failures. A frozen node is paused with its connections open.

// runStopped runs p on a fake cluster, and ends the context after the given time.
func runStopped(t *testing.T, p Plan, after time.Duration) (h *History, v Verdict) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), after)
		defer cancel()
		f := newFake(bugs{})
		var err error
		if h, err = Run(ctx, Config{Plan: p, Fleet: f}); err != nil {
			t.Fatal(err)
		}
		if !f.closed || len(f.frozen) > 0 {
			t.Errorf("cluster is closed: %v, frozen are %v; want closed with nobody frozen", f.closed, f.frozen)
		}
	})
	return h, Judge(h)
}

func TestRunRejectsInvalidPlan(t *testing.T) {
	f := newFake(bugs{})
	p := busyPlan(Step{At: 0, Do: Kill, Node: "z"})
	if _, err := Run(t.Context(), Config{Plan: p, Fleet: f}); err == nil || !strings.Contains(err.Error(), "z is not running") {
		t.Errorf("Run: %v, want that z is not running", err)
	}
	if len(f.up) > 0 || !f.closed {
		t.Errorf("up are %v, closed: %v; want none, closed", f.up, f.closed)
	}
}

type unstartableCluster struct{ *fakeCluster }

func (unstartableCluster) Start(context.Context, string) error { return errors.New("cannot start") }

func TestRunDoesNotStart(t *testing.T) {
	f := unstartableCluster{newFake(bugs{})}
	_, err := Run(t.Context(), Config{Plan: busyPlan(), Fleet: f})
	var start *StartError
	if !errors.As(err, &start) || !f.closed {
		t.Errorf("Run: %v, closed: %v; want a StartError, closed", err, f.closed)
	}
}

// The load has the plan's rate and covers all keys and nodes, and Watch gets the progress.
func TestLoad(t *testing.T) {
	testtier.Slow(t)
	p := busyPlan()
	var last Progress
	synctest.Test(t, func(t *testing.T) {
		h, err := Run(t.Context(), Config{Plan: p, Fleet: newFake(bugs{}), Watch: func(now Progress) { last = now }})
		if err != nil {
			t.Fatal(err)
		}
		keys, nodes := map[int32]bool{}, map[uint16]bool{}
		for i, r := range h.Records {
			keys[r.Key], nodes[r.Asked] = true, true
			if r.Returned < r.Called || i > 0 && r.Called < h.Records[i-1].Called {
				t.Fatalf("record %d is %+v, out of order", i, r)
			}
		}
		if want := p.Rate * 60; len(h.Records) != want || len(keys) != p.Keys || len(nodes) != p.Nodes {
			t.Errorf("%d requests for %d keys at %d nodes, want %d, %d and %d",
				len(h.Records), len(keys), len(nodes), want, p.Keys, p.Nodes)
		}
	})
	if last.At < 59*second || last.Allowed == 0 || last.Denied == 0 || last.Of != p.Duration {
		t.Errorf("the last progress is %+v", last)
	}
}

// Load on other holders continues, and failures at the frozen node are excused.
func TestFrozenNodeDoesNotBlockLoad(t *testing.T) {
	testtier.Slow(t)
	p := busyPlan(Step{At: 20 * second, Do: Pause, Node: "b", For: 12 * second})
	p.Rate, p.Keys, p.Duration = 400, 800, 35*second
	p.Limits = []Limit{{Limit: "100/m"}}
	h, v := runFake(t, p, bugs{})
	during, quick := h.between(21*second, 22*second), 0 // the holder is not replaced yet
	for _, r := range during {
		if r.Returned-r.Called < 10*time.Millisecond {
			quick++
		}
	}
	if len(during) != p.Rate || quick < p.Rate/3 || h.Skipped > 0 || !v.Kept || v.Requests.Failed == 0 {
		t.Errorf("%d requests in a second of a pause, %d served immediately, %d skipped, %d failed, violations: %q; want %d, a third or more, none, some, none",
			len(during), quick, h.Skipped, v.Requests.Failed, violations(v), p.Rate)
	}
}

func TestFaultsAreRecorded(t *testing.T) {
	testtier.Slow(t)
	h, v := runFake(t, busyPlan(
		Step{At: 10 * second, Do: Kill, HolderOf: "k1"},
		Step{At: 20 * second, Do: Join},
		Step{At: 30 * second, Do: Pause, Node: Any, For: 4 * second},
	), bugs{degradeLong: true})
	if len(h.Faults) != 3 {
		t.Fatalf("faults are %+v, want 3", h.Faults)
	}
	kill, join, pause := h.Faults[0], h.Faults[1], h.Faults[2]
	if kill.Node != holder("k1") || !kill.Hit[1] || countTrue(kill.Hit) != 9 {
		t.Errorf("kill is %+v, want one of %s, the holder of 9 of 30 keys", kill, holder("k1"))
	}
	if join.Node != holder("k1") { // the first free name
		t.Errorf("join is one of %s, want %s", join.Node, holder("k1"))
	}
	if long := pause.Over - pause.Began; long != 4*second || pause.Calm < pause.Over {
		t.Errorf("pause took %v, converged at %v; want 4s, then calm", long, pause.Calm)
	}
	r := v.Faults[0]
	if r.Degraded < 75 || r.Degraded > 125 || r.Last == nil || *r.Last < 0.9 || *r.Last > 1.1 ||
		r.Before.Answers == 0 || r.During.Answers == 0 {
		t.Errorf("report of the kill is %+v, want about 100 degraded responses over about a second, and latencies", r)
	}
}

// flappingCluster reports a membership change for a kill, and a spurious one.
type flappingCluster struct {
	*fakeCluster
	spuriousAt time.Time
}

func (s flappingCluster) Crashed() []string { return nil }

func (s flappingCluster) Changes() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	changes := 0
	for _, at := range []time.Time{s.killed, s.spuriousAt} {
		if !at.IsZero() && time.Now().After(at) {
			changes++
		}
	}
	return changes
}

// An unexplained membership change is recorded as a fault. A change caused by a kill is not,
// however soon the nodes agree.
func TestUnplannedMembershipChange(t *testing.T) {
	p := busyPlan(Step{At: 20 * second, Do: Kill, Node: "b"})
	synctest.Test(t, func(t *testing.T) {
		h, err := Run(t.Context(), Config{Plan: p, Fleet: flappingCluster{newFake(bugs{}), time.Now().Add(40 * second)}})
		if err != nil {
			t.Fatal(err)
		}
		var kinds []string
		for _, f := range h.Faults {
			kinds = append(kinds, f.Kind)
		}
		if diff := cmp.Diff([]string{Kill, Missed}, kinds); diff != "" {
			t.Errorf("faults (-want +got):\n%s", diff)
		}
	})
}
