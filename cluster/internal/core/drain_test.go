package core

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// newSplitDrainingCluster drains the nodes prefixed with "-", and partitions the network before any handoff.
func newSplitDrainingCluster(t *testing.T, left, right []ring.Member) *testCluster {
	t.Helper()
	tc := newTestCluster(t, slices.Concat(namesOf(left), namesOf(right))...)
	tc.setMembers(slices.Concat(left, right)...)
	tc.split(namesOf(left), namesOf(right))
	tc.advance(1500 * time.Millisecond)
	tc.setMembers(left...)
	tc.setMembers(right...)
	return tc
}

func namesOf(ids []ring.Member) (names []ring.Member) {
	for _, id := range ids {
		names = append(names, ring.Member(strings.TrimPrefix(string(id), "-")))
	}
	return names
}

func (tc *testCluster) servingNodes() (names string) {
	for _, id := range sortedKeys(tc.cores) {
		if tc.cores[id].IsDeciding(tc.now) {
			names += string(id)
		}
	}
	return names
}

// A draining node votes until its removal is agreed.
func TestNetworkPartitionDuringDrain(t *testing.T) {
	for _, c := range []struct {
		left, right []ring.Member
		want        string
	}{
		{[]ring.Member{"-a", "c"}, []ring.Member{"-b", "d"}, ""},
		{[]ring.Member{"a"}, []ring.Member{"-b", "-c"}, "bc"},
		{[]ring.Member{"a", "b"}, []ring.Member{"c", "-d", "-e"}, "cde"},
		{[]ring.Member{"a", "b"}, []ring.Member{"c", "-d"}, ""},
		{[]ring.Member{"a"}, []ring.Member{"b", "-c"}, "bc"},
		{[]ring.Member{"a", "-b"}, []ring.Member{"c", "-d", "-e"}, "cde"},
	} {
		tc := newSplitDrainingCluster(t, c.left, c.right)
		tc.settle()
		if got := tc.servingNodes(); got != c.want || tc.hasTwoHolders() {
			t.Errorf("%v | %v: %q decide and hold %s, want %q", c.left, c.right, got, tc.countHeld(), c.want)
		}
		// testCluster gives draining nodes no partitions
		if c.want != "" && len(tc.cores["c"].rings.table.Members()) > 0 && strings.Contains(tc.holders(), "-") {
			t.Errorf("%v | %v: the quorum holds only %s", c.left, c.right, tc.holders())
		}
		for id, core := range tc.cores {
			if core.IsEvenSplit(tc.now) && c.want != "" {
				t.Errorf("%v | %v: %s believes that no node decides", c.left, c.right, id)
			}
			if got := core.Counted(); got != len(tc.cores) {
				t.Errorf("%v | %v: %s divides a limit into %d shares, want one for each node", c.left, c.right, id, got)
			}
		}
	}
}

func TestNoSplitBrainDuringDrain(t *testing.T) {
	testtier.Slow(t)
	for size := 2; size <= 5; size++ {
		for leftSize := 1; 2*leftSize <= size; leftSize++ {
			for leftLeaving := range leftSize + 1 {
				for rightLeaving := range size - leftSize + 1 {
					left, right := someNodes('a', leftSize, leftLeaving), someNodes('p', size-leftSize, rightLeaving)
					tc := newSplitDrainingCluster(t, left, right)
					tc.settle()
					if got := tc.servingNodes(); strings.Contains(got, "a") && strings.Contains(got, "p") || tc.hasTwoHolders() {
						t.Errorf("%v | %v: %q decide and hold %s", left, right, got, tc.countHeld())
					}
				}
			}
		}
	}
}

// someNodes returns count consecutive names, the last ones draining.
func someNodes(first rune, count, leaving int) (ids []ring.Member) {
	for i := range count {
		id := ring.Member(first + rune(i))
		if i >= count-leaving {
			id = "-" + id
		}
		ids = append(ids, id)
	}
	return ids
}

// Gossip reports only the other side's draining node.
func TestLeavingUnknownToOwnSide(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "d")
	tc.setMembers("-a", "-b", "c", "d")
	tc.views["c"] = []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1, Draining: true}, {ID: "c", Boot: 1}, {ID: "d", Boot: 1}}
	tc.views["d"] = []Member{{ID: "a", Boot: 1, Draining: true}, {ID: "b", Boot: 1}, {ID: "c", Boot: 1}, {ID: "d", Boot: 1}}
	tc.updateView("c")
	tc.updateView("d")
	tc.split([]ring.Member{"a", "c"}, []ring.Member{"b", "d"})
	tc.advance(time.Second)
	tc.views["c"] = []Member{{ID: "a", Boot: 1}, {ID: "c", Boot: 1}}
	tc.views["d"] = []Member{{ID: "b", Boot: 1}, {ID: "d", Boot: 1}}
	tc.updateView("c")
	tc.updateView("d")
	tc.settle()
	if got := tc.servingNodes(); got != "" {
		t.Errorf("%q decide, want none", got)
	}
}

