package core

import (
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/ring"
)

// setWave is setMembers for the older holders a to c, which are the only heirs, and some newer ones.
func (tc *testCluster) setWave(newer ...ring.Member) {
	older := []ring.Member{"a", "b", "c"}
	all := slices.Concat(older, newer)
	for _, self := range all {
		heirs := slices.DeleteFunc(slices.Clone(older), func(id ring.Member) bool { return id == self })
		v := View{Table: tc.tables.table(all), Heirs: tc.tables.table(heirs)}
		for _, id := range all {
			v.Members = append(v.Members, Member{ID: id, Boot: 1, Protocol: taggedProtocol})
		}
		tc.cores[self].View(tc.now, v)
	}
}

// One new holder hands partitions to another, and both crash before an older one has the next full
// replica. The previous heir still has the earlier spend, and reports that it may lack the rest.
func TestSpendSurvivesCrashOfSenderAndReceiver(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	for p := range simPartitions {
		tc.takeTokens(p, "k", 10)
	}
	tc.settle()
	sender := tc.start("x", false)
	tc.setWave("x")
	tc.settle()
	tc.drop = func(from, _ ring.Member, m *Message) bool { return from == "y2" && m.Kind == Replicate }
	held := sender.Held()
	tc.start("y2", false)
	tc.setWave("x", "y2")
	tc.settle()
	moved := held - sender.Held()

	delete(tc.cores, "x")
	delete(tc.cores, "y2")
	tc.setWave()
	for _, c := range tc.cores {
		c.Gone(tc.now, Run{ID: "x", Boot: 1})
		c.Gone(tc.now, Run{ID: "y2", Boot: 1})
	}
	tc.advance(5 * time.Second)
	var served, marked int
	for id, c := range tc.cores {
		for p := range simPartitions {
			if c.parts[p].state != holding {
				continue
			}
			served++
			if state, _ := c.Store.State(tc.now, p, "k"); state.Debt != 10 {
				t.Errorf("partition %d at %s has a spend of %d, want 10", p, id, state.Debt)
			}
			if _, isCold := c.Store.Cold(p); isCold {
				marked++
			}
		}
	}
	if served != simPartitions || moved == 0 || marked != moved {
		t.Errorf("%d partitions are served and %d marked, after %d moved between the new holders", served, marked, moved)
	}
}
