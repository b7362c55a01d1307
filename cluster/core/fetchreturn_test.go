package core

import (
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core/internal/copies"
	"github.com/noriahq/noria/ring"
)

// abandonFailover has b and c take a for dead. c fetches b's replica of a's partition p, in which "k"
// has spent all 10 tokens, but gets no further. a keeps serving, and refunds 4 of them.
func abandonFailover(t *testing.T, protocol uint32) (tc *testCluster, p int) {
	t.Helper()
	tc = newTestClusterOf(t, protocol, "a", "b", "c")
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
		tc.cores[id].Gone(tc.now, Run{ID: "a", Boot: 1})
	}
	tc.advance(200 * time.Millisecond)
	if c.parts[p].state != stale {
		t.Fatalf("partition %d has the state %d at c, want a fetched replica", p, c.parts[p].state)
	}
	if _, _, err := a.Store.Give(tc.now, p, &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 4}); err != nil {
		t.Fatal(err)
	}
	return tc, p
}

// The replica that an abandoned failover has fetched does not undo its holder's later refund.
func TestAbandonedFailoverKeepsRefund(t *testing.T) {
	for _, protocol := range []uint32{8, taggedProtocol} {
		tc, p := abandonFailover(t, protocol)
		tc.drop = nil
		tc.setMembers("a", "b")
		tc.setMembers("a", "b", "c")
		tc.settle()
		if !tc.takeTokens(p, "k", 4) || tc.takeTokens(p, "k", 1) {
			t.Errorf("protocol %d: the key does not have exactly the 4 refunded tokens", protocol)
		}
	}
}

// If that replica is the last copy, the next target starts from it.
func TestAbandonedFailoverKeepsLastCopy(t *testing.T) {
	for _, protocol := range []uint32{8, taggedProtocol} {
		tc, p := abandonFailover(t, protocol)
		delete(tc.cores, "a")
		tc.cores["b"].replicas.drop(p)
		tc.drop = nil
		tc.setMembers("b", "-c")
		tc.settle()
		if !tc.cores["b"].Holds(ring.Partition(p)) || tc.takeTokens(p, "k", 1) {
			t.Errorf("protocol %d: b does not hold the key with its spend", protocol)
		}
	}
}

// A holder releases a replica without reading it. So only a copy that can have nothing of its own becomes
// one again, and only for its target. Until it is released or fetched, it may be the last copy.
func TestOnlyFetchedReplicaIsKeptAsReplica(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(*frozenCopy)
		claimer ring.Member
		want    state
	}{
		"a fetched replica":        {func(*frozenCopy) {}, "b", absent},
		"claimed by a non-target":  {func(*frozenCopy) {}, "a", stale},
		"a copy that was served":   {func(f *frozenCopy) { f.ServedUntil = 1 }, "b", stale},
		"a holder's final buckets": {func(f *frozenCopy) { f.Full.Seq = copies.Final }, "b", stale},
		"a mixed copy":             {func(f *frozenCopy) { f.IsMixed = true }, "b", stale},
		"a copy from disk":         {func(f *frozenCopy) { f.IsFromDisk = true }, "b", stale},
	} {
		tc, p := abandonFailover(t, 8)
		keeper := tc.cores["c"]
		keeper.View(tc.now, View{Members: []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}, {ID: "c", Boot: 1}}, Table: tc.tables.table([]ring.Member{"b"})})
		q := &keeper.parts[p]
		c.change(q.frozen().edit())
		isJournaled := false
		keeper.Journal = func(m *Message) {
			isJournaled = isJournaled || slices.ContainsFunc(m.Parts, func(pl Parcel) bool { return int(pl.Partition) == p && len(pl.States) > 0 })
		}
		keeper.keepFetchedAsReplicas(tc.now, keeper.members[c.claimer], []ring.Partition{ring.Partition(p)})
		if isKept := q.replica.get().maybeLastCopy; q.state != c.want || isKept != (c.want == absent) || isJournaled != isKept {
			t.Errorf("%s: the state is %d, want %d; kept as a possibly last replica: %t; journaled: %t", name, q.state, c.want, isKept, isJournaled)
		}
	}
}