func TestLastDrainingNodeServes(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	tc.setMembers("-a", "-b", "-c")
	tc.settle()
	delete(tc.cores, "b")
	delete(tc.cores, "c")
	tc.setMembers("-a")
	tc.settle()
	if got := tc.servingNodes(); got != "a" {
		t.Errorf("%q decide, want a", got)
	}
}

// An earlier departure does not block the drain once it is confirmed or forgotten.
func TestDrainWithDeadNode(t *testing.T) {
	for name, earlier := range map[string]func(tc *testCluster){
		"ended":     func(tc *testCluster) { tc.cores["a"].MarkExited(tc.now, Incarnation{ID: "d", Boot: 1}) },
		"forgotten": func(tc *testCluster) { tc.now += bucket.Instant(11 * time.Minute) },
	} {
		tc := newTestCluster(t, "a", "b", "c", "d")
		tc.setMembers("a", "b", "c", "-d")
		tc.settle()
		delete(tc.cores, "d")
		tc.setMembers("a", "b", "c")
		earlier(tc)
		tc.settle()
		delete(tc.cores, "c")
		tc.setMembers("a", "b")
		tc.settle()
		tc.setMembers("a", "-b")
		tc.settle()
		if got, want := tc.countHeld(), "a:16 b:0"; got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
}

func TestDrainingNodesReturnOnBothSides(t *testing.T) {
	tc := newSplitDrainingCluster(t, []ring.Member{"c", "d"}, []ring.Member{"-a", "-b"})
	tc.settle()
	tc.split([]ring.Member{"a", "c"}, []ring.Member{"b", "d"})
	tc.advance(1500 * time.Millisecond)
	tc.setMembers("-a", "c")
	tc.setMembers("-b", "d")
	tc.settle()
	if got := tc.servingNodes(); got != "" {
		t.Errorf("%q decide, want none", got)
	}
}

// Gossip drops the other side's draining node while it still responds.
func TestDrainingNodesDroppedBeforeNetworkPartition(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "d")
	tc.setMembers("-a", "-b", "c", "d")
	tc.advance(200 * time.Millisecond)
	tc.setMembers("-a", "c")
	tc.setMembers("-b", "d")
	tc.split([]ring.Member{"a", "c"}, []ring.Member{"b", "d"})
	tc.settle()
	if got := tc.servingNodes(); got != "" {
		t.Errorf("%q decide, want none", got)
	}
}

// The tie breaks only once the other side knows of the exit.
func TestDrainingNodeExitsDuringNetworkPartition(t *testing.T) {
	tc := newSplitDrainingCluster(t, []ring.Member{"-a", "c"}, []ring.Member{"-b", "d"})
	delete(tc.cores, "a")
	tc.setMembers("c")
	tc.cores["c"].MarkExited(tc.now, Incarnation{ID: "a", Boot: 1})
	tc.settle()
	if got := tc.servingNodes(); got != "" {
		t.Errorf("%q decide, want none", got)
	}
	tc.cores["d"].MarkExited(tc.now, Incarnation{ID: "a", Boot: 1})
	tc.cores["b"].MarkExited(tc.now, Incarnation{ID: "a", Boot: 1})
	tc.settle()
	if got := tc.servingNodes(); got != "bd" {
		t.Errorf("once both sides know that a has ended, %q decide, want bd", got)
	}
}

// It may still serve degraded responses.
func TestIsolatedDrainingGatewayStillCounts(t *testing.T) {
	for _, sides := range [][2][]ring.Member{
		{{"a", "-G"}, {"b", "-H"}},
		{{"a", "b", "G"}, {"-H"}},
		{{"a", "b", "G"}, {"c", "-H", "-I"}},
		{{"a", "b", "-G"}, {"H", "-I"}},
	} {
		tc := newSplitDrainingCluster(t, sides[0], sides[1])
		tc.settle()
		for id, core := range tc.cores {
			if got := core.Counted(); got != len(tc.cores) {
				t.Errorf("%v: %s divides a limit into %d shares, want one for each node", sides, id, got)
			}
		}
	}
}

