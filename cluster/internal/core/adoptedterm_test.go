package core

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// In a brief split brain, c takes over partitions of b, which never drops c from its view. b then
// learns c's term from a third member. It must still collect what c has admitted.
func TestHolderCollectsSpendOfTermLearnedFromThirdMember(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "d")
	b, c := tc.cores["b"], tc.cores["c"]
	all := tc.views["b"]
	setView := func(id ring.Member, members ...Member) {
		tc.views[id] = members
		tc.updateView(id)
	}

	// A firewall's rejections make b look as if it had exited.
	others := []ring.Member{"a", "c", "d"}
	tc.split(others, []ring.Member{"b"})
	tc.setMembers(others...)
	for _, id := range others {
		tc.cores[id].MarkExited(tc.now, Incarnation{ID: "b", Boot: 1})
	}
	tc.advance(200 * time.Millisecond)
	var contested []int
	for p := range simPartitions {
		if q := &c.parts[p]; q.state == holding && b.parts[p].state == holding && q.term.era() == b.parts[p].term.era() {
			contested = append(contested, p)
		}
	}
	if len(contested) == 0 {
		t.Fatalf("b and c share no partition and era: %s", tc.holders())
	}
	setView("b", all[1:]...)

	// b and a meet again, and b rechecks with a only.
	tc.drop = func(from, to ring.Member, _ *Message) bool {
		return from == "b" && to == "c" || from == "c" && to == "b"
	}
	setView("a", all...)
	setView("d", all...)
	setView("b", all...)
	tc.advance(400 * time.Millisecond)
	for _, p := range contested {
		if b.parts[p].term != c.parts[p].term {
			t.Fatalf("partition %d has term %x at b and %x at c, want the same", p, b.parts[p].term, c.parts[p].term)
		}
		if d, err := c.Store.Take(tc.now, p, &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 10}); err != nil || !d.Allowed {
			t.Fatalf("Take at c = %+v, %v, want it allowed", d, err)
		}
	}

	tc.drop = nil
	setView("c", all...)
	tc.settle()
	for _, p := range contested {
		if tc.takeTokens(p, "k", 1) {
			t.Errorf("partition %d lacks the usage that c has admitted", p)
		}
		if c.parts[p].state != absent {
			t.Errorf("c still has buckets of partition %d", p)
		}
	}
	if got := tc.countReplicas(); got != simPartitions {
		t.Errorf("%d replicas, want %d", got, simPartitions)
	}
}
