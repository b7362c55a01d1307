package core

import (
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// These are the scenes of TestStaged for bugs that lose a replica, or trust a wrong one.

// newSpentLab starts nodes with a planted bug, and takes all tokens of the key "k" in each partition.
func newSpentLab(t *testing.T, bug string, ids ...ring.Member) *lab {
	t.Helper()
	l := newLab(t, ids...)
	l.plantBug(bug)
	l.spendAll("k")
	l.settle()
	return l
}

// spendAll takes all tokens of the key in each partition.
func (l *lab) spendAll(key string) {
	for p := range simPartitions {
		l.takeTokens(p, key, 10)
	}
}

// kill ends the processes of the given nodes. The others learn of that at once.
func (l *lab) kill(ids ...ring.Member) {
	l.endHosts(ids...)
	l.setMembers(keysOf(l.cores)...)
	for _, c := range l.cores {
		for _, id := range ids {
			c.Gone(l.now, Run{ID: id, Boot: 1})
		}
	}
}

// killWithHeirs kills a holder and all its heirs.
func (l *lab) killWithHeirs(holder ring.Member) {
	lost := []ring.Member{holder}
	for p := range simPartitions {
		if q := &l.cores[holder].parts[p]; q.state == holding {
			lost = append(lost, q.heir.id)
		}
	}
	l.kill(lost...)
}

// someHeir returns the heir of a partition that the given node holds.
func (l *lab) someHeir(holder ring.Member) ring.Member {
	parts := l.cores[holder].parts
	return parts[slices.IndexFunc(parts, func(q partition) bool { return q.state == holding })].heir.id
}

// forgetsSilently reports whether the key has a token again in a partition that is not marked as cold.
func (l *lab) forgetsSilently(key string) bool {
	for p := range simPartitions {
		for _, c := range l.cores {
			if _, cold := c.Store.Cold(p); !cold && c.parts[p].state == holding && l.takeTokens(p, key, 1) {
				return true
			}
		}
	}
	return false
}

// stageLastReplica ends a holder's host just as its heir begins to leave. The heir ends as soon as its core allows. With the bug,
// it takes the only replica with it.
func stageLastReplica(t *testing.T, bug string) (shows bool) {
	t.Helper()
	l := newSpentLab(t, bug, "a", "b", "c", "d", "e")
	heir := l.someHeir("a")
	l.endHosts("a")
	for p := range ring.Partition(simPartitions) { // requests detect the end before the view changes
		l.cores[heir].Lost(p, "a")
	}
	staying := slices.DeleteFunc(keysOf(l.cores), func(id ring.Member) bool { return id == heir })
	l.setMembers(append(staying, "-"+heir)...)
	for range 500 {
		l.advance(20 * time.Millisecond)
		if l.cores[heir].Drained() && !l.cores[heir].Keeps() {
			break
		}
	}
	l.kill(heir)
	l.settle()
	return len(l.lostPartitions("k")) > 0
}

// stageLostChange drops the first messages with some changes, and kills their holder much later. With the bug, they are forgotten.
func stageLostChange(t *testing.T, bug string) (shows bool) {
	t.Helper()
	l := newSpentLab(t, bug, "a", "b")
	l.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Replicate }
	l.spendAll("late")
	l.advance(200 * time.Millisecond)
	l.drop = nil
	l.settle()
	l.kill("b")
	l.settle()
	return len(l.lostPartitions("late")) > 0
}

// stageSpareReplicas takes a node out of the views while others join. With the bug, it keeps its old replicas when it is back.
func stageSpareReplicas(t *testing.T, bug string) (shows bool) {
	t.Helper()
	l := newSpentLab(t, bug, "a", "b", "c")
	paused := l.cores["c"]
	for _, id := range []ring.Member{"d", "e", "f"} {
		l.start(id, false)
	}
	l.plantBug(bug)
	l.kill("c")
	l.settle()
	l.cores["c"] = paused
	l.setMembers(keysOf(l.cores)...)
	l.settle()
	return l.countReplicas() > simPartitions
}

// countReplicas returns how many replicas all nodes keep.
func (l *lab) countReplicas() (replicas int) {
	for _, c := range l.cores {
		for p := range c.parts {
			if c.parts[p].replicaTerm > 0 {
				replicas++
			}
		}
	}
	return replicas
}

// stageTornReplica lets a node join and become an heir, and drops the whole replicas for it. It gets only some changes. Then a
// holder is killed. With the bug, the next holder starts from these changes alone.
func stageTornReplica(t *testing.T, bug string) (shows bool) {
	t.Helper()
	l := newSpentLab(t, bug, "a", "b", "c")
	l.start("d", false)
	l.plantBug(bug)
	l.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Replicate && m.Parts[0].Chunks > 0 }
	l.setMembers("a", "b", "c", "d")
	l.advance(time.Second)
	l.spendAll("late")
	l.advance(time.Second)
	l.kill("a")
	l.settle()
	return len(l.lostPartitions("k")) > 0
}

// stageOldReplica takes an heir out of the views for a while, so that its replicas miss changes. It returns when their holder and the
// next heirs are killed. With the bug, the next holder takes an old replica for a whole one.
func stageOldReplica(t *testing.T, bug string) (shows bool) {
	t.Helper()
	l := newSpentLab(t, bug, "a", "b", "c", "d", "e", "f")
	old := l.someHeir("a")
	paused := l.cores[old]
	l.kill(old)
	l.settle()
	l.spendAll("late")
	l.settle()
	l.killWithHeirs("a")
	staying := keysOf(l.cores)
	l.cores[old] = paused
	l.setMembers(append(staying, "-"+old)...)
	l.settle()
	return l.forgetsSilently("late")
}

// stageBothLost kills a holder and its heirs. With the bug, the others take its partitions for ones that never had a holder.
func stageBothLost(t *testing.T, bug string) (shows bool) {
	t.Helper()
	l := newLab(t)
	ids := []ring.Member{"a", "b", "c", "d", "e", "f"}
	for _, id := range ids {
		l.start(id, id == "a")
	}
	l.plantBug(bug)
	l.setMembers(ids...)
	l.settle()
	l.spendAll("k")
	l.settle()
	l.killWithHeirs("a")
	l.settle()
	return l.forgetsSilently("k")
}

// stageLoan lends tokens, and moves their partitions. With the bug, the next holder does not know of the loans.
func stageLoan(t *testing.T, bug string) (shows bool) {
	t.Helper()
	l := newLab(t, "a")
	r := bucket.Request{Key: "k", Limit: bucket.Limit{Tokens: 1000, Per: time.Second, Burst: 1000}, Cost: 50}
	for p := range simPartitions {
		if _, err := l.cores["a"].Store.Lend(l.now, p, &r, &bucket.Lending{To: "z", Serial: 1, For: LeaseFor}); err != nil {
			t.Fatal(err)
		}
	}
	b := l.start("b", false)
	l.plantBug(bug)
	l.setMembers("a", "b")
	l.advance(40 * time.Millisecond)
	for p := range simPartitions {
		st, _ := b.Store.State(l.now, p, "k")
		shows = shows || b.parts[p].state == holding && st.Lent == 0
	}
	return shows
}
