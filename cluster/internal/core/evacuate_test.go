package core

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// evacuate sends from's copies and resignation to another node, whatever the network drops. It
// reports whether all arrived.
func (s *scenarioCluster) evacuate(from, to ring.Member) bool {
	s.t.Helper()
	e, taken := EvacuationOf(s.cores[from]), 0
	send := func(msg *Message) {
		decoded, err := readMessage(msg.Append(nil))
		if err != nil {
			s.t.Fatal(err)
		}
		taken += len(s.cores[to].Receive(s.now, from, decoded).Taken)
	}
	queue, _ := e.Remaining()
	messages, copies, rest := e.Pack(s.now, queue)
	for _, msg := range messages {
		send(msg)
	}
	for range 10 {
		if msg, _ := e.Resignation(s.now); msg != nil {
			for _, msg := range e.LastMessages(msg) {
				send(msg)
			}
			break
		}
		s.wait("20ms")
	}
	return taken == copies && copies > 0 && len(rest) == 0
}

func (s *scenarioCluster) spendEverywhere(cost int64) {
	s.t.Helper()
	for p := range simPartitions {
		if !s.takeTokens(p, "k", cost) {
			s.t.Fatalf("partition %d lacks %d tokens", p, cost)
		}
	}
}

// expectLeft checks each partition's key with a request that waits for missing copies.
func (s *scenarioCluster) expectLeft(want int64) {
	s.t.Helper()
	for p := range simPartitions {
		r := bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Durability: bucket.Sync}
		if d, err := s.holderOf(p).Store.Take(s.now, p, &r); err != nil || d.Remaining != want {
			s.t.Errorf("partition %d has %d tokens left, error %v; want %d", p, d.Remaining, err, want)
		}
	}
}

// onlyHeartbeats makes every handoff and replication fail.
func onlyHeartbeats(_, _ ring.Member, m *Message) bool { return m.Kind != Heartbeat }

func TestSurvivorsGetBucketsAndVotesWithoutHandoff(t *testing.T) {
	for _, hasDisks := range []bool{false, true} {
		s := startFive(t, hasDisks)
		s.spendEverywhere(3)
		s.wait("1s")
		s.drop = onlyHeartbeats
		s.spendEverywhere(4) // no replica has this
		leavers := []string{"a", "b", "c"}
		s.do("drain", leavers)
		s.wait("1s")
		for _, id := range leavers {
			if !s.evacuate(ring.Member(id), "d") {
				t.Fatalf("d did not take the copies of %s", id)
			}
		}
		s.do("isolate", leavers) // their addresses go silent, so nothing proves their exit
		s.do("kill", leavers)
		s.drop = nil
		s.wait("8s")
		if got := s.cores["e"].Size(); got != 2 {
			t.Fatalf("with disks %t: e counts %d voters, want 2", hasDisks, got)
		}
		s.expectLeft(3)
	}
}

// A change that reaches an heir after its evacuation exits with it, so the holder must not rely on it.
func TestEvacuatedHeirConfirmsNoChange(t *testing.T) {
	s := startFive(t, false)
	s.wait("1s")
	a, p := s.cores["a"], ring.Partition(strings.Index(s.holders(), "a"))
	heir := a.parts[p].replication.get().heir.id
	isConfirmed := func() bool {
		s.takeTokens(int(p), "k", 1)
		o, _ := a.Copy(s.now, p, "k", "", false)
		if o.To != heir {
			t.Fatalf("the change goes to %q, want the heir %s", o.To, heir)
		}
		return s.cores[heir].Receive(s.now, "a", o.Msg).Confirms(p)
	}
	if !isConfirmed() {
		t.Fatal("a running heir did not confirm a change")
	}
	EvacuationOf(s.cores[heir]).Pack(s.now, []ring.Partition{p})
	if isConfirmed() {
		t.Error("the heir confirmed a change that its evacuated copy lacks")
	}
}

