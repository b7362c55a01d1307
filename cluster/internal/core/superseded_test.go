package core

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// These tests merge a former holder's outdated copy into its successor's.

func (tc *testCluster) holderOf(p int) *Core {
	tc.t.Helper()
	for _, id := range sortedKeys(tc.cores) {
		if c := tc.cores[id]; c.parts[p].state == holding && c.Decides(tc.now) {
			return c
		}
	}
	tc.t.Fatalf("nobody decides on partition %d", p)
	return nil
}

func (tc *testCluster) takeAt(c *Core, p int, r bucket.Request) bucket.Decision {
	tc.t.Helper()
	d, err := c.Store.Take(tc.now, p, &r)
	if err != nil {
		tc.t.Fatal(err)
	}
	return d
}

func slidingRequest(key string, cost int64) bucket.Request {
	return bucket.Request{Key: key, Limit: bucket.MustParseLimit("sliding 10 per 1h"), Cost: cost}
}

// An outdated copy arriving after a cold start regrants no spent tokens, but its bans count.
func TestLateOutdatedRatesStartCold(t *testing.T) {
	rate := bucket.Request{Key: "rate", Limit: bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 2}, Cost: 1, ColdStart: bucket.Empty}
	banned := bucket.Request{Key: "banned", Limit: rate.Limit}
	for name, hasDisks := range map[string]bool{"with state": true, "without state": false} {
		t.Run(name, func(t *testing.T) {
			s := startFive(t, hasDisks)
			s.do("start", []string{"f", "g"})
			s.wait("6s")
			const p = 0
			first := s.holderOf(p)
			s.takeAt(first, p, rate)
			if err := first.Store.Block(s.now, p, &banned, time.Hour); err != nil {
				t.Fatal(err)
			}
			s.wait("1s")
			s.do("isolate", []string{string(first.Self)})
			s.wait("3s")
			next := s.holderOf(p)
			s.takeAt(next, p, rate)
			s.do("kill", []string{string(next.Self), string(next.parts[p].replication.get().heir.id)})
			s.wait("6s")
			s.do("repair", []string{string(first.Self)})
			if !hasDisks {
				s.do("drain", []string{string(first.Self)})
			}
			s.wait("6s")
			if s.takeAt(s.holderOf(p), p, rate).Allowed {
				t.Error("a burst of 2 admitted a third request")
			}
			if !s.takeAt(s.holderOf(p), p, banned).Banned {
				t.Error("the ban is lost")
			}
		})
	}
}

// A fenced holder's unconfirmed charge counts once after a retry, unless the successor started
// cold. Unreplicated bans and keys survive.
func TestSlidingWindowRetryCountsOnce(t *testing.T) {
	testtier.Slow(t)
	for _, tt := range []struct {
		name, before string // a command before the holder returns
		losesHeir    bool
		remaining    int64
	}{
		{name: "the holder returns", remaining: 7},
		{name: "it leaves", before: "drain", remaining: 7},
		{name: "its successor dies", before: "kill", remaining: 7},
		{name: "cold start", losesHeir: true, remaining: 5},
	} {
		for _, hasDisks := range []bool{false, true} {
			s := startFive(t, hasDisks)
			a, p := s.cores["a"], strings.Index(s.holders(), "a")
			s.takeAt(a, p, slidingRequest("retried", 1))
			s.takeAt(a, p, slidingRequest("banned", 1))
			s.wait("1s")
			heir, drop := a.parts[p].replication.get().heir.id, s.drop
			s.split([]ring.Member{"b", "c", "d", "e"}, []ring.Member{"a"})
			s.takeAt(a, p, slidingRequest("retried", 2))
			s.takeAt(a, p, slidingRequest("unreplicated", 4))
			banned := slidingRequest("banned", 0)
			if err := a.Store.Block(s.now, p, &banned, time.Hour); err != nil {
				t.Fatal(err)
			}
			s.wait("1500ms") // until gossip notices
			s.drop = drop
			s.do("isolate", []string{"a"})
			if tt.losesHeir {
				s.do("kill", []string{string(heir)})
			}
			s.wait("6s")
			s.takeAt(s.holderOf(p), p, slidingRequest("retried", 2))
			s.wait("1s")
			switch tt.before {
			case "drain":
				s.do("repair", []string{"a"})
				s.do("drain", []string{"a"})
			case "kill":
				s.do("kill", []string{string(s.holderOf(p).Self)})
			}
			s.do("repair", []string{"a"})
			s.wait("6s")
			for key, want := range map[string]int64{"retried": tt.remaining, "unreplicated": 6} {
				if d := s.takeAt(s.holderOf(p), p, slidingRequest(key, 0)); d.Remaining != want {
					t.Errorf("%s, state %v: %s has %d tokens, expected %d", tt.name, hasDisks, key, d.Remaining, want)
				}
			}
			if !s.takeAt(s.holderOf(p), p, banned).Banned {
				t.Errorf("%s, state %v: the ban is lost", tt.name, hasDisks)
			}
		}
	}
}

