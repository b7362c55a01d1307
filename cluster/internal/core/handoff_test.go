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

// Refilled buckets are omitted from a retry, which shifts others into parcels that have
// already arrived.
func TestRetriedHandoffSkipsNoBucket(t *testing.T) {
	const quotas = 3*maxParcelEntries + 50      // four parcels per attempt
	for _, lost := range [][]int{{1}, {1, 2}} { // two messages per attempt
		tc := newTestCluster(t, "a", "b")
		a, b := tc.cores["a"], tc.cores["b"]
		p := slices.IndexFunc(a.parts, func(q partition) bool { return q.state == holding })
		for i := range quotas {
			tc.takeTokens(p, fmt.Sprint("quota", i), 10)
			if i%10 == 0 {
				rate := bucket.Request{Key: fmt.Sprint("rate", i), Limit: bucket.MustParseLimit("50/s"), Cost: 1}
				if _, err := a.Store.Take(tc.now, p, &rate); err != nil {
					t.Fatal(err)
				}
			}
		}
		sent := -1
		tc.drop = func(_, _ ring.Member, m *Message) bool {
			if m.Kind != Handoff || !slices.ContainsFunc(m.Parts, func(pl Parcel) bool { return int(pl.Partition) == p }) {
				return m.Kind == Replicate
			}
			sent++
			return slices.Contains(lost, sent)
		}
		tc.setMembers("-a", "b")
		tc.exchange()
		tc.advance(time.Second)
		got := slices.DeleteFunc(b.Store.Export(tc.now, p), func(s store.State) bool { return !strings.HasPrefix(s.Key, "quota") })
		if !b.Holds(ring.Partition(p)) || len(got) != quotas || sent <= slices.Max(lost) {
			t.Errorf("after the loss of the messages %v of %d, b has %d of %d spent quotas; it holds them: %v",
				lost, sent+1, len(got), quotas, b.Holds(ring.Partition(p)))
		}
	}
}

// A sender that never got its handoff's reply has the receiver's first replica, and no later one. If
// the receiver fails together with its heir, the spend is unknown until they return, whichever node
// takes over and whether or not the sender heard of that heir.
func TestUnacknowledgedHandoffIsOutdated(t *testing.T) {
	for next := range 3 {
		for _, hearsRelease := range []bool{false, true} {
			tc := &handoffCluster{diskCluster: newDiskCluster(t, noBug)}
			sender := tc.holder().Self
			ids := append(slices.DeleteFunc(sortedKeys(tc.cores), func(id ring.Member) bool { return id == sender }), sender)
			receiver, heir, survivors := ids[0], ids[1], ids[2:]
			moveTo := func(target, heir ring.Member) {
				var members []Member
				for _, id := range sortedKeys(tc.cores) {
					members = append(members, Member{ID: id, Boot: 1})
				}
				for id, c := range tc.cores {
					v := View{Members: members, Table: tc.tables.table([]ring.Member{target})}
					if id == target {
						v.Heirs = tc.tables.table([]ring.Member{heir})
					}
					c.View(tc.now, v)
				}
				tc.settle()
			}
			tc.charge(7)
			tc.dropReply = func(from, to ring.Member, m *Message) bool {
				return from == sender && to == receiver && m.Kind == Handoff
			}
			tc.drop = func(from, to ring.Member, m *Message) bool {
				return !hearsRelease && from == receiver && to == sender && m.Kind == Release
			}
			moveTo(receiver, heir)
			tc.charge(20)
			tc.advance(100 * time.Millisecond)
			delete(tc.cores, receiver)
			delete(tc.cores, heir)
			moveTo(survivors[next], survivors[(next+1)%3])
			if _, isUnknown := tc.holder().Store.Unknown(0); !isUnknown {
				t.Errorf("%s trusts the sender's spend of %d, although 27 were replicated", survivors[next], tc.charge(0))
			}
			tc.drop, tc.dropReply = nil, nil
			tc.boot(receiver, heir)
			if _, isUnknown := tc.holder().Store.Unknown(0); isUnknown || tc.charge(0) != 27 {
				t.Errorf("after the return, the spend is %d, want 27; unknown: %t", tc.charge(0), isUnknown)
			}
		}
	}
}

