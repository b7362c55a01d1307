package core

import (
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

// startJoining starts nodes that know that the cluster is bootstrapped.
func (tc *testCluster) startJoining(ids ...ring.Member) {
	for _, id := range ids {
		tc.start(id, false).ObserveAllHeld()
	}
}

func newBootstrappedCluster(t *testing.T, ids ...ring.Member) *testCluster {
	t.Helper()
	tc := newTestCluster(t, ids...)
	for _, c := range tc.cores {
		c.ObserveAllHeld()
	}
	return tc
}

// wantAllHeldBy checks that exactly these nodes serve, are admitted, and hold everything.
func (tc *testCluster) wantAllHeldBy(ids ...ring.Member) {
	tc.t.Helper()
	held := 0
	for id, c := range tc.cores {
		isWanted := slices.Contains(ids, id)
		if c.IsDeciding(tc.now) != isWanted || isWanted && !c.IsAdmitted() {
			tc.t.Errorf("%s decides: %t, is admitted: %t; want only %v to decide", id, c.IsDeciding(tc.now), c.IsAdmitted(), ids)
		}
		if c.IsDeciding(tc.now) {
			held += c.Held()
		}
	}
	if held != simPartitions*min(len(ids), 1) {
		tc.t.Errorf("%v hold %s", ids, tc.countHeld())
	}
}

func TestJoinsFenceNoNode(t *testing.T) {
	all := []ring.Member{"a", "b", "c", "d", "e", "f", "g"}
	for old := 1; old < 4; old++ {
		for size := old + 1; size <= len(all); size++ {
			tc := newBootstrappedCluster(t, all[:old]...)
			tc.startJoining(all[old:size]...)
			tc.setMembers(all[:size]...)
			tc.advance(20 * time.Millisecond)
			for id, c := range tc.cores {
				if c.Size() != size || c.stats.counts.Fenced > 0 {
					t.Errorf("%d join %d: %s counts %d, and stopped %d times", size-old, old, id, c.Size(), c.stats.counts.Fenced)
				}
			}
			tc.settle()
			tc.wantAllHeldBy(all[:size]...)
		}
	}
}

// Joiners that reach only one of three members never count, dead or alive.
func TestUnadmittedNodesDoNotAffectQuorum(t *testing.T) {
	tc := newBootstrappedCluster(t, "a", "b", "c")
	tc.startJoining("d", "e", "f")
	tc.drop = func(from, to ring.Member, _ *Message) bool { return min(from, to) < "c" && max(from, to) > "c" }
	tc.setMembers("a", "b", "c", "d", "e", "f")
	tc.settle()
	tc.wantAllHeldBy("a", "b", "c")
	for _, id := range []ring.Member{"d", "e", "f"} {
		delete(tc.cores, id)
	}
	tc.setMembers("a", "b", "c")
	tc.settle()
	tc.wantAllHeldBy("a", "b", "c")
	if a := tc.cores["a"]; a.Size() != 3 || a.Counted() != 6 {
		t.Errorf("Size = %d, Counted = %d; want 3, and 6 nodes that may respond by their shares", a.Size(), a.Counted())
	}
}

// c never sees d and e, but learns of them from b, so b and c are no quorum.
func TestAdmissionPropagates(t *testing.T) {
	tc := newBootstrappedCluster(t, "a", "b", "c")
	tc.startJoining("d", "e")
	for _, id := range []ring.Member{"b", "a", "d", "e"} {
		tc.views[id] = append(slices.Clone(tc.views["c"]), Member{ID: "d", Boot: 1}, Member{ID: "e", Boot: 1})
		tc.updateView(id)
	}
	tc.settle()
	if got := tc.cores["c"].Size(); got != 5 {
		t.Errorf("c counts %d members, want 5", got)
	}
	tc.split([]ring.Member{"c", "b"}, []ring.Member{"a", "d", "e"})
	tc.setMembers("a", "d", "e")
	tc.settle()
	tc.wantAllHeldBy("a", "d", "e")
}

// A new node cannot restore a two-node quorum, but the lost node's restart does.
func TestRestartedNodeInheritsVote(t *testing.T) {
	tc := newBootstrappedCluster(t, "a", "b")
	delete(tc.cores, "b")
	tc.setMembers("a")
	tc.settle()
	tc.cores["a"].MarkExited(tc.now, Incarnation{ID: "z", Boot: 1}) // c hears of z and b in its first reply
	tc.drop = func(from, _ ring.Member, m *Message) bool { return from == "a" || m.Kind != Heartbeat }
	tc.startJoining("c")
	tc.setMembers("a", "c")
	tc.settle()
	tc.wantAllHeldBy()
	if tc.cores["a"].Size() != 2 {
		t.Errorf("a counts %d members, want 2", tc.cores["a"].Size())
	}
	tc.drop = nil
	tc.startJoining("b")
	tc.cores["b"].Boot = 2
	for id := range tc.cores {
		tc.views[id] = []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 2}, {ID: "c", Boot: 1}}
		tc.updateView(id)
	}
	tc.settle()
	tc.wantAllHeldBy("a", "b", "c")
}