// The mark tells the next holder that keys without a bucket may have had spend.
func TestEvacuatedCopyStaysCold(t *testing.T) {
	s := startFive(t, false)
	s.wait("1s")
	s.drop = onlyHeartbeats
	a, p := s.cores["a"], strings.Index(s.holders(), "a")
	lostAt := s.now - bucket.Instant(time.Second)
	a.Store.SetCold(p, lostAt, true) // no replica has this
	s.do("drain", []string{"a"})
	if !s.evacuate("a", "d") {
		t.Fatal("d did not take the copies")
	}
	s.do("kill", []string{"a"})
	s.drop = nil
	s.wait("5s")
	for q := range simPartitions {
		if since, isCold := s.holderOf(q).Store.Cold(q); isCold != (q == p) || isCold && since.Sub(lostAt).Abs() > simTick {
			t.Errorf("partition %d is cold: %t, since %v; want only %d, since %v", q, isCold, since, p, lostAt)
		}
	}
}

// With one member staying, there is no other place for a replica.
func TestLeaverKeepsReplicasOfOtherLeavers(t *testing.T) {
	s := startFive(t, false)
	s.wait("1s")
	s.drop = onlyHeartbeats
	leavers := []string{"a", "b", "c", "d"}
	s.do("drain", leavers)
	s.wait("1s")
	kept, want := 0, 0
	for _, id := range leavers {
		c := s.cores[ring.Member(id)]
		kept += c.Kept()
		for p := range c.parts {
			if r := c.parts[p].replica.edit(); r.Exists() && r.from.id != "e" {
				want++
			}
		}
	}
	if kept != want || want == 0 {
		t.Errorf("the leavers keep %d replicas, want %d", kept, want)
	}
}

func TestHandoffNeedsQuorumAndStayingHolder(t *testing.T) {
	for name, tt := range map[string]struct {
		leaving, isolated []string
		want              bool
	}{
		"a late handoff":      {leaving: []string{"a", "b", "c"}, want: true},
		"one stayer responds": {leaving: []string{"a", "b", "c"}, isolated: []string{"e"}, want: true},
		"no stayer responds":  {leaving: []string{"b", "c", "d"}, isolated: []string{"e"}},
		"no quorum":           {isolated: []string{"c", "d", "e"}},
	} {
		s := startFive(t, false)
		s.drop = onlyHeartbeats
		s.do("drain", tt.leaving)
		s.do("isolate", tt.isolated)
		s.wait("3s")
		if got := EvacuationOf(s.cores["a"]).CanHandOff(s.now); got != tt.want {
			t.Errorf("%s: CanHandOff = %t, want %t", name, got, tt.want)
		}
	}
}

func TestLeavingNodeRejectsEvacuation(t *testing.T) {
	s := startFive(t, false)
	EvacuationOf(s.cores["b"]).RejectOthers()
	if s.evacuate("a", "b") || s.cores["b"].Unmerged() > 0 {
		t.Error("a leaving node took copies")
	}
}

func TestRenouncedVoteSurvivesRestart(t *testing.T) {
	if reproRestartedLeavers(t, noBug) {
		t.Error("the restarted leavers are a second quorum")
	}
}

func reproRestartedLeavers(t *testing.T, bug string) (shows bool) {
	t.Helper()
	s := startFive(t, true)
	s.plantBug(bug)
	s.drop = onlyHeartbeats
	leavers := []string{"a", "b", "c"}
	s.do("drain", leavers)
	s.wait("1s")
	for _, id := range leavers {
		s.evacuate(ring.Member(id), "d")
	}
	s.do("kill", leavers)
	s.do("isolate", []string{"d", "e"})
	s.do("start", leavers)
	s.wait("8s")
	return slices.ContainsFunc(leavers, func(id string) bool { return s.cores[ring.Member(id)].IsDeciding(s.now) })
}

