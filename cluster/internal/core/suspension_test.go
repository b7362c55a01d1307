package core

import (
	"strconv"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// isolateUntilFenced suspends node a: it stops serving but keeps its partitions.
func (tc *testCluster) isolateUntilFenced() {
	tc.drop = func(from, to ring.Member, _ *Message) bool { return from == "a" || to == "a" }
	tc.advance(2 * time.Second)
	if a := tc.cores["a"]; a.Decides(tc.now) || a.stats.counts.Fenced != 1 {
		tc.t.Fatalf("a decides: %v, and has stopped %d times; want it to have stopped once", a.Decides(tc.now), a.stats.counts.Fenced)
	}
}

func TestSuspensionMovesNothing(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	before, moved := tc.holders(), tc.cores["a"].stats.counts.Moved
	tc.isolateUntilFenced()
	tc.drop = nil
	tc.advance(300 * time.Millisecond)
	if got := tc.holders(); got != before || tc.cores["a"].stats.counts.Moved != moved {
		t.Errorf("the holders are %s after the moves %v, want %s after %v", got, tc.cores["a"].stats.counts.Moved, before, moved)
	}
}

// The others replace a, and see it again before it hears from them.
func TestSuspendedNodeDoesNotResumeAfterFailover(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	p := 0
	for !tc.cores["a"].Holds(ring.Partition(p)) {
		p++
	}
	tc.isolateUntilFenced()
	tc.setMembers("b", "c")
	tc.advance(500 * time.Millisecond)
	if !tc.takeTokens(p, "k", 10) {
		t.Fatal("the successor of a denies a full bucket")
	}
	for _, id := range []ring.Member{"b", "c"} {
		tc.views[id] = tc.views["a"]
		tc.updateView(id)
	}
	if !tc.cores["a"].suspension.isActive {
		t.Fatal("the suspension ended too early")
	}
	tc.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind != Heartbeat } // claims would reveal the later term
	tc.advance(500 * time.Millisecond)
	if held := tc.cores["a"].Held(); held != 0 {
		t.Errorf("a resumes with %d partitions, want none", held)
	}
	tc.drop = nil
	tc.settle()
	if tc.takeTokens(p, "k", 1) {
		t.Error("a spent token is given out again")
	}
}

// The fence of a stalled holder has expired before the departures that its next view shows. It may not
// resume with the smaller quorum, which need not overlap one that has replaced it.
func TestDepartureAfterStallEndsSuspension(t *testing.T) {
	s := startFive(t, false)
	s.drop = onlyHeartbeats
	leavers := []string{"a", "b", "c"}
	s.do("drain", leavers)
	s.wait("1s")
	for _, id := range leavers {
		s.evacuate(ring.Member(id), "d")
	}
	d := s.cores["d"]
	departures, held := d.roster.Departures(), d.Held()
	s.now += bucket.Instant(2 * time.Second)
	s.do("lose-host", leavers)
	if d.roster.Departures() == departures || held == 0 || d.Held() > 0 {
		t.Errorf("after %d departures, d holds %d of %d partitions; want none", d.roster.Departures()-departures, d.Held(), held)
	}
}

// A reply to a recheck may be the first news of a successor, which has begun an era.
func TestSuspendedNodeYieldsToLaterEra(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	a, p := tc.cores["a"], 0
	for !a.Holds(ring.Partition(p)) {
		p++
	}
	tc.isolateUntilFenced()
	successor := a.newEra(tc.now, a.parts[p].term)
	a.claim.wanted, a.claim.elsewhere = []int{p}, []bool{false}
	a.recordPlace(tc.now, a.members["b"], 0, &PartitionInfo{Partition: ring.Partition(p), Term: successor, Status: WillKeep}, nil)
	if q := &a.parts[p]; q.state != stale || q.ownTerm >= successor {
		t.Errorf("a's copy has the state %v and the term %d; want it stale and below %d", q.state, q.ownTerm, successor)
	}
}

// A crash may follow at any time, so no admission may wait for the heirs or for the quorum's return.
func TestJournalHasChangesDespiteLostPeers(t *testing.T) {
	for name, afterTakes := range map[string]func(a *Core, now bucket.Instant){
		"all heirs are failing": (*Core).Tick,
		"the node is suspended": (*Core).onFenceExpired,
		"the node is fenced":    (*Core).stopDeciding,
	} {
		tc := newTestCluster(t, "a", "b", "c")
		a, p, journaled := tc.cores["a"], 0, 0
		for !a.Holds(ring.Partition(p)) {
			p++
		}
		a.Journal = func(msg *Message) {
			for _, pl := range msg.Parts {
				journaled += len(pl.Changes)
			}
		}
		for _, m := range a.order {
			m.backoff.failures = 2
		}
		for i := range 2 * probeChanges {
			tc.takeTokens(p, strconv.Itoa(i), 1)
		}
		if afterTakes(a, tc.now); journaled != 2*probeChanges {
			t.Errorf("%s: %d of %d changes are journaled", name, journaled, 2*probeChanges)
		}
		if pending := a.Store.Changes(tc.now, maxChanges, nil); a.suspension.isActive && len(pending) != journaled {
			t.Errorf("%s: %d of %d changes remain for the heirs", name, len(pending), journaled)
		}
	}
}
