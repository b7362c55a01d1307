package chaos

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/chaos/oracle"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A Plan configures a chaos run, and Judge checks its history: the verdict is Kept if all
// guarantees held. Halves[0] covers over-admission, and Halves[1] false rejections. Refusals counts
// rejections: Wrong ones are false, and Outside has the exempt ones by reason. A Cut is a network
// partition, cold_start says how a lost bucket restarts, and Undone lists skipped or incomplete
// steps.

func underLimitPlan(steps ...Step) Plan {
	p := busyPlan(steps...)
	p.Duration, p.Limits = 30*second, []Limit{{Limit: "quota 10000"}}
	return p
}

// Degraded rejections are exempt only at a node without a quorum.
func TestRejectionsWithoutQuorum(t *testing.T) {
	testtier.Slow(t)
	for _, c := range []struct {
		name    string
		nodes   int
		cut     Step
		outside bool
	}{
		{"one of three", 3, Step{}, true},
		{"two of four", 4, Step{With: []string{"a"}}, true},
		{"three of five", 5, Step{With: []string{"a", "c"}}, false},
		{"one link of three", 3, Step{To: []string{"a"}}, false},
	} {
		c.cut.At, c.cut.Do, c.cut.Node = 10*second, Cut, "b"
		p := underLimitPlan(c.cut, Step{At: 12 * second, Do: Heal})
		p.Nodes = c.nodes
		_, v := runFake(t, p, bugs{rejectWhenPartitioned: true})
		r := v.Refusals
		if r.All == 0 || r.Outside[noQuorum] != either(c.outside, r.All, 0) ||
			r.Wrong != either(c.outside, 0, r.All) || v.Halves[1].Kept != c.outside {
			t.Errorf("%s: %+v, want all rejections exempt: %v", c.name, r, c.outside)
		}
	}
}

func TestJoinsDoNotRestoreQuorum(t *testing.T) {
	h := History{Faults: []Fault{
		{Kind: Pause, Node: "b", Began: 10 * second, Down: 10 * second, Over: 30 * second, Holders: 2},
		{Kind: Join, Node: "c", Began: 14 * second, Over: 20 * second, Holders: 2},
		{Kind: Join, Node: "d", Began: 15 * second, Over: 20 * second, Holders: 3},
	}}
	if !h.lacksQuorum("a", oracle.Span{From: 16 * second, To: 17 * second}) {
		t.Error("the checker expects a to have a quorum with c and d")
	}
}

// A rejection is exempt if the deadline expires while a holder is unresponsive, but not if it comes earlier.
func TestRejectionsAtShortDeadlines(t *testing.T) {
	p := underLimitPlan(Step{At: 10 * second, Do: Pause, Node: "b", For: 5 * second})
	p.Timeout = second
	if _, v := runFake(t, p, bugs{}); !v.Kept || v.Refusals.Outside[shortDeadline] == 0 {
		t.Errorf("rejected at the deadline: %+v, violations: %q; want none", v.Refusals, violations(v))
	}
	if _, v := runFake(t, p, bugs{rejectEarly: true}); v.Refusals.Wrong == 0 ||
		v.Refusals.Degraded != v.Refusals.Wrong || v.Faults[0].Wrong != v.Refusals.Wrong {
		t.Errorf("rejected early: %+v, %+v; want false rejections, all degraded and after the pause", v.Refusals, v.Faults)
	}
}

// A bucket may start empty only with cold_start empty, and only if its durability allows it to be lost.
func TestRejectionsAfterLostBuckets(t *testing.T) {
	testtier.Slow(t)
	for _, c := range []struct {
		durability, coldStart string
		kills                 []string
		wantKept              bool
	}{
		{"none", "empty", nil, true},
		{"none", "full", nil, false},
		{"async", "empty", nil, false},
		{"sync", "empty", []string{"a"}, true},
		{"sync", "full", []string{"a"}, false},
	} {
		p := underLimitPlan(Step{At: 10 * second, Do: Kill, Node: "b", Kills: c.kills})
		p.Nodes, p.Limits[0].Durability, p.Limits[0].ColdStart = 5, c.durability, c.coldStart
		if _, v := runFake(t, p, bugs{emptyOnKill: true}); v.Kept != c.wantKept || v.Refusals.All == 0 {
			t.Errorf("%+v: %+v, violations: %q", c, v.Refusals, violations(v))
		}
	}
}

