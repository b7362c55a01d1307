package chaos

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A Plan configures a chaos run, and Judge checks its history: the verdict is Kept if all
// guarantees held. Each Promise is one guarantee's result: "steady" is the limit outside faults,
// "nobody notices" covers graceful changes, and "in full" means not degraded. A Cut is a network
// partition, Fault.Hit marks the affected node's keys, and a share is the part of a limit that a
// node may admit without the holder.

const second = time.Second

// Each planted bug violates the expected guarantee. Faults alone violate none.
func TestPlantedBugs(t *testing.T) {
	testtier.Long(t)
	testtier.SkipUnderRace(t)
	everything := []Step{
		{At: 5 * second, Do: Join},
		{At: 12 * second, Do: Leave, Node: "d"},
		{At: 18 * second, Do: Restart, Node: Any, How: Kill},
		{At: 25 * second, Do: Pause, Node: Any, For: 3 * second},
		{At: 38 * second, Do: Rolling},
		{At: 45 * second, Do: Cut, Node: "c"},
		{At: 48 * second, Do: Heal},
		{At: 50 * second, Do: Throttle, Node: Any, For: 4 * second, Stall: 300 * time.Millisecond},
		{At: 56 * second, Do: Deploy},
	}
	throttle := []Step{{At: 10 * second, Do: Throttle, Node: "b", For: 5 * second, Stall: 100 * time.Millisecond}}
	const rejected = "nobody with tokens is refused"
	hangUp := []Step{{At: 5 * second, Do: HangUp, For: 20 * second}, {At: 10 * second, Do: Join}, {At: 15 * second, Do: Leave, Node: "b"}}
	crash := func(s Step) []Step { // five nodes; by then all quotas are spent
		s.At, s.Node = 30*second, "b"
		return []Step{{At: second, Do: Join}, {At: 2 * second, Do: Join}, s}
	}
	for _, c := range []struct {
		name  string
		bugs  bugs
		steps []Step
		want  []string // name prefixes of violated guarantees
	}{
		{"no faults", bugs{}, nil, nil},
		{"all faults", bugs{}, everything, nil},
		{"flap", bugs{}, []Step{{At: 5 * second, Do: Flap, Node: "a", For: 4 * second, Every: second / 2}}, nil},
		{"two holders", bugs{twoHolders: true}, nil, []string{"steady"}},
		{"one token more", bugs{oneMore: true}, nil, []string{"steady"}},
		{"a join forgets", bugs{forgetOnMove: true}, []Step{{At: 30 * second, Do: Join}}, []string{"join"}},
		{"a leave forgets", bugs{forgetOnMove: true}, []Step{{At: 30 * second, Do: Leave, Node: "b"}}, []string{"join"}},
		{"a rolling restart forgets", bugs{forgetOnMove: true}, []Step{{At: 30 * second, Do: Rolling}}, []string{"join"}},
		{"a kill forgets", bugs{forgetOnKill: true}, []Step{{At: 30 * second, Do: Kill, Node: "b"}}, []string{"kill"}},
		{"a restart forgets", bugs{forgetOnKill: true}, []Step{{At: 30 * second, Do: Restart, Node: "b"}}, []string{"kill"}},
		{"degraded at a join", bugs{degradeMoves: true}, []Step{{At: 30 * second, Do: Join}}, []string{"nobody notices"}},
		{
			"failed at a leave",
			bugs{failMoves: true},
			[]Step{{At: 30 * second, Do: Leave, Node: "b"}},
			[]string{"nobody notices", "every request is answered"},
		},
		{
			"degraded for long after a kill",
			bugs{degradeLong: true},
			[]Step{{At: 30 * second, Do: Kill, Node: "b"}},
			[]string{"answered in full again"},
		},
		{
			"degraded everywhere in a network partition",
			bugs{degradeSide: true},
			[]Step{{At: 10 * second, Do: Cut, Node: "b"}, {At: 20 * second, Do: Heal}},
			[]string{"others answer in full"},
		},
		{
			"degraded everywhere in a short network partition",
			bugs{degradeSide: true},
			[]Step{{At: 10 * second, Do: Cut, Node: "b"}, {At: 12 * second, Do: Heal}},
			[]string{rejected},
		},
		{
			"degraded everywhere beside a frozen node",
			bugs{degradeSide: true},
			[]Step{{At: 10 * second, Do: Pause, Node: "b", For: 8 * second}},
			[]string{"others answer in full"},
		},
		{"requests hang", bugs{hang: true}, nil, []string{"every request is answered", "by its deadline"}},
		{
			"permanent split brain",
			bugs{permanentSplit: true},
			[]Step{{At: 10 * second, Do: Cut, Node: "b"}, {At: 20 * second, Do: Heal}},
			[]string{"steady"},
		},
		{
			"a minority decides",
			bugs{noFence: true},
			[]Step{{At: 10 * second, Do: Cut, Node: "b"}, {At: 20 * second, Do: Heal}},
			[]string{guaranteeQuorum},
		},
		{"full shares", bugs{fullShares: true}, []Step{{At: 30 * second, Do: Pause, Node: "b", For: 3 * second}}, []string{"pause"}},
		{
			"a kill during a leave forgets",
			bugs{leaveKill: true},
			crash(Step{Do: Leave, Kills: []string{"a"}, After: 50 * time.Millisecond}),
			[]string{"all faults"},
		},
		{"a double crash gives a burst", bugs{doubleCrash: true}, crash(Step{Do: Kill, Kills: []string{"a"}}), []string{"kill"}},
		{"crashes", bugs{}, slices.Concat(
			crash(Step{Do: Leave, Kills: []string{"a"}, After: 50 * time.Millisecond}),
			[]Step{
				{At: 35 * second, Do: Join},
				{At: 36 * second, Do: Join},
				{At: 40 * second, Do: Pause, Node: "c", For: 6 * second, Kills: []string{Any, Any}, After: 6 * second},
			},
		), nil},
		{"clients hang up", bugs{}, hangUp, nil},
		{"what is denied is charged", bugs{chargeDenied: true}, hangUp, []string{"charged everywhere"}},
		{"charged for each try", bugs{chargeTwice: true}, hangUp, []string{"charged everywhere"}},
		{"passed by checks of several limits", bugs{multiNeverDenies: true}, hangUp, []string{"several limits"}},
		{"one token less", bugs{oneLess: true}, nil, []string{rejected}},
		{"rejected because of a throttled holder", bugs{rejectEarly: true}, throttle, []string{rejected}},
		{
			"rejected because of a frozen holder",
			bugs{rejectEarly: true},
			[]Step{{At: 10 * second, Do: Pause, Node: "b", For: 8 * second}},
			[]string{rejected},
		},
		{
			"a frozen holder is replaced late",
			bugs{replaceLate: true},
			[]Step{{At: 10 * second, Do: Pause, Node: "b", For: 8 * second}},
			[]string{"others answer in full"},
		},
		{"a deployment loses tokens", bugs{emptyOnMove: true}, []Step{{At: 10 * second, Do: Deploy}}, []string{rejected}},
		{"a deployment forgets", bugs{forgetOnMove: true}, []Step{{At: 30 * second, Do: Deploy}}, []string{"join"}},
		{"degraded in a deployment", bugs{degradeMoves: true}, []Step{{At: 30 * second, Do: Deploy}}, []string{"nobody notices", rejected}},
		{"full shares, short", bugs{fullShares: true}, []Step{{At: 30 * second, Do: Pause, Node: "b", For: second}}, []string{"pause"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			h, v := runFake(t, busyPlan(c.steps...), c.bugs)
			for _, f := range h.Faults {
				if f.Node == "" && f.Kind != Deploy {
					t.Errorf("%+v has no node", f)
				}
			}
			got := violations(v)
			if c.want == nil && len(got) > 0 || v.Kept != (len(got) == 0) {
				t.Errorf("violations: %q of %+v, kept: %v", got, v.Promises, v.Kept)
			}
			for _, want := range c.want {
				if !slices.ContainsFunc(got, func(name string) bool { return strings.HasPrefix(name, want) }) {
					t.Errorf("violations: %q, want %q among them; %+v", got, want, v.Promises)
				}
			}
		})
	}
}

