package chaos

import (
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/chaos/oracle"
)

// A Plan configures a chaos run, and Judge checks its history: the verdict is Kept if all
// guarantees held. Halves[0] covers over-admission, and Halves[1] false rejections. A fault takes
// effect at Down, ends at Over, and has converged at Calm.

// A fault at 20 s excuses only what a sliding limit's durability and the transfer of its state explain.
func TestSlidingThroughFaults(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name, fault, durability string
		state                   bool
		spent, again            time.Duration // when all tokens are taken, and when one more is requested
		outcome                 Outcome
		wantKept                bool
	}{
		{"tokens return", Kill, "sync", false, 15 * second, 25 * second, Allowed, true},
		{"a kill forgets sync", Kill, "sync", false, 19990 * ms, 25 * second, Allowed, false},
		{"a kill forgets the last moment", Kill, "async", false, 19990 * ms, 25 * second, Allowed, true},
		{"a kill forgets more", Kill, "async", false, 19 * second, 25 * second, Allowed, false},
		{"a kill forgets an unreplicated key", Kill, "none", false, 19 * second, 25 * second, Allowed, true},
		{"exceeded after a kill", Kill, "none", false, 22 * second, 25 * second, Allowed, false},
		{"a rollout forgets", Rolling, "none", false, 19 * second, 25 * second, Allowed, false},
		{"a crash without disks forgets", KillAll, "sync", false, 19 * second, 25 * second, Allowed, true},
		{"a crash with disks forgets", KillAll, "sync", true, 19 * second, 25 * second, Allowed, false},
		{"late by the transfer", Rolling, "sync", false, 15 * second, 25100 * ms, Denied, true},
		{"later than the transfer", Rolling, "sync", false, 15 * second, 25300 * ms, Denied, false},
		{"late before the transfer", Rolling, "sync", false, 5 * second, 15 * second, Denied, false},
		{"late after the transfer", Rolling, "sync", false, 30 * second, 40 * second, Denied, false},
		{"late by a holder's pause", Pause, "sync", false, 15 * second, 26 * second, Denied, false},
	} {
		p := busyPlan()
		p.State, p.Limits = c.state, []Limit{{Limit: "sliding 3 per 10s", Durability: c.durability}}
		v := Judge(&History{
			Plan: p.withDefaults(), Took: time.Minute, Limits: make([]uint8, p.Keys), Nodes: []string{"a", "b", "c"},
			Faults: []Fault{
				{Kind: c.fault, Node: "b", Holders: 3, Began: 20 * second, Down: 20 * second, Over: 23 * second, Calm: 23 * second},
			},
			Records: []Record{
				{Called: c.spent, Returned: c.spent, Cost: 3, Outcome: Allowed, Source: SourceHolder},
				{Called: c.again, Returned: c.again, Cost: 1, Outcome: c.outcome, Source: SourceHolder},
			},
		})
		if half := v.Halves[either(c.outcome == Allowed, 0, 1)]; v.Kept != c.wantKept || half.Kept != c.wantKept {
			t.Errorf("%s: %q are broken, want kept: %v", c.name, violations(v), c.wantKept)
		}
	}
}

// The chart of a sliding window shows each token until its period is over.
func TestSlidingChart(t *testing.T) {
	got := takenOf(bucket.Limit{Window: bucket.Sliding, Burst: 3, Per: 10},
		[]oracle.Admission{{Returned: 1, Cost: 2}, {Returned: 5, Cost: 1}}, 12)
	if want := []point{{0, 0}, {1, 0}, {1, 2}, {5, 2}, {5, 3}, {11, 3}, {11, 1}, {12, 1}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