// reproSilentHeir kills a holder while its heir is silent. The bug drops the last copy when it returns.
func reproSilentHeir(t *testing.T, bug string) (shows bool) {
	t.Helper()
	s := newLossCluster(t, false)
	s.plantBug(bug)
	s.takeTokens(0, "k", 10)
	s.wait("1s")
	heir := s.cores[s.first.parts[0].replication.get().heir.id]
	s.doTo("isolate", heir)
	s.doTo("kill", s.first)
	s.wait("5s")
	s.doTo("repair", heir)
	s.wait("5s")
	return s.takeTokens(0, "k", 1)
}

// Both copies are silent twice in a row, so two cold starts diverge from the true spend.
func TestSilentCopiesRestoreSpend(t *testing.T) {
	for _, hasDisks := range []bool{false, true} {
		s := newLossCluster(t, hasDisks)
		strict := bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 1, OnLost: bucket.Deny}
		var silent []string
		for range 2 {
			s.takeTokens(0, "k", 2)
			s.wait("1s")
			c := s.holderOf(0)
			pair := []string{string(c.Self), string(c.parts[0].replication.get().heir.id)}
			silent = append(silent, pair...)
			s.do("isolate", pair)
			s.wait("5s")
			if _, err := s.holderOf(0).Store.Take(s.now, 0, &strict); err == nil {
				t.Fatalf("with disks %t: a strict request does not wait for silent copies", hasDisks)
			}
		}
		s.takeTokens(0, "k", 2)
		s.do("repair", silent)
		s.wait("6s")
		if d, err := s.holderOf(0).Store.Take(s.now, 0, &strict); err != nil || d.Remaining != 3 {
			t.Errorf("with disks %t: %d tokens are left, error %v; want 3", hasDisks, d.Remaining, err)
		}
	}
}

func TestNothingWaitsForCrashedCopies(t *testing.T) {
	s := newLossCluster(t, false)
	s.withHeir("kill", s.first)
	s.wait("1s")
	r := bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 1, Durability: bucket.Sync, ColdStart: bucket.Empty}
	if d, err := s.holderOf(0).Store.Take(s.now, 0, &r); err != nil || d.Allowed || d.Undecided {
		t.Errorf("Take = %+v, %v; want the denial of an empty bucket", d, err)
	}
}

func (s *scenarioCluster) blockHandoffsOf(ids ...ring.Member) {
	drop := s.drop
	s.drop = func(from, to ring.Member, m *Message) bool {
		return drop(from, to, m) || m.Kind == Handoff && slices.Contains(ids, from)
	}
}

// A leaver that has renounced its vote keeps running until a member confirms that.
func TestRenouncedVoteCountsNowhere(t *testing.T) {
	for _, hasDisks := range []bool{false, true} {
		s := startFive(t, hasDisks)
		s.blockHandoffsOf("a", "b")
		s.do("drain", []string{"a", "b"})
		s.wait("100ms")
		s.evacuate("a", "d")
		s.evacuate("b", "d")
		s.do("isolate", []string{"d", "e"})
		s.wait("4s")
		if s.cores["c"].IsDeciding(s.now) || !s.cores["d"].IsDeciding(s.now) {
			t.Errorf("with disks %t: the holders are %s, want only d and e", hasDisks, s.holders())
		}
	}
}

// The receivers must not subtract resignations from a voter set that the leavers have replaced.
func TestResignationCarriesVoterSet(t *testing.T) {
	s := startFive(t, true)
	s.do("isolate", []string{"d", "e"})
	s.do("start", []string{"f", "g"})
	s.wait("3s")
	s.blockHandoffsOf("a", "b")
	s.do("drain", []string{"a", "b"})
	s.wait("100ms")
	for _, to := range []ring.Member{"d", "c"} {
		s.evacuate("a", to)
		s.evacuate("b", to)
	}
	s.do("kill", []string{"a", "b"})
	s.wait("4s")
	if s.cores["d"].IsDeciding(s.now) || !s.cores["c"].IsDeciding(s.now) {
		t.Errorf("the holders are %s, want only c, f and g", s.holders())
	}
}