// A request for the limits of a group is rightly rejected if one of them lacks the tokens.
func TestGroup(t *testing.T) {
	p := underLimitPlan()
	p.Limits = []Limit{{Limit: "100/s", Group: "g"}, {Limit: "quota 50", Group: "g"}, {Limit: "quota 10000 per day", Group: "g"}}
	h, v := runFake(t, p, bugs{})
	if !v.Kept || v.Refusals.All < len(h.Records)/2 {
		t.Errorf("%+v, violations: %q; want many rejections, all of them right", v.Refusals, violations(v))
	}
	for key, keys := range h.Together {
		var limits []uint8
		for _, k := range keys {
			limits = append(limits, h.Limits[k])
		}
		slices.Sort(limits)
		if keys[0] != int32(key) || !slices.Equal(limits, []uint8{0, 1, 2}) {
			t.Errorf("k%d is checked with %v, whose limits are %v; want one key of each limit", key, keys, limits)
		}
	}
	if _, v := runFake(t, p, bugs{multiNeverDenies: true}); v.Halves[0].Kept {
		t.Errorf("requests of a group pass their limits, and the halves are %+v", v.Halves)
	}
}

// A daily quota may be admitted twice only in a run that crosses midnight.
func TestDailyQuota(t *testing.T) {
	p := underLimitPlan()
	p.Limits = []Limit{{Limit: "quota 5 per day"}}
	for hour, wantKept := range map[int]bool{23: true, 12: false} {
		h := &History{
			Plan: p.withDefaults(), Began: time.Date(2026, 1, 31, hour, 59, 50, 0, time.UTC), Took: p.Duration,
			Limits: make([]uint8, p.Keys), Nodes: []string{"a"},
			Records: []Record{
				{Called: second, Returned: second, Cost: 5, Outcome: Allowed},
				{Called: 20 * second, Returned: 20 * second, Cost: 5, Outcome: Allowed},
			},
		}
		if v := Judge(h); v.Kept != wantKept {
			t.Errorf("from %v on: kept %v, want %v; %+v", h.Began, v.Kept, wantKept, v.Promises)
		}
	}
}

func TestThrottleRecordsStalls(t *testing.T) {
	const stall = 300 * time.Millisecond
	h, v := runFake(t, underLimitPlan(Step{At: 10 * second, Do: Throttle, Node: "b", For: 4 * second, Stall: stall}), bugs{})
	if f := h.Faults[0]; !slices.Equal(f.Stalls, []time.Duration{stall, stall, stall, stall}) || f.Over != 14*second || !v.Kept {
		t.Errorf("the fault is %+v, violations: %q; want four stalls in 4s, and none", f, violations(v))
	}
	if longest := v.Faults[0].During.Max; longest < 250 || longest > 310 {
		t.Errorf("the slowest response took %v ms, want nearly a stall", longest)
	}
}

// slowStarts is a fake cluster whose nodes take a second to start. It records how many nodes are up before each start.
type slowStarts struct {
	*fakeCluster
	seen *[]int
}

func (s slowStarts) Start(ctx context.Context, node string) error {
	time.Sleep(second / 2)
	s.mu.Lock()
	*s.seen = append(*s.seen, len(s.up))
	s.mu.Unlock()
	time.Sleep(second / 2)
	return s.fakeCluster.Start(ctx, node)
}

// A deployment of ten nodes starts five at a time while eight are up, as Kubernetes does, and leaves no old node.
func TestDeploy(t *testing.T) {
	p := underLimitPlan(Step{At: 10 * second, Do: Deploy})
	p.Nodes = 10
	synctest.Test(t, func(t *testing.T) {
		f := slowStarts{newFake(bugs{}), new([]int)}
		h, err := Run(t.Context(), Config{Plan: p, Fleet: f})
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(slices.Repeat([]int{8}, 10), (*f.seen)[10:]); diff != "" {
			t.Errorf("nodes that were up at each start (-want +got):\n%s", diff)
		}
		if took := h.Faults[0].Over - h.Faults[0].Began; took != 2*second+drainWait || len(f.up) != 10 || f.up["j"] || !f.up["t"] {
			t.Errorf("after %v, up are %v; want k to t after two waves", took, f.up)
		}
		if v := Judge(h); !v.Kept {
			t.Errorf("violations: %q", violations(v))
		}
	})
}