// A network partition cuts off a sender and its heir in mid-handoff, and the receiver starts cold. It
// knows of the handoff's term, which nobody has held. The sender is fenced before it drops the receiver.
func TestFencedSenderRestoresSpendOfLostHandoff(t *testing.T) {
	s := startFive(t, true)
	s.spendEverywhere(3)
	s.wait("1s")
	isAcross := s.drop
	s.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Handoff }
	s.do("start", []string{"f", "g"})
	s.wait("3s")
	isSending := func(q partition) bool { return q.state == sending }
	ids := sortedKeys(s.cores)
	sender := s.cores[ids[slices.IndexFunc(ids, func(id ring.Member) bool { return slices.ContainsFunc(s.cores[id].parts, isSending) })]]
	p := slices.IndexFunc(sender.parts, isSending)
	silent, sent := []string{string(sender.Self)}, sender.parts[p].outgoing().get()
	for _, id := range ids {
		if c := s.cores[id]; c.parts[p].replica.get().Exists() {
			silent = append(silent, string(id))
		} else if c != sender {
			c.RecordRedirect(ring.Partition(p), sent.receiver.id, sent.term) // as from an older release's redirect
		}
	}
	s.drop = func(from, to ring.Member, m *Message) bool {
		return m.Kind == Handoff || slices.Contains(silent, string(from)) != slices.Contains(silent, string(to))
	}
	s.wait("7s") // longer than a suspension
	s.drop = isAcross
	s.do("isolate", silent)
	s.wait("5s")
	s.do("repair", silent)
	s.wait("6s")
	s.expectLeft(7)
	for id, c := range s.cores {
		if unknown := c.Store.UnknownPartitions(); len(unknown) > 0 {
			t.Errorf("%s still marks the partitions %v as unknown", id, unknown)
		}
	}
}

// After a split brain, a target may get the mark of the side that started cold before the real buckets.
func TestCompleteHandoffEndsColdStart(t *testing.T) {
	s := startFive(t, false)
	s.spendEverywhere(3)
	s.wait("1s")
	holder := s.holderOf(0)
	term := holder.parts[0].term
	s.drop = onlyHeartbeats
	s.do("drain", []string{string(holder.Self)})
	target := s.cores[holder.rings.targetOf(0).id]
	if err := target.Store.SetUnknown(s.now, 0, store.Loss{Term: uint64(term)}); err != nil {
		t.Fatal(err)
	}
	s.drop = nil
	s.wait("2s")
	if _, isCold := target.Store.Cold(0); isCold || !target.Holds(0) {
		t.Errorf("the target holds the partition: %t; it is cold: %t", target.Holds(0), isCold)
	}
}

// Every partition moves once and is replicated once, although all heirs change too.
func TestLeaversDoNotReplicateWhatTheyHandOff(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	for _, id := range []ring.Member{"x", "y", "z"} {
		tc.start(id, false)
	}
	fills := map[ring.Member]int{}
	tc.drop = func(from, _ ring.Member, m *Message) bool {
		if m.Kind == Replicate && !m.hasChanges() {
			fills[from] += len(m.Parts)
		}
		return false
	}
	tc.delay = 100 * time.Millisecond
	tc.setMembers("-a", "-b", "-c", "x", "y", "z")
	tc.settle()
	if got := fills["x"] + fills["y"] + fills["z"]; got != simPartitions || len(fills) != 3 {
		t.Errorf("full replicas by sender: %v, want %d from x, y and z only", fills, simPartitions)
	}
}

func TestLeaverReplicatesIfNobodyClaims(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	tc.start("x", false)
	hasReplicated := false
	tc.drop = func(from, to ring.Member, m *Message) bool {
		hasReplicated = hasReplicated || from == "a" && to == "x" && m.Kind == Replicate
		return m.Kind == Claim
	}
	tc.setMembers("-a", "-b", "x")
	if tc.settle(); !hasReplicated {
		t.Error("the only staying member has no replica of a's partitions")
	}
}