// The lost copy and its cold successor meet on a node that does not hold the partition.
func TestEvacuatedCopiesEndColdStart(t *testing.T) {
	for _, tt := range []struct {
		hasDisks bool
		exit     string // with drain, the successor's buckets also arrive in a handoff
	}{{false, "kill"}, {true, "kill"}, {true, "drain"}} {
		s := newLossCluster(t, tt.hasDisks)
		s.takeTokens(0, "k", 2)
		s.wait("1s")
		silent := []string{string(s.first.Self), string(s.first.parts[0].replication.get().heir.id)}
		s.do("isolate", silent)
		s.wait("5s")
		s.takeTokens(0, "k", 3)
		second := s.holderOf(0)
		heir := second.parts[0].replication.get().heir.id
		for _, from := range []ring.Member{second.Self, s.first.Self} {
			s.evacuate(from, heir)
		}
		s.do("kill", silent)
		s.doTo(tt.exit, second)
		s.wait("5s")
		r := bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 1, ColdStart: bucket.Empty}
		_, isCold := s.holderOf(0).Store.Cold(0)
		if d, err := s.holderOf(0).Store.Take(s.now, 0, &r); err != nil || d.Remaining != 4 || isCold {
			t.Errorf("%+v: Take = %+v, %v, and cold is %t; want 4 tokens left", tt, d, err, isCold)
		}
	}
}

// The cold successor evacuates to the former holder, which still has the lost buckets, frozen.
func TestEvacuationToFormerHolderEndsColdStart(t *testing.T) {
	for _, hasDisks := range []bool{false, true} {
		s := newLossCluster(t, hasDisks)
		s.takeTokens(0, "k", 2)
		s.wait("1s")
		silent := []string{string(s.first.Self), string(s.first.parts[0].replication.get().heir.id)}
		s.do("isolate", silent)
		s.wait("5s")
		s.takeTokens(0, "k", 3)
		second := s.holderOf(0)
		successors := []string{string(second.Self), string(second.parts[0].replication.get().heir.id)}
		s.evacuate(second.Self, s.first.Self)
		s.do("kill", successors)
		s.doTo("kill", s.cores[ring.Member(silent[1])])
		s.do("repair", silent[:1])
		s.wait("10s")
		r := bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 1, ColdStart: bucket.Empty}
		_, isCold := s.holderOf(0).Store.Cold(0)
		if d, err := s.holderOf(0).Store.Take(s.now, 0, &r); err != nil || d.Remaining != 4 || isCold {
			t.Errorf("with disks %t: Take = %+v, %v, and cold is %t; want 4 tokens left", hasDisks, d, err, isCold)
		}
	}
}

// The heir does not know that the holder will never hand off.
func TestHeirEvacuatesUnreleasedReplica(t *testing.T) {
	s := newLossCluster(t, false)
	s.takeTokens(0, "k", 3)
	s.wait("1s")
	heir := s.first.parts[0].replication.get().heir.id
	ids := slices.DeleteFunc(sortedKeys(s.cores), func(id ring.Member) bool { return id == heir || id == s.first.Self })
	s.evacuate(heir, ids[0])
	s.do("kill", []string{string(s.first.Self), string(heir)})
	s.wait("5s")
	r := bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}}
	if d, err := s.holderOf(0).Store.Take(s.now, 0, &r); err != nil || d.Remaining != 7 {
		t.Errorf("%d tokens are left, error %v; want 7", d.Remaining, err)
	}
}