func TestSlidingWindowsSumAfterSplitBrain(t *testing.T) {
	for _, hasDisks := range []bool{false, true} {
		s := startFive(t, hasDisks)
		s.do("isolate", []string{"a", "b"})
		s.wait("3s")
		for _, id := range []ring.Member{"c", "d", "e"} {
			s.cores["a"].ForgetMember(s.now, id)
			s.cores["b"].ForgetMember(s.now, id)
		}
		s.do("drain", []string{"e"}) // so that the terms of the sides differ
		s.do("start", []string{"f", "g"})
		s.wait("6s")
		for _, c := range s.cores {
			for p := range simPartitions {
				if c.parts[p].state == holding {
					s.takeAt(c, p, slidingRequest("k", 1))
				}
			}
		}
		s.wait("1s")
		s.do("repair", []string{"a", "b"})
		s.wait("10s")
		for p := range simPartitions {
			if d := s.takeAt(s.holderOf(p), p, slidingRequest("k", 0)); d.Remaining != 8 {
				t.Errorf("state %v: partition %d has %d tokens, expected 8", hasDisks, p, d.Remaining)
			}
		}
	}
}

func TestKeptReplicaHasRefunds(t *testing.T) {
	owing := func(debt int64) store.State {
		return store.State{Key: "k", Limit: bucket.Limit{Burst: 10}, Debt: debt}
	}
	for name, tt := range map[string]struct {
		parcel Parcel
		terms  Term // offset from the former holder's term
		debt   int64
	}{
		"a refund overtakes the reply":       {Parcel{Changes: []store.Change{{State: owing(2), Replaces: true}}}, 1, 2},
		"a reset overtakes the reply":        {Parcel{Changes: []store.Change{{State: owing(0), Replaces: true}}}, 1, 0},
		"a full replica overtakes the reply": {Parcel{Round: 999, Chunks: 1, States: []store.State{owing(2)}}, 1, 2},
		"the replica missed the last refund": {Parcel{Round: 999, Chunks: 1, States: []store.State{owing(9)}}, 0, 6},
	} {
		tc := newTestCluster(t, "a", "b", "c")
		a := tc.cores["a"]
		p := slices.IndexFunc(a.parts, func(q partition) bool { return q.state == holding })
		tc.takeTokens(p, "k", 6)
		a.stopHolding(p, sending)
		from := a.members["b"]
		a.parts[p].outgoing().edit().receiver, a.parts[p].outgoing().edit().term = from, a.parts[p].term.next()
		if tt.terms == 0 { // as if a were relaying c's final state
			from, a.parts[p].outgoing().edit().isStale = a.members["c"], true
		}
		tt.parcel.Partition, tt.parcel.Term = ring.Partition(p), a.parts[p].term+tt.terms
		a.onReplicate(tc.now, from, &Message{Kind: Replicate, Round: 1000, Parts: []Parcel{tt.parcel}}, &Reply{})
		if a.parts[p].state == sending {
			a.completeHandoff(tc.now, p, tt.parcel.Term)
		}
		if got, _ := a.Replicas.State(tc.now, p, "k"); got.Debt != tt.debt {
			t.Errorf("%s: the replica has consumed %d, expected %d", name, got.Debt, tt.debt)
		}
	}
}

// Each side takes the other for dead. The larger one is a quorum, and does not know that it diverges.
func TestQuotasSumAfterSplitBrain(t *testing.T) {
	for _, isolated := range [][]string{{"a"}, {"a", "b"}} {
		s := startFive(t, false)
		s.spendEverywhere(2)
		s.wait("1s")
		s.do("reject", isolated)
		s.wait("3s")
		for _, c := range s.cores {
			for p := range simPartitions {
				if c.parts[p].state == holding {
					s.takeAt(c, p, bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 3})
				}
			}
		}
		s.wait("1s")
		s.do("repair", isolated)
		s.wait("10s")
		s.expectLeft(2)
	}
}

