package chaos

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// These tests pass handwritten histories to Judge. Kept means that the guarantees held, and
// Halves[0] covers over-admission. A fault takes effect at Down, ends at Over, and has converged at
// Calm; Hit marks the affected keys, and Beside a concurrent kill. State means that nodes have
// disks. The fence stops a node without a quorum from deciding, and a share is the part of a limit
// that a node may admit without the holder.

// recorded returns a one-minute history of one key.
func recorded(state bool, l Limit, faults []Fault, records ...Record) *History {
	p := busyPlan()
	p.Nodes, p.Keys, p.State, p.Limits = faults[0].Holders, 1, state, []Limit{l}
	h := &History{Plan: p.withDefaults(), Took: time.Minute, Limits: []uint8{0}, Faults: faults, Records: records}
	for i := range p.Nodes {
		h.Nodes = append(h.Nodes, nodeName(i))
	}
	left := h.limitOf(0).parsed.Burst
	for _, r := range records {
		left -= either(r.Outcome == Allowed, int64(r.Cost), 0)
	}
	h.Left = map[int32]int64{0: left}
	return h
}

// partition returns a network partition from 10 s to 30 s. Each letter is a node.
func partition(side, others string, rule Rule) Fault {
	return Fault{
		Kind: Cut, Node: side[:1], Began: 10 * second, Down: 10 * second, Over: 30 * second, Calm: 31 * second,
		Holders: len(side + others), Apart: [2][]string{strings.Split(side, ""), strings.Split(others, "")}, Rule: rule,
	}
}

// admittedAt returns an admission by a holder, requested at a node in the given second.
func admittedAt(at int, node byte, cost int32) Record {
	when := time.Duration(at) * second
	return Record{Called: when, Returned: when, Asked: uint16(node - 'a'), Cost: cost, Outcome: Allowed, Source: SourceHolder}
}

// degradedAt is like admittedAt, for a degraded admission.
func degradedAt(at int, node byte, cost int32) Record {
	r := admittedAt(at, node, cost)
	r.Source = SourceDegraded
	return r
}

// undecided returns a degraded rejection at node c in the given second, after the node's full wait.
func undecided(at int) Record {
	r := degradedAt(at, 'c', 1)
	r.Called, r.Outcome = r.Called-nodeWait, Denied
	return r
}

// A network partition allows only the additional tokens that the guarantees name.
func TestPartitionAllowance(t *testing.T) {
	synced, async, rate := Limit{Limit: "quota 10", Durability: "sync"}, Limit{Limit: "quota 10", Durability: "async"}, Limit{Limit: "1/s burst 10"}
	one, two, even := partition("a", "bc", Rule{}), partition("ab", "cde", Rule{}), partition("ab", "cd", Rule{})
	elsewhere := two
	elsewhere.Hit = []bool{false}
	pause := Fault{Kind: Pause, Node: "a", Began: 10 * second, Down: 10 * second, Over: 30 * second, Holders: 3}
	twice := []Record{admittedAt(5, 'a', 10), admittedAt(15, 'c', 10)}
	for _, c := range []struct {
		name    string
		limit   Limit
		fault   Fault
		records []Record
		kept    bool
	}{
		{"sync, admitted once", synced, one, []Record{admittedAt(5, 'a', 5), admittedAt(15, 'c', 5)}, true},
		{"sync, one token twice", synced, one, []Record{admittedAt(11, 'a', 1), admittedAt(15, 'c', 10)}, false},
		{"sync, admitted again after a pause", synced, pause, []Record{admittedAt(15, 'c', 10), admittedAt(31, 'a', 10)}, false},
		{"async, lost before the fence", async, one, []Record{admittedAt(11, 'a', 4), admittedAt(15, 'c', 10)}, true},
		{"async, replicated long before", async, one, twice, false},
		{"no durability", Limit{Limit: "quota 10", Durability: "none"}, one, twice, true},
		{"holder and heir in the minority", synced, two, twice, true},
		{"the same with cold_start empty", Limit{Limit: "quota 10", Durability: "sync", ColdStart: "empty"}, two, twice, false},
		{"holder in the majority", synced, elsewhere, twice, false},
		{"the minority decides within the limit", synced, two, []Record{admittedAt(15, 'a', 1)}, false},
		{"an even split replaces nobody", synced, even, []Record{admittedAt(5, 'a', 10), admittedAt(32, 'c', 10)}, false},
		{"an even split shares the rest", synced, even, []Record{admittedAt(5, 'a', 6), degradedAt(15, 'c', 1)}, true},
		{"an even split shares a spent quota", synced, even, []Record{admittedAt(5, 'a', 10), degradedAt(15, 'c', 1)}, false},
		{"a minority shares a quota", synced, one, []Record{degradedAt(15, 'a', 1), admittedAt(15, 'c', 10)}, false},
		{"shares refill", rate, one, []Record{degradedAt(16, 'a', 2), admittedAt(16, 'c', 10)}, true},
		{"shares start full", rate, one, []Record{degradedAt(16, 'a', 10), admittedAt(16, 'c', 10)}, false},
		{"unused shares", rate, one, []Record{admittedAt(25, 'c', 11)}, false},
		{
			"shares under deny",
			Limit{Limit: rate.Limit, OnLost: "deny"},
			one,
			[]Record{degradedAt(16, 'a', 2), admittedAt(16, 'c', 10)},
			false,
		},
	} {
		if v := Judge(recorded(false, c.limit, []Fault{c.fault}, c.records...)); v.Kept != c.kept ||
			v.Halves[0].Kept != c.kept || v.SplitBrain != nil {
			t.Errorf("%s: violations: %q, split brain %+v; expected kept: %v", c.name, violations(v), v.SplitBrain, c.kept)
		}
	}
}