// The leavers pause after their resignations, and are back in the view for a moment before they exit.
func TestResignationOutlastsReappearance(t *testing.T) {
	s := startFive(t, true)
	isAcross := s.drop
	s.drop = func(ring.Member, ring.Member, *Message) bool { return true }
	leavers := []string{"a", "b", "c"}
	s.do("drain", leavers)
	for _, id := range leavers {
		s.evacuate(ring.Member(id), "d")
	}
	s.do("isolate", leavers)
	s.do("repair", leavers)
	s.wait("500ms")
	s.do("lose-host", leavers)
	s.drop = isAcross
	s.wait("5s")
	if e := s.cores["e"]; e.Size() != 2 || !e.IsDeciding(s.now) {
		t.Errorf("e counts %d voters, want 2; it decides: %t", e.Size(), e.IsDeciding(s.now))
	}
}

// A leaver relies on another member's copy only if that is complete, and the member shows that it is there.
func TestAbandonReportsUnconfirmedCopies(t *testing.T) {
	for name, tt := range map[string]struct {
		then               func(s *scenarioCluster)
		losesOwn, losesAll bool
	}{
		"the others respond":   {then: func(*scenarioCluster) {}},
		"changes are not sent": {then: func(s *scenarioCluster) { s.spendEverywhere(1) }, losesOwn: true},
		"after a pause":        {then: func(s *scenarioCluster) { s.now += bucket.Instant(time.Minute) }, losesAll: true},
		"views differ": {then: func(s *scenarioCluster) {
			s.views["a"] = append(s.views["a"], Member{ID: "f", Boot: 1, Draining: true})
			s.updateView("a")
		}, losesAll: true},
	} {
		s := startFive(t, false)
		s.drop = onlyHeartbeats
		s.do("drain", []string{"a"})
		s.wait("1s")
		a := s.cores["a"]
		held := a.Held()
		tt.then(s)
		all, unreplicated := EvacuationOf(a).Remaining()
		want := 0
		if tt.losesAll {
			want = len(all)
		} else if tt.losesOwn {
			want = held
		}
		if lost := EvacuationOf(a).Abandon(s.now); len(lost) != want || unreplicated > 0 || held == len(all) || a.IsDeciding(s.now) {
			t.Errorf("%s: abandons %v of %v, want %d; %d were held and %d unreplicated", name, lost, all, want, held, unreplicated)
		}
	}
}

// Failover reads a replica before saved buckets, so an evacuated copy absorbs it, unless another holder still updates it.
func TestEvacuatedCopyAbsorbsReplicaThatWouldHideIt(t *testing.T) {
	for name, tt := range map[string]struct {
		term                       Term // of the evacuated copy; the replica has 2
		isFromHolder, isHolderLost bool
		isAbsorbed                 bool
	}{
		"from the replica's holder":        {term: 2, isFromHolder: true, isAbsorbed: true},
		"from a later holder":              {term: 3, isAbsorbed: true},
		"from a second heir":               {term: 2},
		"from a lost holder's second heir": {term: 2, isHolderLost: true, isAbsorbed: true},
		"of an earlier term":               {term: 1, isFromHolder: true},
	} {
		tc := newTestCluster(t, "a", "b", "c")
		p := strings.Index(tc.holders(), "b")
		heir, from := tc.cores[tc.cores["b"].parts[p].replication.get().heir.id], ring.Member("x")
		heir.parts[p].replica.edit().advance(heir.members["b"], versionAt(2, 1))
		if tt.isFromHolder {
			from = "b"
		}
		if tt.isHolderLost {
			heir.Lost(ring.Partition(p), "b")
		}
		c := tc.cores["b"].exportLocal(tc.now, p, inStore)
		c.Last.Term, c.Full.Term = tt.term, tt.term
		EvacuationOf(heir).keep(tc.now, from, p, c)
		if q := &heir.parts[p]; q.replica.get().Exists() == tt.isAbsorbed || !q.saved().get().Exists() {
			t.Errorf("%s: replica %+v, saved %+v; want the replica absorbed: %t", name, q.replica.get(), q.saved().get(), tt.isAbsorbed)
		}
	}
}