func TestDepartedGatewayStopsCounting(t *testing.T) {
	for took := time.Duration(0); took < 3*time.Second; took += 300 * time.Millisecond {
		tc := newTestCluster(t, "a", "b", "G", "H")
		tc.setMembers("a", "b", "G", "-H")
		tc.advance(100*time.Millisecond + took)
		delete(tc.cores, "H")
		tc.advance(900 * time.Millisecond)
		tc.setMembers("a", "b", "G")
		tc.settle()
		for id, core := range tc.cores {
			if got := core.Counted(); got != 3 {
				t.Errorf("after a leave of %v, %s divides a limit into %d shares, want 3", took, id, got)
			}
		}
	}
}

func TestIsolatedGatewayEventuallyStopsCounting(t *testing.T) {
	for name, then := range map[string]func(tc *testCluster){
		"it is back": func(tc *testCluster) {
			tc.split()
			tc.setMembers("a", "b", "G", "-H")
			tc.advance(2 * time.Second)
			delete(tc.cores, "H")
			tc.setMembers("a", "b", "G")
		},
		"it has ended": func(tc *testCluster) {
			delete(tc.cores, "H")
			tc.cores["a"].MarkExited(tc.now, Incarnation{ID: "H", Boot: 1})
		},
		"it is forgotten": func(tc *testCluster) {
			delete(tc.cores, "H")
			tc.now += bucket.Instant(11 * time.Minute)
		},
	} {
		tc := newSplitDrainingCluster(t, []ring.Member{"a", "b", "G"}, []ring.Member{"-H"})
		tc.settle()
		then(tc)
		tc.settle()
		for id, core := range tc.cores {
			if got := core.Counted(); got != 3 {
				t.Errorf("%s: %s divides a limit into %d shares, want 3", name, id, got)
			}
		}
	}
}

// The new node x never sees c.
func TestDepartedNodeIsNotMissing(t *testing.T) {
	for name, before := range map[string][]ring.Member{"c is known to leave": {"a", "b", "-c"}, "c leaves later": {"a", "b", "c"}} {
		t.Run(name, func(t *testing.T) {
			tc := newBootstrappedCluster(t, "a", "b", "c")
			tc.start("G", false)
			tc.startJoining("x")
			tc.setMembers(append(slices.Clone(before), "G", "x")...)
			for _, id := range []ring.Member{"x", "G"} {
				tc.views[id] = slices.DeleteFunc(slices.Clone(tc.views[id]), func(m Member) bool { return m.ID == "c" })
			}
			tc.start("G", false)
			tc.startJoining("x")
			tc.updateView("x")
			tc.updateView("G")
			tc.settle()
			if got := tc.cores["x"].AbsentHolders(tc.now); len(got) != 1 {
				t.Errorf("x misses %v, want c, which cannot hand off and so still votes", got)
			}
			for _, id := range []ring.Member{"a", "b", "c"} {
				tc.views[id] = append(slices.Clone(tc.views["x"]), Member{ID: "c", Boot: 1, Draining: true})
				tc.updateView(id)
			}
			tc.settle()
			delete(tc.cores, "c")
			tc.setMembers("a", "b", "G", "x")
			tc.settle()
			for id, c := range tc.cores {
				if got := c.Absent(tc.now); len(got) > 0 || c.Size() != 3 {
					t.Errorf("%s misses %v and counts %d members, want none and 3", id, got, c.Size())
				}
			}
			tc.wantAllHeldBy("a", "b", "x")
		})
	}
}

// A joiner counts the other side's draining nodes, so it cannot break a tie.
func TestJoinDuringDrainAndNetworkPartition(t *testing.T) {
	for _, c := range []struct{ left, right []ring.Member }{
		{[]ring.Member{"a", "-c"}, []ring.Member{"b", "-d", "-e"}},
		{[]ring.Member{"a", "-c"}, []ring.Member{"b", "-d"}},
		{[]ring.Member{"-c"}, []ring.Member{"-d", "-e"}},
	} {
		for _, isNoticed := range []bool{false, true} {
			all, side := slices.Concat(c.left, c.right), append(slices.Clone(c.left), "x")
			tc := newBootstrappedCluster(t, namesOf(all)...)
			tc.setMembers(all...)
			tc.split(namesOf(side), namesOf(c.right))
			tc.advance(1500 * time.Millisecond)
			tc.startJoining("x")
			if !isNoticed {
				tc.setMembers(append(all, "x")...)
				tc.settle()
			}
			tc.setMembers(side...)
			tc.setMembers(c.right...)
			tc.settle()
			if got := tc.servingNodes(); strings.ContainsAny(got, "acx") || tc.hasTwoHolders() {
				t.Errorf("%v | %v, noticed %v: %q decide and hold %s", side, c.right, isNoticed, got, tc.countHeld())
			}
		}
	}
}
