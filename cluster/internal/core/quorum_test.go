package core

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

func TestQuorumSideTakesAllPartitions(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "d", "e")
	before := tc.countHeld()
	three, two := []ring.Member{"a", "b", "c"}, []ring.Member{"d", "e"}
	tc.split(three, two)
	tc.advance(2 * time.Second) // the minority is fenced before the others notice
	if tc.cores["d"].Decides(tc.now) || tc.cores["e"].Decides(tc.now) {
		t.Error("a minority of two decides after its fence")
	}
	tc.setMembers(three...)
	tc.setMembers(two...)
	tc.settle()
	if got := tc.cores["a"].Held() + tc.cores["b"].Held() + tc.cores["c"].Held(); got != simPartitions {
		t.Errorf("a quorum of three holds %d partitions, want all: %s", got, tc.countHeld())
	}
	if got := tc.cores["d"].Held() + tc.cores["e"].Held(); got != 0 {
		t.Errorf("a minority of two holds %d partitions, want 0", got)
	}
	if got := tc.cores["a"].Size(); got != 5 {
		t.Errorf("Size = %d, want 5, with the missing members", got)
	}
	tc.drop = nil
	tc.setMembers("a", "b", "c", "d", "e")
	tc.settle()
	if got := tc.countHeld(); got != before {
		t.Errorf("after the heal %s, want %s", got, before)
	}
}

func TestEvenSplitServesAndLosesNothing(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "d")
	tc.takeTokens(0, "k", 10)
	tc.split([]ring.Member{"a", "b"}, []ring.Member{"c", "d"})
	tc.setMembers("a", "b")
	tc.setMembers("c", "d")
	tc.settle()
	if got, want := tc.countHeld(), "a:0 b:0 c:0 d:0"; got != want {
		t.Errorf("two and two: %s, want %s", got, want)
	}
	tc.drop = nil
	tc.setMembers("a", "b", "c", "d")
	tc.settle()
	if tc.takeTokens(0, "k", 1) {
		t.Error("a network partition gave tokens back")
	}
}

func TestDepartedNodeLeavesQuorum(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "d")
	tc.setMembers("a", "b", "c", "-d")
	tc.settle()
	if got := tc.cores["d"].Has(); got != 0 {
		t.Errorf("the leaving node has %d partitions, want 0", got)
	}
	delete(tc.cores, "d")
	tc.setMembers("a", "b", "c")
	tc.settle()
	delete(tc.cores, "c")
	tc.setMembers("a", "b")
	tc.settle()
	if got := tc.cores["a"].Size(); got != 3 {
		t.Errorf("Size = %d, want 3: c died and counts, d left and does not", got)
	}
	if got := tc.cores["a"].Held() + tc.cores["b"].Held(); got != simPartitions {
		t.Errorf("two of three hold %s", tc.countHeld())
	}
}

func TestExitedNodeLeavesQuorum(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	delete(tc.cores, "c")
	delete(tc.cores, "b")
	tc.setMembers("a")
	tc.settle()
	if got := tc.cores["a"].Held(); got != 0 {
		t.Errorf("one of three holds %d partitions, want 0", got)
	}
	tc.cores["a"].MarkExited(tc.now, Incarnation{ID: "b", Boot: 1})
	tc.settle()
	if got := tc.countHeld(); got != "a:0" {
		t.Errorf("one of two holds %s, want a:0", got)
	}
	tc.cores["a"].MarkExited(tc.now, Incarnation{ID: "a", Boot: 1}) // a node ignores its own exit
	tc.cores["a"].MarkExited(tc.now, Incarnation{ID: "c", Boot: 1})
	tc.settle()
	if got := tc.countHeld(); got != "a:16" {
		t.Errorf("the only node left holds %s, want a:16", got)
	}
}

func TestExitOfDuplicateNameKeepsVoter(t *testing.T) {
	for _, seen := range []bool{true, false} { // whether b stays in the view
		tc := newTestCluster(t, "a", "b", "c")
		if !seen {
			tc.setMembers("a", "c")
		}
		tc.cores["a"].MarkExited(tc.now, Incarnation{ID: "b", Boot: 2})
		tc.setMembers("a", "b", "c")
		tc.settle()
		if got := tc.cores["a"].Size(); got != 3 {
			t.Errorf("Size = %d, want 3", got)
		}
		tc.setMembers("a", "c")
		tc.settle()
		for _, id := range []ring.Member{"a", "c"} {
			if got := tc.cores[id].Size(); got != 3 {
				t.Errorf("Size of %s = %d, want 3: b is missed and not gone", id, got)
			}
		}
	}
}