// exclude removes the gone members from the views of side, with evidence of their exit.
func (tc *testCluster) exclude(side []ring.Member, gone ...ring.Member) {
	for _, id := range side {
		tc.views[id] = slices.DeleteFunc(slices.Clone(tc.views[id]), func(m Member) bool { return slices.Contains(gone, m.ID) })
		tc.updateView(id)
		for _, other := range gone {
			tc.cores[id].MarkExited(tc.now, Incarnation{ID: other, Boot: 1})
		}
	}
	tc.advance(simTick)
}

// A minority counts its spend separately again if the members that have just returned to it are the
// first that it loses in the next split.
func TestQuotasSumAfterRepeatedSplitBrain(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	tc.split([]ring.Member{"a"}, []ring.Member{"b", "c"})
	tc.exclude([]ring.Member{"a"}, "b", "c")
	tc.exclude([]ring.Member{"b", "c"}, "a")
	tc.advance(time.Second)
	tc.drop = nil
	tc.start("d", false)
	tc.start("e", false)
	tc.setMembers("a", "b", "c", "d", "e")
	tc.settle()

	a := tc.cores["a"]
	fenced := a.stats.counts.Fenced
	smaller, larger := []ring.Member{"a", "e"}, []ring.Member{"b", "c", "d"}
	tc.split(smaller, larger)
	tc.exclude(larger, "a", "e")
	tc.exclude(smaller, "b", "c")
	tc.exclude(smaller, "d")
	tc.settle()
	if a.stats.counts.Fenced != fenced {
		t.Fatal("a has stopped serving, so it branches in a failover")
	}
	tc.expectSumAfterHealing("a", "b", "c", "d", "e")
}

// It also does if those members stay on its side.
func TestQuotasSumAfterSplitFromOtherMembers(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	tc.split([]ring.Member{"a"}, []ring.Member{"b", "c"})
	tc.exclude([]ring.Member{"a"}, "b", "c")
	tc.exclude([]ring.Member{"b", "c"}, "a")
	tc.advance(time.Second)
	tc.drop = nil
	smaller, larger := []ring.Member{"a", "b", "c"}, []ring.Member{"d", "e", "f", "g"}
	for _, id := range larger {
		tc.start(id, false)
	}
	all := slices.Concat(smaller, larger)
	tc.setMembers(all...)
	tc.settle()

	tc.split(smaller, larger)
	tc.exclude(larger, smaller...)
	for _, id := range larger { // one at a time, so that the smaller side is never fenced
		tc.exclude(smaller, id)
	}
	tc.settle()
	tc.expectSumAfterHealing(all...)
}

// expectSumAfterHealing spends on both sides of a split brain, reconnects all nodes, and checks the sum.
func (tc *testCluster) expectSumAfterHealing(all ...ring.Member) {
	tc.t.Helper()
	r := bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 3}
	for _, c := range tc.cores {
		for p := range simPartitions {
			if c.parts[p].state == holding {
				tc.takeAt(c, p, r)
			}
		}
	}
	tc.drop = nil
	tc.setMembers(all...)
	tc.advance(10 * time.Second)
	r.Cost = 0
	for p := range simPartitions {
		if left := tc.takeAt(tc.holderOf(p), p, r).Remaining; left != 4 {
			tc.t.Errorf("partition %d has %d tokens left, want 4", p, left)
		}
	}
}

// The smaller side loses the others one by one, so it spends before it knows that it is a minority.
func TestQuotasSumAfterGradualSplitBrain(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "d", "e")
	smaller, larger := []ring.Member{"a", "e"}, []ring.Member{"b", "c", "d"}
	r := bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 3}
	var spent [simPartitions]int64
	spendAt := func(side []ring.Member) {
		for _, id := range side {
			for p := range simPartitions {
				if c := tc.cores[id]; c.parts[p].state == holding && tc.takeAt(c, p, r).Allowed {
					spent[p] += r.Cost
				}
			}
		}
	}
	tc.split(smaller, larger)
	tc.exclude(smaller, "b", "c")
	spendAt(smaller)
	tc.exclude(smaller, "d")
	tc.exclude(larger, smaller...)
	tc.advance(5 * time.Second)
	spendAt(larger)
	tc.drop = nil
	tc.setMembers("a", "b", "c", "d", "e")
	tc.advance(10 * time.Second)
	r.Cost = 0
	for p, tokens := range spent {
		if left := tc.takeAt(tc.holderOf(p), p, r).Remaining; left != 10-tokens {
			t.Errorf("partition %d has %d tokens left, want %d", p, left, 10-tokens)
		}
	}
}

