package core

import (
	"slices"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// crashOneOfSeven crashes g, whose only heir is f, without updating views.
func crashOneOfSeven(t *testing.T) *loadedCluster {
	t.Helper()
	tc := newLoadedCluster(t, 6, "a", "b", "c", "d", "e", "f", "g")
	g := tc.cores["g"]
	g.View(tc.now, View{Members: tc.views["g"], Table: g.rings.table, Heirs: tc.tables.table([]ring.Member{"f"})})
	tc.settle()
	delete(tc.cores, "g")
	return tc
}

func (tc *loadedCluster) reportCrashTo(ids ...ring.Member) {
	tc.t.Helper()
	for _, id := range ids {
		tc.views[id] = slices.DeleteFunc(slices.Clone(tc.views[id]), func(m Member) bool { return m.ID == "g" })
		tc.updateView(id)
		tc.cores[id].MarkExited(tc.now, Incarnation{ID: "g", Boot: 1})
	}
}

// roundTrip delivers only the messages already queued, without advancing time.
func (tc *loadedCluster) roundTrip() {
	tc.t.Helper()
	out := map[ring.Member][]Envelope{}
	for id, c := range tc.cores {
		out[id] = c.Outbox()
	}
	for _, id := range sortedKeys(out) {
		for _, o := range out[id] {
			tc.step(func() { tc.deliver(id, o) })
		}
	}
}

func lastWanted(c *Core) ring.Partition {
	p := len(c.parts) - 1
	for !c.wantsPartition(p) {
		p--
	}
	return ring.Partition(p)
}

// Failover takes a claim, a fetch, its response and another claim, even with staggered detection.
func TestAwaitedFailoverNeedsNoTick(t *testing.T) {
	testtier.Slow(t)
	tc := crashOneOfSeven(t)
	for _, id := range []ring.Member{"a", "b", "c", "d", "e"} {
		tc.reportCrashTo(id)
		tc.roundTrip()
	}
	a := tc.cores["a"]
	p := lastWanted(a)
	a.Await(p)
	tc.reportCrashTo("f")
	for range 5 { // the first carries f's claim, which shows that views agree
		tc.roundTrip()
	}
	if !a.Holds(p) {
		t.Errorf("a lacks the awaited partition %d after five round trips", p)
	}
	tc.run()
	tc.checkReplicated()
}

func TestAwaitedPartitionIsFetchedNext(t *testing.T) {
	testtier.Slow(t)
	tc := crashOneOfSeven(t)
	tc.reportCrashTo("a", "b", "c", "d", "e", "f")
	a, toA := tc.cores["a"], tc.cores["f"].members["a"]
	toA.bulk += maxBulk - 1 // one message at a time, so that the queue lasts
	tc.roundTrip()
	tc.roundTrip()
	queued := slices.Clone(toA.fetches.order)
	if len(queued) < 3 {
		t.Fatalf("the partitions %v wait at the heir, want at least 3", queued)
	}
	last := ring.Partition(queued[len(queued)-1])
	a.Await(last)
	tc.roundTrip()
	if left := toA.fetches.order; len(left) == 0 || slices.Contains(left, int(last)) {
		t.Errorf("the partitions %v still wait at the heir, want some, and not %d", left, last)
	}
	toA.bulk -= maxBulk - 1
	tc.run()
	tc.checkReplicated()
}

func TestRetriedFetchIsSentOnce(t *testing.T) {
	testtier.Slow(t)
	tc := crashOneOfSeven(t)
	tc.reportCrashTo("a", "b", "c", "d", "e", "f")
	toA, wants := tc.cores["f"].members["a"], tc.cores["a"].Wants()
	toA.bulk += maxBulk
	tc.run()
	toA.bulk -= maxBulk
	sent := 0
	tc.drop = func(from, to ring.Member, m *Message) bool {
		for i := range m.Parts {
			if from == "f" && to == "a" && m.Kind == Handoff && m.Parts[i].Chunk == 0 {
				sent++
			}
		}
		return false
	}
	tc.run()
	if sent != wants {
		t.Errorf("the heir sent %d replicas for %d partitions", sent, wants)
	}
	tc.checkReplicated()
}
