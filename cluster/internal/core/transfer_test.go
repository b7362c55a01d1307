package core

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
	"github.com/noriahq/noria/ring"
)

// The first transfer loses a parcel, and its others arrive late.
func TestRetriedTransferReplacesAbandonedOne(t *testing.T) {
	r := assemblies{}
	add := func(round uint64, chunk int) *assembly {
		return r.add(0, Incarnation{}, &Parcel{Term: 1, Round: round, Chunk: chunk, Chunks: 3, States: []store.State{{Key: fmt.Sprint(round)}}})
	}
	for _, parcel := range [][2]int{{1, 0}, {2, 1}, {1, 2}, {2, 0}, {2, 0}} {
		if add(uint64(parcel[0]), parcel[1]) != nil {
			t.Fatalf("parcel %v completes a copy", parcel)
		}
	}
	c := add(2, 2)
	if c == nil || !slices.Equal(c.parcel().States, slices.Repeat([]store.State{{Key: "2"}}, 3)) || len(r) > 0 {
		t.Errorf("got %+v, and %d transfers remain", c, len(r))
	}
}

// The parcels of a sender that has crashed are kept only for a while.
func TestUnfinishedTransferExpires(t *testing.T) {
	tc := newTestCluster(t, "a")
	a := tc.cores["a"]
	a.assemblies.add(tc.now, Incarnation{}, &Parcel{Term: 1, Round: 1, Chunks: 2})
	if tc.advance(reassemblyTimeout); len(a.assemblies) != 1 {
		t.Error("the transfer has expired early")
	}
	if tc.settle(); len(a.assemblies) != 0 {
		t.Error("the transfer has not expired")
	}
}

// A receiver fills in a description only from its own handoff of that term.
func TestRecognizeNeedsSameCopy(t *testing.T) {
	sender, other := &member{route: 1}, &member{route: 2}
	unknown := func(term Term) description { return description{Last: versionAt(term, 0), IsMixed: true} }
	q := partition{accepted: sparse[handoffID]{&handoffID{round: 1, sender: sender.route, term: 5}}}
	for _, c := range []struct {
		from       *member
		sent, want description
	}{
		{other, unknown(9), unknown(9)},
		{sender, unknown(8), unknown(8)},
		{sender, description{Last: versionAt(9, 70)}, description{Last: versionAt(9, 70)}},
		{sender, unknown(5), description{Last: versionAt(5, copies.First)}},
		{other, unknown(5), unknown(5)},
		{sender, unknown(4), unknown(4)},
		{sender, description{Last: versionAt(5, copies.Final)}, description{Last: versionAt(5, copies.Final)}},
	} {
		got := wholeCopy{Description: c.sent}
		if q.recognize(c.from, &got); got.Description != c.want {
			t.Errorf("%+v from member %d: got %+v, want %+v", c.sent, c.from.route, got.Description, c.want)
		}
	}
}

// Changes for a partial replica carry one record of lineage, in any version and view.
func TestChangesKeepTheirLineage(t *testing.T) {
	n, buckets := newTestCluster(t, "a").cores["a"], simStore()
	_ = buckets.Branch(0, 0, 77)
	n.parts[0].state = absent
	pl := Parcel{Term: n.parts[0].term, States: buckets.Lineage(0).Branches()}
	msg, err := readMessage((&Message{Kind: Replicate, Parts: []Parcel{pl}}).Append(nil))
	if err != nil || !slices.Equal(msg.Parts[0].States, pl.States) || n.replicas.lacksLineage(msg) {
		t.Errorf("got %+v, %v", msg, err)
	}
}

// Both sides of a split brain have used a term. Afterward, the other side's copies must look older.
func TestHolderLeavesSharedTerm(t *testing.T) {
	for _, seq := range []uint64{copies.Final, 5} {
		n := newMergeNode(t, newTables(), noBug)
		n.becomeHolder(historyNow, 0, 3)
		sent := description{Last: versionAt(3, seq), Full: versionAt(3, seq)}
		n.receive(keeperOf(t, &knownCopy{store: simStore(), description: sent}, 1), byHandoff)
		if got := n.parts[0].term; (got == 4) != sent.IsFinal() {
			t.Errorf("after %+v, the term is %d", sent, got)
		}
	}
}