// Both sides may decide only if a partition looks like a crash, without state or with two nodes,
// until 10 s after contact.
func TestPermittedSplitBrain(t *testing.T) {
	rejecting := partition("a", "bc", Rule{Reject: true})
	link := partition("a", "b", Rule{Reject: true})
	link.Holders, link.Partial = 3, true
	both := []Record{admittedAt(15, 'a', 10), admittedAt(15, 'b', 10)}
	for _, c := range []struct {
		name    string
		state   bool
		fault   Fault
		records []Record
		kept    bool
		counted *SplitBrain
	}{
		{"without state", false, rejecting, both, true, &SplitBrain{1, 1, 1, 10}},
		{"two nodes with state", true, partition("a", "b", Rule{Reject: true}), both, true, &SplitBrain{1, 2, 1, 10}},
		{"three nodes with state", true, rejecting, both, false, nil},
		{"dropped packets", false, partition("a", "bc", Rule{}), both, false, nil},
		{"gossip works", false, partition("a", "bc", Rule{Reject: true, PeerOnly: true}), both, false, nil},
		{"indirect probes work", false, link, both, false, nil},
		{"a third bucket", false, rejecting, append(slices.Clone(both), admittedAt(16, 'c', 1)), false, &SplitBrain{1, 1, 1, 10}},
		{"9 s after contact", false, rejecting, []Record{admittedAt(5, 'b', 10), admittedAt(39, 'a', 3)}, true, &SplitBrain{1, 0, 1, 3}},
		{
			"11 s after contact", false, rejecting,
			[]Record{admittedAt(5, 'b', 10), admittedAt(41, 'a', 3)},
			false,
			&SplitBrain{Partitions: 1},
		},
	} {
		v := Judge(recorded(c.state, Limit{Limit: "quota 10", Durability: "sync"}, []Fault{c.fault}, c.records...))
		if v.Kept != c.kept || !cmp.Equal(v.SplitBrain, c.counted) ||
			strings.Contains(v.Halves[0].Seen, "split brain") != (c.counted != nil) {
			t.Errorf("%s: violations: %q, counted %+v; expected kept: %v, and %+v", c.name, violations(v), v.SplitBrain, c.kept, c.counted)
		}
	}
}

// With state, failover waits for the fence, and the survivor of two crashes neither decides nor
// forgets. Without, it takes over.
func TestCrashesWithState(t *testing.T) {
	two := []Fault{
		{Kind: Kill, Node: "a", Began: 10 * second, Down: 10 * second, Over: 10 * second, Holders: 3},
		{Kind: Kill, Node: "b", Began: 10 * second, Down: 10 * second, Over: 10 * second, Holders: 3, Beside: true},
		{Kind: Join, Node: "a", Began: 30 * second, Down: 31 * second, Over: 31 * second, Calm: 32 * second, Holders: 1},
	}
	waited := func(d time.Duration) []Record {
		r := admittedAt(10, 'c', 1)
		r.Returned += d
		return []Record{r}
	}
	for _, c := range []struct {
		name          string
		faults        []Fault
		records       []Record
		with, without bool
	}{
		{"the survivor decides", two, []Record{admittedAt(20, 'c', 1)}, false, true},
		{"the survivor rejects", two, []Record{undecided(25)}, true, false},
		{"a restored quorum decides", two, []Record{admittedAt(35, 'c', 1)}, true, true},
		{"a restored quorum rejects", two, []Record{undecided(45)}, false, false},
		{"a spent quota reopens", two, []Record{admittedAt(5, 'c', 10), admittedAt(35, 'c', 10)}, false, true},
		{"failover after the fence", two[:1], waited(1400 * time.Millisecond), true, false},
		{"slower failover", two[:1], waited(3 * second), false, false},
	} {
		for state, kept := range map[bool]bool{true: c.with, false: c.without} {
			if v := Judge(recorded(state, Limit{Limit: "quota 10", Durability: "sync"}, c.faults, c.records...)); v.Kept != kept {
				t.Errorf("%s, state %v: violations: %q, expected kept: %v", c.name, state, violations(v), kept)
			}
		}
	}
}

