package core

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// Requests may detect a holder's exit before views change. A draining heir must still keep the last
// copy, and a joiner must not trust a partial one.
func TestReplicasOfLostHolder(t *testing.T) {
	for _, stays := range []bool{true, false} {
		tc := newTestCluster(t, "a", "b", "c", "d")
		a := tc.cores["a"]
		p, leaver := -1, ring.Member("")
		for i := range a.parts {
			if q := &a.parts[i]; q.state != holding || q.replication.get().heir == nil {
				continue
			}
			left := slices.DeleteFunc([]ring.Member{"b", "c", "d", "e"}, func(id ring.Member) bool {
				return id == a.rings.heirOf(i).name()
			})
			if tc.tables.table(left).Target(ring.Partition(i)) == "e" {
				p, leaver = i, a.rings.heirOf(i).name()
			}
		}
		if p < 0 {
			t.Fatal("no partition goes to e")
		}
		ids := func(leaves bool) (ids []ring.Member) {
			for _, id := range sortedKeys(tc.cores) {
				if id == leaver && leaves {
					id = "-" + id
				}
				ids = append(ids, id)
			}
			return ids
		}
		tc.drop = func(_, _ ring.Member, m *Message) bool { // full replicas stay in flight
			m.Parts = slices.DeleteFunc(m.Parts, func(pl Parcel) bool { return m.Kind == Replicate && pl.Chunks > 0 && int(pl.Partition) == p })
			return false
		}
		tc.takeTokens(p, "old", 5)
		tc.advance(100 * time.Millisecond)
		tc.setMembers(ids(true)...)
		tc.advance(100 * time.Millisecond)
		tc.takeTokens(p, "new", 3) // the next heir gets only this change
		tc.advance(200 * time.Millisecond)
		next := a.rings.heirOf(p).name()
		if next == leaver || tc.cores[next].parts[p].replica.get().Term() == 0 || tc.cores[leaver].parts[p].replica.get().Term() == 0 {
			t.Fatalf("partition %d: the heirs %s and %s have replicas of terms %d and %d",
				p, leaver, next, tc.cores[leaver].parts[p].replica.get().Term(), tc.cores[next].parts[p].replica.get().Term())
		}
		delete(tc.cores, "a")
		for _, c := range tc.cores {
			c.Lost(ring.Partition(p), "a")
		}
		if !stays {
			delete(tc.cores, leaver)
		}
		tc.start("e", false)
		tc.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Fetch }
		tc.setMembers(ids(true)...)
		tc.advance(100 * time.Millisecond)
		if stays && !tc.cores[leaver].MustStay() {
			t.Errorf("partition %d: %s may go with the only full replica", p, leaver)
		}
		tc.drop = nil
		tc.settle()
		for id, c := range tc.cores {
			if c.parts[p].state != holding {
				continue
			}
			s, _ := c.Store.State(tc.now, p, "old")
			if _, cold := c.Store.Cold(p); cold == stays || stays && s.Debt == 0 {
				t.Errorf("partition %d starts at %[3]s, with a full replica: %[2]v; cold: %[4]v, usage: %[5]d", p, stays, id, cold, s.Debt)
			}
		}
	}
}

// A refund must reach the next heir even if the former one acknowledged it, or it would apply twice
// after a failover.
func TestRefundReachesNextHeir(t *testing.T) {
	t.Run("immediately", func(t *testing.T) { testRefundReachesNextHeir(t, false) })
	t.Run("busy meanwhile", func(t *testing.T) { testRefundReachesNextHeir(t, true) })
}

