package core

import (
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// Reproductions of planted bugs that lose a replica or trust a wrong one.

// newSpentCluster plants bug, and exhausts key "k" in every partition.
func newSpentCluster(t *testing.T, bug string, ids ...ring.Member) *testCluster {
	t.Helper()
	tc := newTestCluster(t, ids...)
	tc.plantBug(bug)
	tc.spendAll("k")
	tc.settle()
	return tc
}

func (tc *testCluster) spendAll(key string) {
	for p := range simPartitions {
		tc.takeTokens(p, key, 10)
	}
}

// kill stops nodes, which the others detect immediately.
func (tc *testCluster) kill(ids ...ring.Member) {
	tc.loseHosts(ids...)
	tc.setMembers(sortedKeys(tc.cores)...)
	for _, c := range tc.cores {
		for _, id := range ids {
			c.MarkExited(tc.now, Incarnation{ID: id, Boot: 1})
		}
	}
}

func (tc *testCluster) killWithHeirs(holder ring.Member) {
	lost := []ring.Member{holder}
	for p := range simPartitions {
		if q := &tc.cores[holder].parts[p]; q.state == holding {
			lost = append(lost, q.replication.get().heir.id)
		}
	}
	tc.kill(lost...)
}

func (tc *testCluster) someHeir(holder ring.Member) ring.Member {
	parts := tc.cores[holder].parts
	return parts[slices.IndexFunc(parts, func(q partition) bool { return q.state == holding })].replication.get().heir.id
}

// forgetsSilently reports whether key regained a token although its partition is not marked as
// lost.
func (tc *testCluster) forgetsSilently(key string) bool {
	for p := range simPartitions {
		for _, c := range tc.cores {
			if _, cold := c.Store.Cold(p); !cold && c.parts[p].state == holding && tc.takeTokens(p, key, 1) {
				return true
			}
		}
	}
	return false
}

// reproLastReplica loses a holder as its heir starts draining. With the bug, the heir exits with
// the only replica.
func reproLastReplica(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newSpentCluster(t, bug, "a", "b", "c", "d", "e")
	heir := tc.someHeir("a")
	tc.loseHosts("a")
	for p := range ring.Partition(simPartitions) { // requests detect the loss before the view changes
		tc.cores[heir].Lost(p, "a")
	}
	staying := slices.DeleteFunc(sortedKeys(tc.cores), func(id ring.Member) bool { return id == heir })
	tc.setMembers(append(staying, "-"+heir)...)
	for range 500 {
		tc.advance(20 * time.Millisecond)
		if tc.cores[heir].Drained() && !tc.cores[heir].MustStay() {
			break
		}
	}
	tc.kill(heir)
	tc.settle()
	return len(tc.lostPartitions("k")) > 0
}

// reproLostChange drops some changes and later kills their holder. The bug never resends them.
func reproLostChange(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newSpentCluster(t, bug, "a", "b")
	tc.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Replicate }
	tc.spendAll("late")
	tc.advance(200 * time.Millisecond)
	tc.drop = nil
	tc.settle()
	tc.kill("b")
	tc.settle()
	return len(tc.lostPartitions("late")) > 0
}

// reproSpareReplicas removes a node while others join. With the bug, it keeps old replicas on return.
func reproSpareReplicas(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newSpentCluster(t, bug, "a", "b", "c")
	paused := tc.cores["c"]
	for _, id := range []ring.Member{"d", "e", "f"} {
		tc.start(id, false)
	}
	tc.plantBug(bug)
	tc.kill("c")
	tc.settle()
	tc.cores["c"] = paused
	tc.setMembers(sortedKeys(tc.cores)...)
	tc.settle()
	return tc.countReplicas() > simPartitions
}

func (tc *testCluster) countReplicas() (replicas int) {
	for _, c := range tc.cores {
		for p := range c.parts {
			if c.parts[p].replica.get().Exists() {
				replicas++
			}
		}
	}
	return replicas
}

// reproPartialReplica kills a holder whose new heir has only changes. The bug fails over from those alone.
func reproPartialReplica(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newSpentCluster(t, bug, "a", "b", "c")
	tc.start("d", false)
	tc.plantBug(bug)
	tc.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Replicate && m.Parts[0].Chunks > 0 }
	tc.setMembers("a", "b", "c", "d")
	tc.advance(time.Second)
	tc.spendAll("late")
	tc.advance(time.Second)
	tc.kill("a")
	tc.settle()
	return len(tc.lostPartitions("k")) > 0
}

// reproOldReplica brings back an outdated heir after the holder and its heirs die. The bug trusts
// its replica.
func reproOldReplica(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newSpentCluster(t, bug, "a", "b", "c", "d", "e", "f")
	old := tc.someHeir("a")
	paused := tc.cores[old]
	tc.kill(old)
	tc.settle()
	tc.spendAll("late")
	tc.settle()
	tc.killWithHeirs("a")
	staying := sortedKeys(tc.cores)
	tc.cores[old] = paused
	paused.blindSpot.activeAt = tc.now // as if it had been cut off, so that only the others know
	tc.setMembers(append(staying, "-"+old)...)
	tc.settle()
	return tc.forgetsSilently("late")
}

// reproBothLost kills a holder and its heirs. The bug treats their partitions as new.
func reproBothLost(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newTestCluster(t)
	ids := []ring.Member{"a", "b", "c", "d", "e", "f"}
	for _, id := range ids {
		tc.start(id, id == "a")
	}
	tc.plantBug(bug)
	tc.setMembers(ids...)
	tc.settle()
	tc.spendAll("k")
	tc.settle()
	tc.killWithHeirs("a")
	tc.settle()
	return tc.forgetsSilently("k")
}

// reproLease hands off partitions with leases. The bug forgets the leases.
func reproLease(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newTestCluster(t, "a")
	r := bucket.Request{Key: "k", Limit: bucket.Limit{Tokens: 1000, Per: time.Second, Burst: 1000}, Cost: 50}
	for p := range simPartitions {
		if _, err := tc.cores["a"].Store.Lend(tc.now, p, &r, &store.Lending{Borrower: "z", Serial: 1, For: LeaseFor}); err != nil {
			t.Fatal(err)
		}
	}
	b := tc.start("b", false)
	tc.plantBug(bug)
	tc.setMembers("a", "b")
	tc.advance(40 * time.Millisecond)
	for p := range simPartitions {
		st, _ := b.Store.State(tc.now, p, "k")
		shows = shows || b.parts[p].state == holding && st.Lent == 0
	}
	return shows
}