// A resumed node's stale replicas must not be promoted, because they would restore spent tokens.
func TestOldReplicaIsFound(t *testing.T) {
	testtier.Slow(t)
	p := busyPlan(Step{At: second, Do: Join}, Step{At: second, Do: Join},
		Step{At: 2 * second, Do: Pause, Node: "b", For: 6 * second, Kills: []string{"a", "d"}, After: 6*second + 50*time.Millisecond})
	p.Limits = []Limit{{Limit: "quota 20", Durability: "sync", OnLost: "deny", ColdStart: "empty"}}
	for _, old := range []bool{true, false} {
		if _, v := runFake(t, p, bugs{oldReplica: old}); v.Kept == old {
			t.Errorf("an old replica is used: %v, and %q are broken; %+v", old, violations(v), v.Promises)
		}
	}
}

// A kill allows extra admissions according to durability, and only for the node's keys.
func TestKillByDurability(t *testing.T) {
	testtier.Slow(t)
	step := []Step{{At: 30 * second, Do: Kill, Node: "b"}}
	for durability, wantKept := range map[string]bool{"none": true, "async": false, "": false, "sync": false} {
		p := busyPlan(step...)
		p.Limits = []Limit{{Limit: "quota 20", Durability: durability}}
		_, v := runFake(t, p, bugs{forgetOnKill: true})
		if v.Kept != wantKept {
			t.Errorf("durability %q: a forgotten bucket is kept: %v, want %v; %+v", durability, v.Kept, wantKept, v.Promises)
		}
	}
	p := busyPlan(step...)
	p.Limits = []Limit{{Limit: "quota 20", Durability: "none"}}
	h, _ := runFake(t, p, bugs{forgetOnKill: true})
	h.Faults[0].Hit = make([]bool, p.Keys) // b held no keys, so its kill allows no extra admissions
	if v := Judge(h); v.Kept {
		t.Error("buckets forgotten by the kill of a node that held none of them are kept")
	}
	h.Faults[0].Hit = nil // not known: b counts as the holder of all keys
	if v := Judge(h); !v.Kept {
		t.Errorf("who held what is not known, and %q are broken", violations(v))
	}
}