// Wrong rejections end within 10 s of a broken link, a blocked peer port or a full disk.
func TestStepDownDeadline(t *testing.T) {
	link := partition("a", "b", Rule{})
	link.Holders, link.Partial = 3, true
	disk := Fault{Kind: FillDisk, Node: "c", Began: 10 * second, Down: 10 * second, Over: 30 * second, Holders: 3}
	for _, f := range []Fault{link, disk, partition("a", "bc", Rule{PeerOnly: true})} {
		for at, expected := range map[int][]string{19: nil, 21: {"nobody with tokens is refused", "wrong rejections end"}} {
			v := Judge(recorded(true, Limit{Limit: "quota 10", Durability: "sync"}, []Fault{f}, undecided(at)))
			if !slices.Equal(violations(v), expected) {
				t.Errorf("%+v, rejected at %d s: violations: %q, expected %q", f, at, violations(v), expected)
			}
		}
	}
	if v := Judge(recorded(true, Limit{Limit: "quota 10", Durability: "async"}, []Fault{disk}, undecided(19))); v.Kept {
		t.Error("a full disk excuses the rejection of an async request")
	}
}

func TestPartialFailurePlanErrors(t *testing.T) {
	const fill = "steps: [{at: 1s, do: fill-disk, node: a, for: 5s}"
	for text, expected := range map[string]string{
		"steps: [{at: 1s, do: cut, node: a, how: kill}]":                  "expected drop or reject",
		"steps: [{at: 1s, do: cut, node: a, ports: api}]":                 "expected all or peer",
		"steps: [{at: 1s, do: kill, node: a, ports: peer}]":               "only cut and flap do",
		"steps: [{at: 1s, do: cut, node: a, how: reject, one_way: true}]": "cannot be combined",
		"steps: [{at: 1s, do: cut, node: a, how: reject}]":                "no firewall",
		fill + "]":                   "set state: true",
		"state: true\n" + fill + "]": "cannot fill its disks",
		"state: true\n" + fill + ", {at: 2s, do: deploy}]": "a disk is full until 6s",
	} {
		p, err := Parse([]byte(text), true)
		if err == nil {
			err = p.checkCapabilities(&budgetCluster{})
		}
		if err == nil || !strings.Contains(err.Error(), expected) {
			t.Errorf("%q: %v, expected %q", text, err, expected)
		}
	}
}

// Only a quota without cold_start may wait for lost copies, and only if both may be lost.
func TestUnknownSpendExemption(t *testing.T) {
	kill := func(node string) Fault {
		return Fault{Kind: Kill, Node: node, Began: 10 * second, Down: 10 * second, Over: 10 * second, Holders: 5}
	}
	one, two := []Fault{kill("b")}, []Fault{kill("b"), kill("c")}
	for _, c := range []struct {
		name   string
		state  bool
		limit  Limit
		faults []Fault
		want   string
	}{
		{"both on disks", true, Limit{Limit: "quota 10"}, two, unknownSpend},
		{"one on a disk", true, Limit{Limit: "quota 10"}, one, ""},
		{"both crashed", false, Limit{Limit: "quota 10"}, two, ""},
		{"cold_start full", true, Limit{Limit: "quota 10", ColdStart: "full"}, two, ""},
		{"a rate", true, Limit{Limit: "10/h"}, two, ""},
	} {
		h := recorded(c.state, c.limit, c.faults, undecided(25))
		if got := h.exemptionOf(new(h.requestOf(&h.Records[0]))); got != c.want {
			t.Errorf("%s: the exemption is %q, expected %q", c.name, got, c.want)
		}
	}
}
