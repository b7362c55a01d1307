package core

import (
	"slices"
	"testing"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/ring"
)

// crashOneOfSeven returns a lab of seven holders, of which g has just crashed. The heir of all its partitions is f. The others
// still see g.
func crashOneOfSeven(t *testing.T) *crowdedLab {
	t.Helper()
	l := newCrowdedLab(t, 6, "a", "b", "c", "d", "e", "f", "g")
	g := l.cores["g"]
	g.View(l.now, View{Members: l.sees["g"], Table: g.rings.table, Heirs: l.tables.table([]ring.Member{"f"})})
	l.settle()
	delete(l.cores, "g")
	return l
}

// loseSeventh makes the given nodes learn that the process of g has ended.
func (l *crowdedLab) loseSeventh(ids ...ring.Member) {
	l.t.Helper()
	for _, id := range ids {
		l.sees[id] = slices.DeleteFunc(slices.Clone(l.sees[id]), func(m Member) bool { return m.ID == "g" })
		l.updateView(id)
		l.cores[id].Gone(l.now, Run{ID: "g", Boot: 1})
	}
}

// roundTrip delivers the messages that the cores have at this moment, but not those that follow from them. No time passes, and
// no core ticks.
func (l *crowdedLab) roundTrip() {
	l.t.Helper()
	out := map[ring.Member][]Out{}
	for id, c := range l.cores {
		out[id] = c.Outbox()
	}
	for _, id := range keysOf(out) {
		for _, o := range out[id] {
			l.step(func() { l.deliver(id, o) })
		}
	}
}

// lastWanted returns the last partition that c lacks.
func lastWanted(c *Core) ring.Partition {
	p := len(c.parts) - 1
	for !c.wantsPartition(p) {
		p--
	}
	return ring.Partition(p)
}

// After a crash, a partition for which a request waits has a holder after a claim, a fetch, its answer and another claim. It needs
// no Tick, even if the members learn of the crash one after the other.
func TestAwaitedOrphanNeedsNoTick(t *testing.T) {
	testtier.Slow(t)
	l := crashOneOfSeven(t)
	for _, id := range []ring.Member{"a", "b", "c", "d", "e"} {
		l.loseSeventh(id)
		l.roundTrip()
	}
	a := l.cores["a"]
	p := lastWanted(a)
	a.Await(p)
	l.loseSeventh("f")
	for range 5 { // the first brings the claim of f, from which a learns that all agree
		l.roundTrip()
	}
	if !a.Holds(p) {
		t.Errorf("a lacks the awaited partition %d after five round trips", p)
	}
	l.run()
	l.checkWhole()
}

// If a request begins to wait while the heir sends replicas, its partition is sent next.
func TestAwaitedIsFetchedNext(t *testing.T) {
	testtier.Slow(t)
	l := crashOneOfSeven(t)
	l.loseSeventh("a", "b", "c", "d", "e", "f")
	a, toA := l.cores["a"], l.cores["f"].members["a"]
	toA.bulk += maxBulk - 1 // one message at a time, so that the queue lasts
	l.roundTrip()
	l.roundTrip()
	queued := slices.Clone(toA.fetches.order)
	if len(queued) < 3 {
		t.Fatalf("the partitions %v wait at the heir, want at least 3", queued)
	}
	last := ring.Partition(queued[len(queued)-1])
	a.Await(last)
	l.roundTrip()
	if left := toA.fetches.order; len(left) == 0 || slices.Contains(left, int(last)) {
		t.Errorf("the partitions %v still wait at the heir, want some, and not %d", left, last)
	}
	toA.bulk -= maxBulk - 1
	l.run()
	l.checkWhole()
}

// If the heir is so slow that the target asks again and again, the heir sends each replica once, in answer to the last request.
func TestRepeatedFetchIsAnsweredOnce(t *testing.T) {
	testtier.Slow(t)
	l := crashOneOfSeven(t)
	l.loseSeventh("a", "b", "c", "d", "e", "f")
	toA, wants := l.cores["f"].members["a"], l.cores["a"].Wants()
	toA.bulk += maxBulk
	l.run()
	toA.bulk -= maxBulk
	sent := 0
	l.drop = func(from, to ring.Member, m *Message) bool {
		for i := range m.Parts {
			if from == "f" && to == "a" && m.Kind == Handoff && m.Parts[i].Chunk == 0 {
				sent++
			}
		}
		return false
	}
	l.run()
	if sent != wants {
		t.Errorf("the heir sent %d replicas for %d partitions", sent, wants)
	}
	l.checkWhole()
}