// The holder resumes at the next term, and crashes before its heir has a full replica of that term.
func TestReplicaStaysFullAfterRejectedHandoff(t *testing.T) {
	for _, tt := range []struct{ isSync, hasDisks bool }{{}, {isSync: true}, {isSync: true, hasDisks: true}} {
		s := startFive(t, tt.hasDisks)
		s.spendEverywhere(3)
		s.wait("1s")
		p, holder := -1, (*Core)(nil)
		s.drop = func(from, to ring.Member, m *Message) bool {
			if m.Kind == Handoff && p < 0 {
				p, holder = int(m.Parts[0].Partition), s.cores[from]
				s.cores[to].parts[p].voidClaim()
			}
			return m.Kind == Claim && p >= 0 || m.Kind == Replicate && m.HasCopies()
		}
		s.do("start", []string{"f"})
		s.wait("1s")
		if holder == nil || s.holderOf(p) != holder {
			t.Fatal("no holder has resumed")
		}
		s.do("start", []string{"g"}) // a new member gets releases
		s.wait("1s")
		s.takeTokens(p, "k", 4)
		if tt.isSync {
			o, _ := holder.Copy(s.now, ring.Partition(p), "k", "", false)
			s.deliver(holder.Self, o)
		} else {
			s.wait("100ms")
		}
		heir := []string{string(holder.parts[p].replication.get().formerHeir.name())}
		s.do("kill", []string{string(holder.Self)})
		if tt.hasDisks {
			s.do("kill", heir)
			s.do("start", heir)
		}
		s.drop = nil
		s.wait("8s")
		if _, isCold := s.holderOf(p).Store.Cold(p); isCold || s.takeTokens(p, "k", 4) {
			t.Errorf("%+v: the partition is cold (%t), or lacks spend", tt, isCold)
		}
	}
}

// The receiver of stale buckets may fail before it serves them, so their sender keeps a replica.
func TestSenderKeepsStaleBucketsUntilLaterRelease(t *testing.T) {
	for termsAhead, wantKept := range []bool{true, false} {
		s := startFive(t, false)
		s.spendEverywhere(3)
		a, p := s.cores["a"], strings.Index(s.holders(), "a")
		q, receiver := &a.parts[p], a.members["b"]
		q.floor.edit().release(versionAt(q.term+Term(termsAhead), 7))
		a.stopHolding(p, stale)
		q.outgoing().edit().promise(receiver, 1)
		q.outgoing().edit().begin(q.term, true)
		a.completeHandoff(s.now, p, q.term)
		if isKept := a.Replicas.Len(p) > 0; isKept != wantKept || q.replica.get().Exists() != wantKept {
			t.Errorf("with a release %d terms ahead, the bucket is kept: %t, want %t", termsAhead, isKept, wantKept)
		}
	}
}

// Sequence numbers of different processes are unrelated.
func TestOnlyItsHolderContinuesReplica(t *testing.T) {
	holder, full := &member{id: "a", boot: 1}, versionAt(1, 9)
	for from, want := range map[*member]bool{holder: true, {id: "a", boot: 2}: false, {id: "b", boot: 1}: false} {
		r := localReplica{Last: full, Full: full, from: holder}
		r.carryOver(from, &Parcel{Term: 2, baseSeq: full.Seq})
		r.advance(from, versionAt(2, 20))
		if isFull := r.FullSeq() > 0; isFull != want {
			t.Errorf("after a change from %s/%d, the replica is full: %t", from.id, from.boot, isFull)
		}
	}
}

// The heir's replica stays valid until the receiver has the buckets, so a slow handoff need not fail sync checks.
func TestHeirKeepsChangesDuringHandoff(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	a, p := tc.cores["a"], strings.Index(tc.holders(), "a")
	tc.takeTokens(p, "k", 1)
	tc.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Handoff }
	tc.setMembers("-a", "b", "c")
	tc.advance(200 * time.Millisecond)
	if a.parts[p].state != sending {
		t.Fatalf("the partition is in state %d, want a handoff in flight", a.parts[p].state)
	}
	if keeper, ok := (&SyncChange{Partition: ring.Partition(p), Key: "k"}).Keeper(a); keeper == "" || !ok {
		t.Errorf("Keeper = %q, %t; want a member that can confirm the change", keeper, ok)
	}
}

