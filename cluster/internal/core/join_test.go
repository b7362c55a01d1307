package core

import (
	"testing"
	"time"

	"github.com/noriahq/noria/ring"
)

// newPartlyJoinedCluster has c holding some of a's partitions. b has messages from c, but not yet a
// view with it.
func newPartlyJoinedCluster(t *testing.T) *testCluster {
	t.Helper()
	tc := newTestCluster(t, "a", "b")
	tc.start("c", false)
	tc.drop = func(from, to ring.Member, _ *Message) bool { return from != "c" && to != "c" }
	three := []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}, {ID: "c", Boot: 1}}
	tc.views["a"], tc.views["c"] = three, three
	tc.updateView("c")
	tc.advance(100 * time.Millisecond)
	tc.updateView("a")
	tc.advance(100 * time.Millisecond)
	if tc.cores["c"].Held() == 0 {
		t.Fatal("c holds nothing")
	}
	return tc
}

func TestNoFailoverAfterHandoffToUnseenJoiner(t *testing.T) {
	tc := newPartlyJoinedCluster(t)
	delete(tc.cores, "a")
	tc.setMembers("b")
	tc.cores["b"].MarkExited(tc.now, Incarnation{ID: "a", Boot: 1})
	for range 10 {
		tc.advance(20 * time.Millisecond)
		if tc.hasTwoHolders() {
			t.Fatalf("two nodes hold one partition: %s", tc.holders())
		}
	}
	tc.setMembers("b", "c")
	tc.cores["c"].MarkExited(tc.now, Incarnation{ID: "a", Boot: 1})
	tc.settle()
	if b, c := tc.cores["b"].Held(), tc.cores["c"].Held(); b+c != simPartitions || b == 0 || c == 0 {
		t.Errorf("b holds %d and c %d partitions, want all between them", b, c)
	}
}

// Other new nodes already forward requests to it.
func TestJoinerLearnsHoldersEarly(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	want := tc.holders()
	c := tc.start("c", false)
	tc.views["c"] = []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}, {ID: "c", Boot: 1}}
	tc.updateView("c")
	tc.advance(100 * time.Millisecond)
	for p := range simPartitions {
		if got, _ := c.Holder(ring.Partition(p)); got != ring.Member(want[p:p+1]) {
			t.Errorf("c takes %q for the holder of partition %d, want %q", got, p, want[p:p+1])
		}
	}
	if c.Held() != 0 {
		t.Errorf("c holds %d partitions that no node has handed to it", c.Held())
	}
}

// All old holders die before the new nodes learn what they held.
func TestJoinersDetectLostPartitions(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	for p := range simPartitions {
		tc.takeTokens(p, "old", 5)
	}
	for _, id := range []ring.Member{"c", "d", "e"} {
		c := tc.start(id, false)
		if c.AllHeld() || !tc.cores["a"].AllHeld() || !tc.cores["b"].AllHeld() {
			t.Errorf("%s, a and b: %t, %t and %t, want all but %s to know that all partitions are held",
				id, c.AllHeld(), tc.cores["a"].AllHeld(), tc.cores["b"].AllHeld(), id)
		}
		c.ObserveAllHeld()
	}
	tc.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind != Claim && m.Kind != Heartbeat }
	tc.setMembers("a", "b", "c", "d", "e")
	tc.advance(100 * time.Millisecond)
	for _, id := range []ring.Member{"a", "b"} {
		delete(tc.cores, id)
		for _, c := range tc.cores {
			c.MarkExited(tc.now, Incarnation{ID: id, Boot: 1})
		}
	}
	tc.drop = nil
	tc.setMembers("c", "d", "e")
	tc.settle()
	held := 0
	for id, c := range tc.cores {
		for p := range c.parts {
			if c.parts[p].state != holding {
				continue
			}
			held++
			if _, cold := c.Store.Cold(p); !cold {
				t.Errorf("%s starts partition %d as if it had never had a holder", id, p)
			}
		}
		if lost := c.stats.counts.Moved[Cold]; lost == 0 || c.stats.counts.Moved[Founded] > 0 {
			t.Errorf("%s counts %d lost partitions and %d new ones", id, lost, c.stats.counts.Moved[Founded])
		}
	}
	if held != simPartitions {
		t.Errorf("%d partitions of %d are held", held, simPartitions)
	}
}

// A relayed announcement names no holder, but proves that the partition has had one.
func TestAnnouncementsProveAllHeld(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	c := tc.start("c", false)
	for p := range simPartitions {
		if c.AllHeld() {
			t.Fatalf("c reports that all partitions were held, before it hears of partition %d", p)
		}
		c.learnReports([]replicaReport{{partition: ring.Partition(p), announced: versionAt(tc.holderOf(p).parts[p].term, 1)}})
	}
	if !c.AllHeld() {
		t.Error("c has an announcement of every partition, but does not report that all were held")
	}
}

// Two hosts fail one after the other. The second one's last view is outdated only because it never saw
// the first one go, so its fence ends on time. One that kept talking with that view may have seen others.
func TestUnrelatedViewChangeDelaysNoFailover(t *testing.T) {
	for _, keepsTalking := range []bool{false, true} {
		tc := newBootstrappedCluster(t, "a", "b", "c", "d", "e")
		a := tc.cores["a"]
		tc.loseHosts("e")
		tc.advance(2 * a.Fence)
		tc.setView("a b c", "a b c d")
		if keepsTalking {
			tc.advance(a.Fence)
		}
		tc.loseHosts("d")
		tc.advance(a.Fence + a.Fence/8)
		tc.setViews("a b c", 0)
		if waits := a.roster.OthersMayDecide(tc.now); waits != keepsTalking {
			t.Errorf("d kept talking: %t, but a waits for it: %t", keepsTalking, waits)
		}
	}
}