// A fenced holder receives its successor's evacuation, and then hands off its own, older buckets.
func TestFrozenBucketsHideNoEvacuatedCopy(t *testing.T) {
	for _, isSending := range []bool{false, true} {
		s := startFive(t, false)
		s.do("start", []string{"f", "g"})
		s.wait("6s")
		const p = 0
		first := s.holderOf(p)
		s.do("isolate", []string{string(first.Self)})
		s.wait("3s")
		next := s.holderOf(p)
		s.takeTokens(p, "k", 4)
		s.wait("1s")
		era, heir, drop := next.parts[p].term.era(), next.parts[p].replication.get().heir.id, s.drop
		queue, _ := EvacuationOf(next).Remaining()
		messages, _, _ := EvacuationOf(next).Pack(s.now, queue)
		deliver := func() {
			for _, msg := range messages {
				first.Receive(s.now, next.Self, msg)
			}
			messages = nil
		}
		if !isSending {
			deliver()
		}
		s.drop = func(from, to ring.Member, m *Message) bool {
			if from == first.Self && m.Kind == Handoff && first.parts[p].state == sending {
				deliver()
			}
			return drop != nil && drop(from, to, m)
		}
		s.do("kill", []string{string(next.Self), string(heir)})
		s.do("repair", []string{string(first.Self)})
		s.do("drain", []string{string(first.Self)})
		s.wait("6s")
		if got := s.holderOf(p).parts[p].term.era(); got != era || s.takeTokens(p, "k", 7) || messages != nil {
			t.Errorf("during the handoff %t: the partition has started cold (%t), or lacks spend", isSending, got != era)
		}
	}
}

// The holder, its new heir and a leaver are the only voters that know that the former heir is outdated.
func TestLeaverPassesOnWatermarks(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		s := startFive(t, restarts)
		holder := s.holderOf(0)
		formerHeir := holder.parts[0].replication.get().heir.id
		others := slices.DeleteFunc(sortedKeys(s.cores), func(id ring.Member) bool { return id == holder.Self || id == formerHeir })
		receiver := others[0]
		s.do("isolate", []string{string(formerHeir), string(receiver)})
		s.wait("4s")
		s.takeTokens(0, "k", 3)
		s.wait("1s")
		leaver := others[slices.IndexFunc(others[1:], func(id ring.Member) bool { return id != holder.parts[0].replication.get().heir.id })+1]
		for _, msg := range EvacuationOf(s.cores[leaver]).LastMessages(nil) {
			decoded, err := readMessage(msg.Append(nil))
			if err != nil {
				t.Fatal(err)
			}
			s.cores[receiver].Receive(s.now, leaver, decoded)
		}
		if restarts {
			s.do("kill", []string{string(receiver)})
			s.do("start", []string{string(receiver)})
		}
		outdated := s.cores[formerHeir].parts[0].replica.get().description
		if !s.cores[formerHeir].floorOf(s.now, 0).IsComplete(&outdated) {
			t.Fatal("the former heir knows that its replica is outdated")
		}
		if s.cores[receiver].floorOf(s.now, 0).IsComplete(&outdated) {
			t.Errorf("with a restart %t: the receiver would trust the former heir's replica", restarts)
		}
	}
}

// Without the first resignation, the two voters that stay would be only half of the set.
func TestLeaverPassesOnAcceptedResignations(t *testing.T) {
	s := startFive(t, true)
	if len(EvacuationOf(s.cores["b"]).LastMessages(nil)) > 0 {
		t.Error("a node that has accepted no resignation has messages to send")
	}
	s.blockHandoffsOf("a", "b", "c")
	s.do("drain", []string{"a", "b", "c"})
	s.wait("100ms")
	s.evacuate("a", "b")
	s.evacuate("c", "b")
	s.evacuate("b", "d")
	s.do("kill", []string{"a", "b", "c"})
	s.wait("10s")
	if !s.cores["d"].IsDeciding(s.now) || !s.cores["e"].IsDeciding(s.now) {
		t.Errorf("the holders are %s, want d and e", s.holders())
	}
}