func testRefundReachesNextHeir(t *testing.T, busy bool) {
	t.Helper()
	attempt := store.Attempt{Coordinator: 1, Number: 1}
	tc := newTestCluster(t, "a", "b")
	tc.start("c", false)
	chunked := func(_, to ring.Member, m *Message) bool {
		return to == "c" && m.Kind == Replicate && m.Parts[0].Chunks > 0
	}
	tc.dropReply = chunked // c's full replica is unacknowledged
	tc.setMembers("a", "b", "c")
	tc.advance(500 * time.Millisecond)
	a := tc.cores["a"]
	var tried []int
	for p := range simPartitions {
		if q := &a.parts[p]; q.state != holding || a.rings.heirOf(p).name() != "c" || q.replication.get().formerHeir.name() != "b" {
			continue
		}
		tried = append(tried, p)
		tc.takeTokens(p, "k", 5)
		r := &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 1, ID: "id", Durability: bucket.Sync}
		replicate := func() {
			if o, ok := a.Copy(tc.now, ring.Partition(p), "k", "id", false); ok {
				tc.deliver("a", o)
			}
		}
		if _, err := a.Store.TakeFor(tc.now, []store.Item{{Partition: p, Request: r}}, attempt); err != nil {
			t.Fatal(err)
		}
		replicate()
		tc.advance(200 * time.Millisecond)
		if err := a.Store.Cancel(tc.now, p, r, attempt); err != nil {
			t.Fatal(err)
		}
		if busy {
			a.members["c"].bulk += maxChanging
			a.members["c"].changing += maxChanging
			tc.advance(40 * time.Millisecond)
			a.members["c"].bulk -= maxChanging
			a.members["c"].changing -= maxChanging
		} else {
			replicate()
		}
		tc.advance(40 * time.Millisecond)
	}
	if len(tried) == 0 {
		t.Fatal("c is the next heir of no partition")
	}
	tc.dropReply = nil
	tc.settle()
	delete(tc.cores, "a")
	tc.setMembers("b", "c")
	tc.settle()
	c := tc.cores["c"]
	for _, p := range tried {
		r := &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 1, ID: "id"}
		before, _ := c.Store.State(tc.now, p, "k")
		if err := c.Store.Cancel(tc.now, p, r, attempt); err != nil {
			t.Fatal(err)
		}
		if after, _ := c.Store.State(tc.now, p, "k"); before.Debt != 5 || after.Debt != before.Debt {
			t.Errorf("partition %d has consumed %d, and %d after a duplicate cancel; want 5", p, before.Debt, after.Debt)
		}
	}
}

// A full replica takes effect with its last parcel, whatever has arrived of an earlier one.
func TestFullReplicaIsAppliedAtomically(t *testing.T) {
	for _, chunks := range []int{1, 2, 3} {
		tc := newTestCluster(t, "a", "b")
		a, b, p := tc.cores["a"], tc.cores["b"], strings.Index(tc.holders(), "a")
		seq, spent := a.seq+100, []store.State{{Key: "k", Limit: bucket.Limit{Burst: 10}, Debt: 1}}
		id := []store.ChargedID{{Key: "k", ID: "id", Decision: bucket.Decision{Allowed: true}}}
		for i, pl := range []Parcel{
			{Round: seq, Chunk: 2, Chunks: 3},
			{Round: seq, Chunk: 0, Chunks: 3, States: spent},
			{Round: seq - 10, Chunks: chunks},
			{Round: seq, Chunk: 1, Chunks: 3, IDs: id},
		} {
			pl.Partition, pl.Term = ring.Partition(p), a.parts[p].term
			b.Receive(tc.now, "a", &Message{Kind: Replicate, Boot: a.Boot, Epoch: a.epoch, Round: pl.Round + uint64(pl.Chunk) + 1, Parts: []Parcel{pl}})
			state, _ := b.Replicas.State(tc.now, p, "k")
			got := [3]bool{state.Debt == 1, len(b.Replicas.ExportIDs(tc.now, p)) == 1, b.parts[p].replica.get().FullSeq() == seq}
			if isLast := i == 3; got != [3]bool{isLast, isLast, isLast} {
				t.Errorf("a delayed replica of %d parcels, message %d: the charge, its ID and the version are present: %v", chunks, i, got)
			}
		}
	}
}

func TestLeftoversEndWithFullReplica(t *testing.T) {
	var r localReplica
	for _, step := range []struct {
		term         Term
		isFull, want bool
	}{{1, false, false}, {1, true, false}, {2, false, true}, {2, true, false}} {
		v := versionAt(step.term, r.Newest().Seq+1)
		r.advance(nil, v)
		if step.isFull {
			pl := versionedParcel(0, v)
			pl.Chunks = 1
			r.recordFull(&pl)
		}
		if got := r.hasLeftovers(); got != step.want {
			t.Errorf("after %+v: hasLeftovers is %t", step, got)
		}
	}
}