func TestAbsentMembersPropagate(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "d", "e")
	for _, id := range []ring.Member{"c", "d", "e"} {
		delete(tc.cores, id)
	}
	tc.setMembers("a", "b")
	tc.settle()
	tc.start("f", false)
	tc.setMembers("a", "b", "f")
	tc.settle()
	if got := tc.cores["f"].Size(); got != 5 {
		t.Errorf("the new node counts %d members, want 5, with three that are missing", got)
	}
	tc.cores["b"].MarkExited(tc.now, Incarnation{ID: "c", Boot: 1})
	tc.cores["a"].MarkExited(tc.now, Incarnation{ID: "d", Boot: 1})
	tc.settle()
	if got := tc.cores["f"].Size(); got != 3 || tc.servingNodes() != "" { // e may have a later set: see exit-behind-partition.txt
		t.Errorf("once c and d are gone, %d count and %q decide, want 3 and none", got, tc.servingNodes())
	}
	tc.cores["a"].MarkExited(tc.now, Incarnation{ID: "e", Boot: 1})
	tc.settle()
	if got := tc.cores["f"].Size(); got != 3 {
		t.Errorf("once e is gone too and f is admitted, %d count, want 3", got)
	}
	if got := tc.countHeld(); got == "a:0 b:0 f:0" {
		t.Error("the three hold nothing")
	}
}

func TestDeadVoterExpires(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	delete(tc.cores, "b")
	tc.setMembers("a")
	tc.advance(9 * time.Minute)
	if got := tc.cores["a"].Held(); got != 0 {
		t.Errorf("one of two holds %d partitions after 9 minutes, want 0", got)
	}
	tc.advance(2 * time.Minute)
	if got := tc.cores["a"].Held(); got != simPartitions {
		t.Errorf("the only node left holds %d partitions after 11 minutes, want all", got)
	}
}

// Members that detect a death at different times must not keep reporting it to each other.
func TestDeadVoterExpiresEverywhere(t *testing.T) {
	testtier.Slow(t)
	tc := newTestCluster(t, "a", "b", "c", "d", "e")
	delete(tc.cores, "d")
	delete(tc.cores, "e")
	tc.setMembers("a", "b")
	tc.updateView("a")
	tc.updateView("b")
	tc.advance(300 * time.Millisecond)
	tc.setMembers("a", "b", "c")
	tc.advance(9 * time.Minute)
	for id, c := range tc.cores {
		if got := c.Size(); got != 5 {
			t.Errorf("%s counts %d members after 9 minutes, want 5", id, got)
		}
	}
	tc.advance(2 * time.Minute)
	for id, c := range tc.cores {
		if got := c.Size(); got != 3 {
			t.Errorf("%s counts %d members after 11 minutes, want 3", id, got)
		}
	}
}

func TestFailoverWaitsForFencing(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	held := tc.cores["c"].Held()
	tc.views["a"], tc.views["b"] = []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}}, []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}}
	tc.updateView("a")
	tc.updateView("b")
	tc.advance(tc.cores["c"].Fence - 300*time.Millisecond)
	if got := tc.cores["c"].Held(); got != held || !tc.cores["c"].Decides(tc.now) {
		t.Errorf("the live node holds %d partitions, want %d", got, held)
	}
	if got := tc.cores["a"].Held() + tc.cores["b"].Held(); got != simPartitions-held {
		t.Errorf("the others hold %d, want %d", got, simPartitions-held)
	}
	tc.advance(time.Second)
	got := tc.countHeld()
	if tc.cores["a"].Held()+tc.cores["b"].Held() != simPartitions {
		t.Errorf("after the fence %s, want all at a and b", got)
	}
}

// IsEvenSplit is true only after an even split, once nobody can serve.
func TestHalved(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "d")
	tc.takeTokens(0, "k", 10)
	tc.settle()
	tc.split([]ring.Member{"a", "b"}, []ring.Member{"c", "d"})
	for _, c := range tc.cores {
		if c.IsEvenSplit(tc.now) {
			t.Errorf("%s is halved while the others may decide", c.Self)
		}
	}
	tc.setMembers("a", "b")
	tc.setMembers("c", "d")
	for end := tc.now + bucket.Instant(5*time.Second); tc.now < end; {
		tc.advance(20 * time.Millisecond)
		for _, c := range tc.cores {
			for _, o := range tc.cores {
				if c.IsEvenSplit(tc.now) && o.Decides(tc.now) {
					t.Fatalf("%s is halved while %s decides", c.Self, o.Self)
				}
			}
		}
	}
	for p := range ring.Partition(simPartitions) {
		copies := 0
		for _, c := range tc.cores {
			if !c.IsEvenSplit(tc.now) {
				t.Fatalf("%s is not halved 5 s after the network partition", c.Self)
			}
			store := c.LastCopy(p)
			if store == nil {
				continue
			}
			copies++
			if state, ok := store.State(tc.now, int(p), "k"); p == 0 && (!ok || state.Debt == 0) {
				t.Errorf("%s does not know the usage: %+v", c.Self, state)
			}
		}
		if copies != 2 {
			t.Errorf("%d nodes have the last copy of partition %d, want its holder and its heir", copies, p)
		}
	}

	tc = newTestCluster(t, "a", "b", "c")
	tc.split([]ring.Member{"a", "b"}, []ring.Member{"c"})
	tc.setMembers("a", "b")
	tc.setMembers("c")
	tc.settle()
	if tc.cores["c"].IsEvenSplit(tc.now) || tc.cores["a"].IsEvenSplit(tc.now) {
		t.Error("three nodes are halved by a network partition")
	}
}