// One half excludes only one voter. It is then a quorum of the other three.
func TestQuotasSumAfterEvenSplitBrain(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "d")
	quorum, others := []ring.Member{"a", "c"}, []ring.Member{"b", "d"}
	tc.split(quorum, others)
	tc.exclude(quorum, "b")
	tc.exclude(others, "a")
	tc.exclude(others, "c")
	tc.setMembers(quorum...)
	tc.advance(5 * time.Second)
	tc.expectSumAfterHealing("a", "b", "c", "d")
}

// Each node of a pair branches in its failover. That is enough for the sum, so it needs no further era.
func TestQuotasSumAfterSplitOfPair(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	tc.split([]ring.Member{"a"}, []ring.Member{"b"})
	tc.exclude([]ring.Member{"a"}, "b")
	tc.exclude([]ring.Member{"b"}, "a")
	tc.settle()
	if m := &tc.cores["a"].minority; !m.isActive || m.term != 0 {
		t.Errorf("a is a minority: %t, and moves held partitions to term %x; want true and no term", m.isActive, m.term)
	}
	tc.expectSumAfterHealing("a", "b")
}

// Survivors serve their own partitions throughout, also once the crashed nodes are a quorum.
func TestMinorityKeepsServing(t *testing.T) {
	s := startFive(t, false)
	a, held := s.cores["a"], s.cores["a"].Held()
	for _, id := range []string{"b", "c", "d"} {
		s.do("kill", []string{id})
		for range 10 {
			if s.wait("20ms"); a.Held() < held || !a.IsDeciding(s.now) {
				t.Fatalf("a holds %d of its %d partitions; it decides: %t", a.Held(), held, a.IsDeciding(s.now))
			}
		}
	}
	if a.minority.term == 0 {
		t.Error("a does not count as a minority")
	}
}

// The sender of a handoff misses its reply, and returns after the receiver has refunded tokens.
func TestUnacknowledgedHandoffUndoesNoRefund(t *testing.T) {
	s := startFive(t, false)
	s.spendEverywhere(6)
	s.dropReply = func(_, _ ring.Member, m *Message) bool { return m.Kind == Handoff }
	const p = 0
	sender := s.holderOf(p)
	s.do("start", []string{"f", "g", "h"})
	s.wait("2s")
	s.dropReply = nil
	s.do("isolate", []string{string(sender.Self)})
	s.wait("3s")
	r := bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 4}
	if _, _, err := s.holderOf(p).Store.Credit(s.now, p, &r); err != nil || sender.parts[p].state != stale {
		t.Fatalf("the sender's state is %d; error: %v", sender.parts[p].state, err)
	}
	s.do("repair", []string{string(sender.Self)})
	s.wait("6s")
	r.Cost = 0
	if left := s.takeAt(s.holderOf(p), p, r).Remaining; left != 8 || sender.parts[p].state != absent {
		t.Errorf("%d tokens are left, want 8; the sender's state is %d", left, sender.parts[p].state)
	}
}

// However many terms have passed, a paused holder whose heir had everything undoes no reset.
func TestReplicatedCopyUndoesNoReset(t *testing.T) {
	s := newLossCluster(t, false)
	s.takeTokens(0, "k", 6)
	s.wait("1s")
	delete(s.cores, s.first.Self) // it pauses
	s.gossip()
	s.wait("3s")
	if err := s.holderOf(0).Store.Reset(0, "k"); err != nil {
		t.Fatal(err)
	}
	next := s.holderOf(0)
	next.becomeHolder(s.now, 0, next.parts[0].term.next()) // as after a rejected handoff
	s.wait("3s")
	s.cores[s.first.Self] = s.first
	s.first.Tick(s.now)
	s.gossip()
	s.wait("6s")
	if !s.takeTokens(0, "k", 10) {
		t.Error("the reset is undone")
	}
}