// A rollout claims most partitions, and reports of all their replicas would not fit a reply.
func TestOnlyOrphanedReplicasAreReported(t *testing.T) {
	s := startFive(t, false)
	holder := s.holderOf(0)
	heir := s.cores[holder.parts[0].replication.get().heir.id]
	if heir.parts[0].report().hasCopy {
		t.Error("the heir reports the replica of a holder in its view")
	}
	s.do("kill", []string{string(holder.Self)})
	if !heir.parts[0].report().hasCopy {
		t.Error("the heir does not report the replica of a crashed holder")
	}
}

// After a restart, a journal that reaches a later sequence number is preferred to the replica.
func TestJournalHasAllOfFullReplica(t *testing.T) {
	s := startFive(t, true)
	holder := s.holderOf(0)
	s.takeAt(holder, 0, bucket.Request{Key: "unsent", Limit: bucket.Limit{Burst: 10}, Cost: 3})
	holder.queueReplica(0)
	holder.sendReplicas(s.now, holder.rings.heirOf(0))
	if !slices.ContainsFunc(s.hosts[holder.Self].journal, func(record []byte) bool { return bytes.Contains(record, []byte("unsent")) }) {
		t.Error("the full replica has a change that the journal lacks")
	}
}

func TestSavedBucketsCompleteOnlyTheirSuccessors(t *testing.T) {
	const term = 5
	saved := savedCopy{isJournaled: true, Last: versionAt(term, 9), Full: versionAt(term, 1)}
	for name, tt := range map[string]struct {
		replica description
		want    bool
	}{
		"later changes of that term":          {description{Last: versionAt(term, 12)}, true},
		"only changes of the next failover":   {description{Last: versionAt(term+failoverStride, 3)}, true},
		"a full replica of the next failover": {description{Last: versionAt(term+failoverStride, 3), Full: versionAt(term+failoverStride, 2)}, false},
		"only changes of a later failover":    {description{Last: versionAt(term+2*failoverStride, 3)}, false},
	} {
		if got := saved.mayComplete(tt.replica, copyFloor{}); got != tt.want {
			t.Errorf("%s: mayComplete is %t", name, got)
		}
	}
}

// restartUnfilledHeir restarts and returns the heir of partition 0. From then on, full replicas are lost.
func (s *scenarioCluster) restartUnfilledHeir() ring.Member {
	s.spendEverywhere(3)
	s.wait("1s")
	heir := s.holderOf(0).parts[0].replication.get().heir.id
	s.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Replicate && m.HasCopies() }
	s.do("kill", []string{string(heir)})
	s.do("start", []string{string(heir)})
	s.wait("2s")
	return heir
}

// A restarted heir's disk has the only other full copy until the holder has sent a new one.
func TestSavedCopyStaysUntilFullReplica(t *testing.T) {
	s := startFive(t, true)
	drop := s.drop
	heir := s.restartUnfilledHeir()
	if !s.cores[heir].IsUnmerged(0) {
		t.Error("the heir has dropped its saved copy before a full replica arrived")
	}
	s.drop = drop
	s.wait("5s")
	if s.cores[heir].IsUnmerged(0) {
		t.Error("the heir keeps its saved copy after a full replica has arrived")
	}
}

// The missing voters have replicas that only the leavers can declare outdated.
func TestLeaversLearnThatReplicationHasStopped(t *testing.T) {
	s := startFive(t, true)
	holder := s.holderOf(0)
	heir := holder.parts[0].replication.get().heir.id
	others := slices.DeleteFunc(sortedKeys(s.cores), func(id ring.Member) bool { return id == holder.Self || id == heir })
	drop, before := s.drop, s.cores[others[0]].parts[0].floor.get().highest()
	s.drop = func(from, to ring.Member, m *Message) bool { return drop(from, to, m) || m.HasCopies() }
	s.do("drain", []string{string(heir), string(others[0])})
	s.wait("500ms") // the next heir's full replica is still due
	s.do("isolate", []string{string(others[1]), string(others[2])})
	s.wait("5s")
	if holder.parts[0].state != holding || holder.rings.heirOf(0) != nil {
		t.Fatalf("the holders are %s, want %s without an heir", s.holders(), holder.Self)
	}
	if got := s.cores[others[0]].parts[0].floor.get().highest(); got.Compare(before) <= 0 {
		t.Errorf("the leaver still trusts the replica %v", got)
	}
}