// Degraded admissions count against the limit, unless on_lost is allow.
func TestAllowIsNotCounted(t *testing.T) {
	for onLost, wantKept := range map[string]bool{"allow": true, "share": false} {
		p := busyPlan()
		p.Limits = []Limit{{Limit: "quota 2", OnLost: onLost}}
		h := &History{Plan: p.withDefaults(), Took: time.Minute, Limits: make([]uint8, p.Keys), Nodes: []string{"a"}}
		for i := range 10 {
			at := time.Duration(i) * second
			h.Records = append(h.Records, Record{Called: at, Returned: at, Cost: 1, Outcome: Allowed, Source: SourceDegraded})
		}
		if v := Judge(h); v.Kept != wantKept {
			t.Errorf("on_lost %s: kept %v, want %v; %+v", onLost, v.Kept, wantKept, v.Promises)
		}
	}
}

// While holders are slow, on_lost share may add the refill of that period, but no burst.
func TestSlowHolders(t *testing.T) {
	for _, c := range []struct {
		name     string
		onLost   string
		degraded int64 // tokens admitted by shares in the second after the burst
		wantKept bool
	}{
		{"a share's refill", "", 5, true},
		{"more than the refill", "", 20, false},
		{"deny", "deny", 5, false},
	} {
		p := busyPlan()
		p.Limits = []Limit{{Limit: "5/s burst 20", OnLost: c.onLost}}
		h := &History{Plan: p.withDefaults(), Took: time.Minute, Limits: make([]uint8, p.Keys), Nodes: []string{"a"}}
		add := func(at time.Duration, cost int64, source Source) {
			h.Records = append(h.Records, Record{Called: at, Returned: at, Cost: int32(cost), Outcome: Allowed, Source: source})
		}
		add(second, 20, SourceHolder)
		add(second+10*time.Millisecond, 1, SourceDegraded)
		add(2*second, c.degraded-1, SourceDegraded)
		add(2*second, 4, SourceHolder)
		if v := Judge(h); v.Kept != c.wantKept || len(v.Notes) != 1 {
			t.Errorf("%s: kept %v, notes %q, want kept %v and one note; %+v", c.name, v.Kept, v.Notes, c.wantKept, v.Promises)
		}
	}
}

func TestStoppedRunKeepsPartialHistory(t *testing.T) {
	p := busyPlan(Step{At: 0, Do: Pause, Node: "a", For: 50 * second})
	h, v := runStopped(t, p, 10*second)
	if !h.Stopped || !v.Stopped || h.Took < 10*second || h.Took > 20*second || len(h.Records) == 0 {
		t.Errorf("stopped %v after %v with %d records, want after 10s with some", h.Stopped, h.Took, len(h.Records))
	}
}

// A ban outlasts a kill, and explains the rejections of a key whose bucket has refilled.
func TestLiftedBanIsFound(t *testing.T) {
	p := busyPlan(Step{At: 10 * second, Do: Kill, Node: "b"})
	p.Limits, p.Duration = []Limit{{Limit: "1/5s ban 1d"}}, 20*second
	for _, lifts := range []bool{true, false} {
		if _, v := runFake(t, p, bugs{liftBans: lifts}); v.Kept == lifts || v.Refusals.Wrong > 0 {
			t.Errorf("a kill lifts bans: %v, and %q are broken; %+v", lifts, violations(v), v.Promises)
		}
	}
}