// A holder that hears of another side's era moves to one of its own, which includes its old replica.
func TestHolderAdoptsNoOtherEra(t *testing.T) {
	s := startFive(t, false)
	s.spendEverywhere(3)
	s.wait("1s")
	c := s.holderOf(0)
	heir, foreign := c.parts[0].replication.get().heir, (c.parts[0].term.era()+5)<<copies.EraBits
	replica := s.cores[heir.id].copyIn(s.now, 0, inReplicas).Copy
	c.claim.wanted, c.claim.elsewhere = []int{0}, []bool{false}
	c.recordPlace(s.now, heir, 0, &PartitionInfo{Term: foreign}, nil)
	if q := &c.parts[0]; q.term != q.ownTerm || q.term.era() <= foreign.era() || !c.includes(s.now, 0, &replica) {
		t.Errorf("after hearing of %x, the holder is at %x, with the buckets of %x", foreign, q.term, q.ownTerm)
	}
}

// Two nodes that are cut off can still hand off until their fences end, and the quorum never hears of it.
func TestFailoverOutranksUnseenHandoff(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "d", "e")
	tc.split([]ring.Member{"a", "b"}, []ring.Member{"c", "d", "e"})
	before := tc.cores["b"].Held()
	for _, id := range []ring.Member{"a", "b"} {
		tc.views[id] = slices.Clone(tc.views[id])
		tc.views[id][0].Draining = true
		tc.updateView(id)
	}
	if tc.advance(500 * time.Millisecond); tc.cores["b"].Held() == before {
		t.Fatal("a has handed nothing to b")
	}
	tc.setMembers("c", "d", "e")
	tc.settle()
	for p := range simPartitions {
		if got, unseen := tc.holderOf(p).parts[p].term, tc.cores["b"].parts[p].ownTerm; got <= unseen {
			t.Errorf("partition %d has the term %d, and b's outdated copy %d", p, got, unseen)
		}
	}
}

// A cut-off holder charges a sync request that it cannot confirm, and then begins a handoff. The
// quorum's copy lacks that charge, so a retry must pay after the merge.
func TestUnconfirmedChargeInHandoffIsNotFree(t *testing.T) {
	isHandoff := func(_, _ ring.Member, m *Message) bool { return m.Kind == Handoff }
	for name, fault := range map[string]func(*testCluster){
		"the handoff completes": func(*testCluster) {},
		"its reply is lost":     func(tc *testCluster) { tc.dropReply = isHandoff },
		"it is lost": func(tc *testCluster) {
			isCut := tc.drop
			tc.drop = func(from, to ring.Member, m *Message) bool { return isHandoff(from, to, m) || isCut(from, to, m) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			minority, majority := []ring.Member{"a", "d"}, []ring.Member{"b", "c", "e"}
			all := slices.Sorted(slices.Values(slices.Concat(minority, majority)))
			tc := newTestCluster(t, all...)
			spend := func(c *Core, p int, id string, cost int64) int64 {
				return tc.takeAt(c, p, bucket.Request{Key: "k", ID: id, Limit: bucket.Limit{Burst: 10}, Cost: cost, Durability: bucket.Sync}).Remaining
			}
			a := tc.cores["a"]
			tc.split(minority, majority)
			fault(tc)
			var moved []int
			for p := range simPartitions {
				if q := &a.parts[p]; q.state == holding && q.replication.get().heir.id != "d" {
					spend(a, p, "unconfirmed", 1)
					moved = append(moved, p)
				}
			}
			for _, id := range minority {
				tc.views[id] = slices.Clone(tc.views[id])
				for i := range tc.views[id] {
					tc.views[id][i].Draining = tc.views[id][i].ID != "d"
				}
				tc.updateView(id)
			}
			tc.advance(500 * time.Millisecond)
			if moved = slices.DeleteFunc(moved, func(p int) bool { return a.parts[p].state == holding }); len(moved) == 0 {
				t.Fatal("a has begun no handoff")
			}
			tc.setMembers(majority...)
			tc.settle()
			for _, p := range moved {
				spend(tc.holderOf(p), p, "later", 3)
			}
			tc.drop, tc.dropReply = nil, nil
			tc.setMembers(all...)
			tc.settle()
			for _, p := range moved {
				if spend(tc.holderOf(p), p, "unconfirmed", 1); spend(tc.holderOf(p), p, "", 0) != 6 {
					t.Errorf("partition %d has %d tokens, want 6", p, spend(tc.holderOf(p), p, "", 0))
				}
			}
		})
	}
}