// A leaver cannot keep its copy anyway, and would only evacuate it.
func TestLeaverDropsSavedCopyWithoutFullReplica(t *testing.T) {
	s := startFive(t, true)
	heir := s.restartUnfilledHeir()
	s.do("drain", []string{string(heir)})
	s.wait("1s")
	if s.cores[heir].IsUnmerged(0) {
		t.Error("the leaver keeps a saved copy that the holder includes")
	}
}

func TestOfferIsDeferredOnlyForMissingReplica(t *testing.T) {
	for name, tt := range map[string]struct {
		change  func(holder *Core, heir *member)
		isTaken bool
	}{
		"no member has a full replica": {func(*Core, *member) {}, false},
		"a former heir has one":        {func(n *Core, m *member) { n.parts[0].replication.edit().inherit(m) }, true},
		"no member may be the heir":    {func(n *Core, _ *member) { n.rings.heirs = nil }, true},
	} {
		s := startFive(t, true)
		heir, holder := s.restartUnfilledHeir(), s.holderOf(0)
		from := holder.members[heir]
		tt.change(holder, from)
		offer, r := newOffer(s.now, 0, s.cores[heir].parts[0].saved().edit()), new(Reply)
		holder.onMerge(s.now, from, &Message{Parts: []Parcel{offer}}, r)
		if isTaken := len(r.Taken) > 0; isTaken != tt.isTaken || len(r.wantedOffers) > 0 {
			t.Errorf("%s: the holder has taken %v, and wants %v", name, r.Taken, r.wantedOffers)
		}
	}
}

// The saved copy completes the later changes, unless a newer full replica was announced in between.
func TestRestartedHeirReportsAndSendsFullCopy(t *testing.T) {
	for _, isOutdated := range []bool{false, true} {
		s := startFive(t, true)
		heir := s.cores[s.restartUnfilledHeir()]
		holder, q := s.holderOf(0), &heir.parts[0]
		s.takeTokens(0, "later", 1)
		out, _ := holder.Copy(s.now, 0, "later", "", false)
		heir.Receive(s.now, holder.Self, out.Msg)
		q.replica.edit().onHolderLost()
		if isOutdated {
			q.floor.edit().announce(q.replica.get().Last, nil)
		}

		reported := q.report().fullSeq
		sent := heir.exportFetched(s.now, 0, 1)[0].description
		if reported != sent.FullSeq() || (reported == 0) != isOutdated || sent.Last.Seq != out.Msg.Round {
			t.Errorf("outdated %t: the heir reports the full replica %d, and sends %+v", isOutdated, reported, sent)
		}
	}
}

// A failover trusts a reported full replica, so the disk may only lend one of the same term.
func TestReportNamesNewestFullReplicaOfItsTerm(t *testing.T) {
	const term = 5
	for name, tt := range map[string]struct {
		replica description
		want    uint64
	}{
		"only later changes":                {description{Last: versionAt(term, 12)}, 1},
		"a newer full replica":              {description{Last: versionAt(term, 12), Full: versionAt(term, 11)}, 11},
		"only changes of the next failover": {description{Last: versionAt(term+failoverStride, 3)}, 0},
	} {
		var q partition
		*q.saved().edit() = savedCopy{isJournaled: true, Last: versionAt(term, 9), Full: versionAt(term, 1)}
		q.replica.edit().description = tt.replica
		q.replica.edit().onHolderLost()
		if got := q.report(); !got.hasCopy || got.fullSeq != tt.want {
			t.Errorf("%s: the report is %+v, want the full replica %d", name, got, tt.want)
		}
	}
}