func TestIncompleteStepsAreListed(t *testing.T) {
	p := underLimitPlan(
		Step{At: second, Do: Pause, HolderOf: "k1", For: 3 * second}, Step{At: 2 * second, Do: Pause, HolderOf: "k1", For: second},
		Step{At: 10*second - drainWait/2, Do: Rolling}, Step{At: 20 * second, Do: Kill, Node: "c"},
	)
	_, v := runStopped(t, p, 10*second)
	want := []Undone{
		{Do: Pause, At: 2, Why: "b is already frozen"},
		{Do: Rolling, At: 9.95, Why: "the run ended before it was complete"},
		{Do: Kill, Node: "c", At: 20, Why: "the run ended before it began"},
	}
	if diff := cmp.Diff(want, v.Undone); diff != "" {
		t.Errorf("steps that did not happen (-want +got):\n%s", diff)
	}
}

// With AfterSteps a run lasts as long as its steps need, and every request that was sent is in the history.
func TestRunEndsAfterSteps(t *testing.T) {
	p := underLimitPlan(Step{At: second, Do: Rolling}, Step{At: second, Do: Pause, Node: "b", For: 3 * second})
	synctest.Test(t, func(t *testing.T) {
		h, err := Run(t.Context(), Config{Plan: p, Fleet: slowStarts{newFake(bugs{}), new([]int)}, AfterSteps: 2 * second})
		if err != nil {
			t.Fatal(err)
		}
		end := h.Faults[len(h.Faults)-1].Over + 2*second
		if len(h.Faults) != 4 || len(h.Undone) > 0 || h.Stopped || h.Took < end || h.Took > end+second/10 {
			t.Errorf("%d faults, %+v did not happen, stopped: %v, after %v; want all 4, and the end after %v",
				len(h.Faults), h.Undone, h.Stopped, h.Took, end)
		}
		if want := int(end * time.Duration(p.Rate) / second); len(h.Records) < want || !Judge(h).Kept {
			t.Errorf("%d requests, violations: %q; want %d and none", len(h.Records), violations(Judge(h)), want)
		}
	})
}

// A holder cannot tell that its response was lost, so it counts the charge while the cut-off node still
// waits. That excuses the holder's rejections, but not degraded ones.
func TestRejectionsWhileResponseIsLost(t *testing.T) {
	p := underLimitPlan()
	p.Limits = []Limit{{Limit: "quota 1"}}
	const a, b = 0, 1
	rejected := func(node uint16, from, to int, source Source) Record {
		return Record{
			Called: time.Duration(from) * second, Returned: time.Duration(to) * second, Cost: 1, Asked: node, Outcome: Denied, Source: source,
		}
	}
	cutOff, ofGroup := rejected(b, 10, 13, SourceDegraded), rejected(a, 11, 12, SourceHolder)
	ofGroup.Key = 1
	for name, c := range map[string]struct {
		records       []Record
		wrong, exempt int
	}{
		"by the holder, before":     {[]Record{rejected(a, 8, 9, SourceHolder), cutOff}, 1, 1},
		"by the holder, meanwhile":  {[]Record{cutOff, rejected(a, 11, 12, SourceHolder)}, 0, 1},
		"by the holder, afterward":  {[]Record{cutOff, rejected(a, 14, 15, SourceHolder)}, 0, 1},
		"degraded, meanwhile":       {[]Record{cutOff, rejected(a, 11, 12, SourceDegraded)}, 1, 0},
		"degraded, together":        {[]Record{rejected(a, 11, 12, SourceDegraded), rejected(a, 11, 12, SourceDegraded)}, 2, 0},
		"degraded, then the holder": {[]Record{rejected(a, 8, 8, SourceDegraded), rejected(a, 9, 9, SourceHolder)}, 2, 0},
		"several limits":            {[]Record{ofGroup, ofGroup}, 2, 0},
		"no lost response":          {[]Record{rejected(b, 10, 13, SourceHolder), rejected(a, 11, 12, SourceHolder)}, 2, 0},
	} {
		h := &History{
			Plan: p.withDefaults(), Limits: make([]uint8, p.Keys), Nodes: []string{"a", "b", "c"}, Records: c.records,
			Together: [][]int32{{0}, {1, 2}},
			Faults:   []Fault{{Kind: Cut, Began: 10 * second, Over: 20 * second, Holders: 3, Apart: [2][]string{{"b"}, {"a", "c"}}}},
		}
		r := h.verifyRejections()
		if !slices.IsSortedFunc(r.wrong, func(x, y oracle.Span) int { return int((x.From - y.From) / second) }) {
			t.Errorf("%s: false rejections are at %v, want the earliest first", name, r.wrong)
		}
		if r.All != 2 || r.Wrong != c.wrong || r.Outside[noQuorum] != c.exempt {
			t.Errorf("%s: %+v, want %d false and %d exempt rejections", name, r, c.wrong, c.exempt)
		}
	}
}