// Joiners admit each other only if the sole voter has exited and they are connected.
func TestAdmissionWithoutVoters(t *testing.T) {
	for _, c := range []struct{ isGone, isCut bool }{{true, false}, {true, true}, {false, false}} {
		tc := newBootstrappedCluster(t, "a")
		tc.startJoining("b", "c")
		tc.setMembers("a", "b", "c")
		delete(tc.cores, "a")
		tc.setMembers("b", "c")
		if c.isCut {
			tc.setMembers("b")
			tc.setMembers("c")
		}
		for _, n := range tc.cores {
			if c.isGone {
				n.MarkExited(tc.now, Incarnation{ID: "a", Boot: 1})
			}
		}
		tc.settle()
		if c.isGone && !c.isCut {
			tc.wantAllHeldBy("b", "c")
		} else {
			tc.wantAllHeldBy()
		}
	}
}

// A restarted node regains its vote, because the missing node still counts it, unless it exited
// before that node went missing.
func TestRestartWhileVoterIsMissing(t *testing.T) {
	for _, c := range []struct{ isGraceful, isEarly bool }{{false, false}, {true, false}, {false, true}, {true, true}} {
		tc := newBootstrappedCluster(t, "a", "b", "c")
		rest := []ring.Member{"a", "c"}
		if !c.isEarly {
			rest = rest[:1]
			delete(tc.cores, "c")
			tc.setMembers("a", "b")
			tc.settle()
		}
		if c.isGraceful {
			tc.setMembers(append([]ring.Member{"-b"}, rest...)...)
			tc.settle()
		}
		delete(tc.cores, "b")
		tc.setMembers(rest...)
		tc.cores["a"].MarkExited(tc.now, Incarnation{ID: "b", Boot: 1})
		tc.settle()
		delete(tc.cores, "c")
		tc.setMembers("a")
		tc.settle()
		tc.startJoining("b")
		tc.cores["b"].Boot = 2
		for id := range tc.cores {
			tc.views[id] = []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 2}}
			tc.updateView(id)
		}
		tc.settle()
		if c.isEarly {
			tc.wantAllHeldBy()
		} else {
			tc.wantAllHeldBy("a", "b")
		}
	}
}

func TestSingleNodeServesUntilFenceAfterLearningOfPeer(t *testing.T) {
	tc := newTestCluster(t)
	a := tc.start("a", false)
	tc.setMembers("a")
	a.roster.MarkMissing(tc.now, []quorum.Incarnation{{ID: "b", Boot: 1}}, true)
	tc.advance(a.Fence - a.Config.Tick)
	if a.stats.counts.Fenced > 0 {
		t.Error("a has stopped deciding before gossip could report b")
	}
	tc.advance(2 * a.Config.Tick)
	tc.wantAllHeldBy()
}

// Three of five staying members see a joiner when one of them starts draining.
func TestJoinerKeepsServingWhileVoterDrains(t *testing.T) {
	for _, told := range []string{"a", "a f"} { // f learns from a's replies, or by gossip
		tc := newBootstrappedCluster(t, "a", "b", "c", "d", "e", "g")
		tc.setMembers("a", "b", "c", "d", "e", "-g")
		tc.startJoining("f")
		for _, id := range []ring.Member{"a", "b", "c", "f"} {
			tc.views[id] = append(slices.Clone(tc.views["g"]), Member{ID: "f", Boot: 1})
			tc.updateView(id)
		}
		tc.advance(200 * time.Millisecond)
		for _, m := range parseMembers(told) {
			tc.views[m.ID][0].Draining = true
			tc.updateView(m.ID)
		}
		tc.advance(300 * time.Millisecond)
		if f := tc.cores["f"]; !f.IsDeciding(tc.now) || f.stats.counts.Fenced > 0 {
			t.Errorf("%s see that a leaves, and f has stopped deciding", told)
		}
	}
}