// The heir has a charge that its holder refunds. Only a new full replica, as after a handoff,
// arrives before the holder crashes. Its debt lacks the charge, so the request ID must be gone too.
func TestFullReplicaEndsRefundedCharge(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	p, attempt := strings.Index(tc.holders(), "b"), store.Attempt{Coordinator: 1, Number: 1}
	r := &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 1, ID: "id", Durability: bucket.Sync}
	b := tc.cores["b"]
	if _, err := b.Store.TakeFor(tc.now, []store.Item{{Partition: p, Request: r}}, attempt); err != nil {
		t.Fatal(err)
	}
	tc.settle()
	if err := b.Store.Cancel(tc.now, p, r, attempt); err != nil {
		t.Fatal(err)
	}
	tc.takeTokens(p, "k", 1)
	tc.drop = func(_, _ ring.Member, m *Message) bool { return m.hasChanges() }
	b.queueReplica(p)
	tc.advance(100 * time.Millisecond)
	tc.kill("b")
	tc.settle()
	if d := tc.takeAt(tc.cores["a"], p, *r); d.Remaining != 8 {
		t.Errorf("%d tokens remain after the retry, want 8", d.Remaining)
	}
}

// A member that joins with another cluster's files reports their watermark. A serving holder knows better,
// but a suspended one may have been replaced.
func TestServingHolderIgnoresForeignWatermark(t *testing.T) {
	for _, isSuspended := range []bool{false, true} {
		tc := newTestCluster(t, "a", "b", "c")
		a, held, other := tc.cores["a"], strings.Index(tc.holders(), "a"), strings.Index(tc.holders(), "b")
		a.suspension.isActive = isSuspended
		foreign := versionAt(a.newEra(tc.now, a.parts[held].term), 1)
		a.learnReports([]replicaReport{
			{partition: ring.Partition(held), watermark: foreign}, {partition: ring.Partition(other), watermark: foreign},
		})
		if got := a.parts[held].floor.get().watermark.get(); (got == foreign) != isSuspended || a.parts[other].floor.get().watermark.get() != foreign {
			t.Errorf("suspended %t: the watermarks are %v here, and %v for b's partition", isSuspended, got, a.parts[other].floor.get().watermark.get())
		}
		a.suspension.isActive = false
		tc.takeTokens(other, "k", 1)
		tc.cores["b"].queueReplica(other)
		if tc.settle(); a.parts[other].floor.get().watermark.get() == foreign {
			t.Error("the watermark outlasts a message from the partition's holder")
		}
	}
}

// A watermark from the other side of a split brain does not outdate the copies that descend from a later handoff.
func TestNewHolderIgnoresEarlierWatermark(t *testing.T) {
	tc := newSpentCluster(t, "", "a", "b", "c")
	p := strings.Index(tc.holders(), "c")
	q := &tc.cores["c"].parts[p]
	heir := tc.cores[q.replication.get().heir.id]
	heir.learnReports([]replicaReport{{partition: ring.Partition(p), watermark: versionAt(q.term+5, 1)}})
	tc.setMembers("a", "b", "-c")
	if tc.settle(); tc.holderOf(p) != heir {
		t.Fatal("c has not handed the partition to its heir")
	}
	tc.setMembers("a", "b", "c")
	tc.settle()
	tc.kill("c")
	tc.settle()
	if _, isCold := tc.holderOf(p).Store.Cold(p); isCold {
		t.Error("the partition is marked as lost, although its replica is current")
	}
}

// The heir learns from a third node that a later era has had a full replica, and all copies of that era
// are lost. That era may have started cold, so the heir's older replica still counts.
func TestFailoverKeepsReplicaOfEarlierEra(t *testing.T) {
	tc := newSpentCluster(t, "", "a", "b", "c")
	a, p := tc.cores["a"], strings.Index(tc.holders(), "a")
	later := versionAt(a.newEra(tc.now, a.parts[p].term), 1)
	tc.cores[a.parts[p].replication.get().heir.id].learnReports([]replicaReport{{partition: ring.Partition(p), announced: later}})
	tc.kill("a")
	tc.settle()
	if _, isCold := tc.holderOf(p).Store.Cold(p); !isCold {
		t.Error("the partition is not marked as lost")
	}
	if tc.takeTokens(p, "k", 1) {
		t.Error("the exhausted quota has regained a token")
	}
}
