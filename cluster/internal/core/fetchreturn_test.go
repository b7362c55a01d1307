package core

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// abandonFailover has b and c take a for dead. c fetches b's replica of a's partition p, in which "k"
// has spent all 10 tokens, but gets no further. a keeps serving, and refunds 4 of them.
func abandonFailover(t *testing.T) (tc *testCluster, p int) {
	t.Helper()
	tc = newTestCluster(t, "a", "b", "c")
	a, c := tc.cores["a"], tc.cores["c"]
	a.View(tc.now, View{Members: tc.views["a"], Table: a.rings.table, Heirs: tc.tables.table([]ring.Member{"b"})})
	for without := tc.tables.table([]ring.Member{"b", "c"}); !a.Holds(ring.Partition(p)) || without.Target(ring.Partition(p)) != "c"; {
		p++
	}
	tc.takeTokens(p, "k", 10)
	tc.settle()

	tc.drop = func(from, to ring.Member, m *Message) bool {
		return from == "a" || to == "a" || m.Kind == Claim && c.parts[p].state == stale
	}
	tc.setMembers("b", "c")
	for _, id := range []ring.Member{"b", "c"} {
		tc.cores[id].MarkExited(tc.now, Incarnation{ID: "a", Boot: 1})
	}
	tc.advance(200 * time.Millisecond)
	if c.parts[p].state != stale {
		t.Fatalf("partition %d has the state %d at c, want a fetched replica", p, c.parts[p].state)
	}
	if _, _, err := a.Store.Credit(tc.now, p, &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 4}); err != nil {
		t.Fatal(err)
	}
	return tc, p
}

// The replica that an abandoned failover has fetched does not undo its holder's later refund.
func TestAbandonedFailoverKeepsRefund(t *testing.T) {
	tc, p := abandonFailover(t)
	tc.drop = nil
	tc.setMembers("a", "b")
	tc.setMembers("a", "b", "c")
	tc.settle()
	if !tc.takeTokens(p, "k", 4) || tc.takeTokens(p, "k", 1) {
		t.Error("the key does not have exactly the 4 refunded tokens")
	}
}

// If that replica is the last copy, the next target starts from it.
func TestAbandonedFailoverKeepsLastCopy(t *testing.T) {
	tc, p := abandonFailover(t)
	delete(tc.cores, "a")
	tc.cores["b"].replicas.drop(p)
	tc.drop = nil
	tc.setMembers("b", "-c")
	tc.settle()
	if !tc.cores["b"].Holds(ring.Partition(p)) || tc.takeTokens(p, "k", 1) {
		t.Error("b does not hold the key with its spend")
	}
}