// After a split brain, two holders may share a term. Only the target's release drops the other's replica.
func TestReleaseOfRivalKeepsReplica(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	holder := tc.holderOf(0)
	heir := tc.cores[holder.parts[0].replication.get().heir.id]
	rival := heir.order[slices.IndexFunc(heir.order, func(m *member) bool { return m.id != holder.Self })]
	release := &Message{Kind: Release, Round: 1, Parts: []Parcel{{Term: holder.parts[0].term, Round: 1}}}
	if heir.onRelease(tc.now, rival, release); heir.LastCopy(0) != heir.Replicas {
		t.Fatal("the target's replica is dropped")
	}
	if heir.recordTerm(0, holder.parts[0].term.next()); heir.LastCopy(0) != nil {
		t.Error("the replica of an earlier term counts as the last copy")
	}
}

// A failover has only some changes of the lost holder, and a full copy from before its era.
func TestPartialReplicaStartsColdWithItsRates(t *testing.T) {
	const earlier, later = Term(1 << copies.EraBits), Term(2 << copies.EraBits)
	for _, announced := range []version{{}, versionAt(later, 5)} {
		n := newMergeNode(t, newTables(), noBug)
		partial := &knownCopy{store: simStore(), description: description{Last: versionAt(later, 9)}}
		_, _ = partial.store.Take(historyNow, 0, historyRequest(ofRate, 4))
		full := &knownCopy{store: simStore(), description: description{Last: versionAt(earlier, 9), Full: versionAt(earlier, 5)}}
		n.receive(keeperOf(t, full, 1), fromDisk)
		n.receive(keeperOf(t, partial, 1), asReplica)
		n.parts[0].floor.edit().announce(announced, nil)
		if got := n.hold(); got.lost != later || got.spend[ofRate] != 4 {
			t.Errorf("announced %v: got %+v", announced, got)
		}
	}
}

// A leaver first sends the partitions of which no staying member has a copy.
func TestEvacuationBeginsWithUnreplicated(t *testing.T) {
	s := startFive(t, false)
	a, p := s.cores["a"], strings.Index(s.holders(), "a")
	if all, unreplicated := EvacuationOf(a).Remaining(); unreplicated > 0 || !slices.Contains(all, ring.Partition(p)) {
		t.Errorf("%d of %v are unreplicated, want none", unreplicated, all)
	}
	a.parts[p].replication.get().heir.draining = true
	if all, unreplicated := EvacuationOf(a).Remaining(); !slices.Contains(all[:unreplicated], ring.Partition(p)) {
		t.Errorf("%d of %v are unreplicated, want partition %d among them", unreplicated, all, p)
	}
}

// A minority with many keys branches them in several short steps.
func TestMinorityBranchesInSteps(t *testing.T) {
	s := startFive(t, false)
	a := s.cores["a"]
	for p := range simPartitions {
		for i := 0; a.Holds(ring.Partition(p)) && i < maxStepCopies; i++ {
			s.takeAt(a, p, bucket.Request{Key: fmt.Sprint(i), Limit: bucket.Limit{Burst: 10}, Cost: 1})
		}
	}
	for _, id := range []string{"b", "c", "d"} {
		s.advance(simTick)
		s.do("kill", []string{id})
	}
	a.updateFence(s.now)
	if left, rest := countUnbranched(a), a.NextTick(s.now); left == 0 || rest > simTick/2 {
		t.Errorf("%d partitions wait, and the next step is in %v", left, rest)
	}
	if s.advance(time.Second); countUnbranched(a) > 0 {
		t.Errorf("%d partitions are still on their old branch", countUnbranched(a))
	}
}

// The survivor of two nodes serves every partition before it branches any. Its later spend is summed.
func TestTwoNodeFailoverBranchesLast(t *testing.T) {
	s := &scenarioCluster{testCluster: newTestCluster(t), hosts: map[ring.Member]*scenarioHost{}}
	s.do("start", []string{"a", "b"})
	s.wait("6s")
	for p := range simPartitions {
		for i := range maxStepCopies / 2 {
			s.takeAt(s.holderOf(p), p, bucket.Request{Key: fmt.Sprint(i), Limit: bucket.Limit{Burst: 10}, Cost: 1})
		}
	}
	s.wait("1s")
	a, p := s.cores["a"], strings.Index(s.holders(), "b")
	branch := a.Replicas.BranchOf(p)
	s.do("kill", []string{"b"})
	for range 200 {
		if s.advance(simTick); a.Held() < simPartitions && a.Holds(ring.Partition(p)) && a.Store.BranchOf(p) != branch {
			t.Fatal("a partition branches while others are not served")
		}
	}
	if a.Held() < simPartitions || a.Store.BranchOf(p) == branch || a.backlog.hasBranches {
		t.Errorf("a holds %d partitions, and has not finished branching", a.Held())
	}
}