// After a fence, the heir's replica continues only if it has all that the holder has replicated or confirmed.
func TestReplicationResumesAfterFence(t *testing.T) {
	for name, tt := range map[string]struct {
		meanwhile func(q *partition, heir *member)
		resumes   bool
	}{
		"nothing happens":          {func(*partition, *member) {}, true},
		"the heir leaves the view": {func(q *partition, m *member) { q.replication.edit().dropMember(m) }, true},
		"another node holds it":    {func(q *partition, _ *member) { q.term++ }, false},
		"another copy is merged":   {func(q *partition, _ *member) { q.frozen().edit().onMerged(q.frozen().get().description) }, false},
		"the heir restarts":        {func(q *partition, m *member) { q.replication.edit().heir = &member{id: m.id, boot: m.boot + 1} }, false},
		"the heir does not return": {func(q *partition, _ *member) { q.replication.edit().heir = &member{id: "x"} }, false},
		"another member gets a change": {func(q *partition, m *member) {
			q.replication.edit().dropMember(m)
			q.replication.edit().onChangesSent()
		}, false},
		"a change is confirmed alone": {func(q *partition, m *member) {
			q.replication.edit().dropMember(m)
			q.onConfirmed(copies.Final)
		}, false},
	} {
		tc := newTestCluster(t, "a", "b", "c")
		a, p := tc.cores["a"], strings.Index(tc.holders(), "a")
		q := &a.parts[p]
		heir := q.replication.get().heir
		a.stopDeciding(tc.now)
		tt.meanwhile(q, heir)
		if got := a.resumableReplication(q, q.term+failoverStride).heir == heir; got != tt.resumes {
			t.Errorf("%s: resumes is %t, want %t", name, got, tt.resumes)
		}
		if a.resumableReplication(q, a.newEra(tc.now, q.term)).heir != nil {
			t.Errorf("%s: it resumes in another era", name)
		}
	}
}

// The sender's copy must be the receiver's first full replica, whatever term the receiver has heard of.
func TestHandoffSkipsOnlyLaterTerms(t *testing.T) {
	for heardAhead, wantAhead := range map[Term]Term{0: 0, 1: 2} {
		tc := newTestCluster(t, "a", "b", "d")
		tc.spendAll("k")
		c := tc.start("c", false)
		tc.setMembers("a", "b", "c", "d")
		out := tc.delayHandoff("a", "c")
		p, sentFor := out.Msg.Parts[0].Partition, out.Msg.Parts[0].Term
		c.RecordRedirect(p, "a", sentFor+heardAhead)
		tc.cores["a"].Done(tc.now, out, c.Receive(tc.now, "a", out.Msg))

		want := versionAt(sentFor+wantAhead, copies.First)
		if held, kept := c.parts[p].ownTerm, tc.cores["a"].parts[p].replica.get().Full; held != want.Term || kept != want {
			t.Errorf("%d terms ahead: the receiver holds term %d, and the sender keeps %v; want %v", heardAhead, held, kept, want)
		}
	}
}

// Any other saved copy would only bring back spend that was refunded, and can wait for its offer.
func TestStaleHandoffIncludesOnlyCompleteSavedCopyOfItsTerm(t *testing.T) {
	tc := newTestCluster(t, "a")
	n := tc.cores["a"]
	q := &n.parts[0]
	upTo := func(term Term, seq uint64) description {
		return description{Last: versionAt(term, seq), Full: versionAt(term, 2)}
	}
	q.floor.edit().raiseWatermark(versionAt(5, 10))
	for _, tt := range []struct {
		frozen, saved description
		isNeeded      bool
	}{
		{upTo(5, 9), upTo(5, 10), true},
		{upTo(5, 8), upTo(5, 9), false},
		{upTo(5, 10), upTo(5, 11), false},
		{upTo(5, 9), upTo(6, 10), false},
	} {
		q.frozen().set(frozenCopy{description: tt.frozen})
		q.saved().edit().onMerged(tt.saved)
		if got := n.needsSaved(tc.now, 0); got != tt.isNeeded {
			t.Errorf("frozen up to %v, saved up to %v: needed is %t", tt.frozen.Last, tt.saved.Last, got)
		}
	}
}

// Only a partial replica of a later era stays out of a stale handoff of full buckets.
func TestStaleHandoffOmitsOnlyPartOfLaterEra(t *testing.T) {
	tc := newTestCluster(t, "a")
	later := tc.cores["a"].newEra(tc.now, 5)
	full := func(term Term) description { return description{Last: versionAt(term, 9), Full: versionAt(term, 2)} }
	partial := func(term Term) description { return description{Last: versionAt(term, 9)} }
	for _, tt := range []struct {
		frozen, replica description
		isOmitted       bool
	}{
		{full(5), partial(later), true},
		{full(5), full(later), false},
		{full(5), partial(6), false},
		{partial(5), partial(later), false},
	} {
		var q partition
		q.frozen().edit().onMerged(tt.frozen)
		q.replica.edit().onMerged(tt.replica)
		if got := q.hasPartOfLaterEra(); got != tt.isOmitted {
			t.Errorf("frozen %+v, replica %+v: omitted is %t", tt.frozen, tt.replica, got)
		}
	}
}
