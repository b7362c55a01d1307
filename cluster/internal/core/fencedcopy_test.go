package core

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
	"github.com/noriahq/noria/ring"
)

// c replicates its last spend to a node that the quorum has never seen. The quorum fails over from
// its older replica, so c's copy must be merged when it returns.
func TestSpendAtUnknownHeirReturns(t *testing.T) {
	s := startThree(t)
	c := s.cores["c"]
	s.drop = func(from, to ring.Member, _ *Message) bool { return from < "c" != (to < "c") }
	s.do("start", []string{"d"})
	s.wait("300ms")
	p := slices.IndexFunc(c.parts, func(q partition) bool { return q.state == holding && q.replication.get().heir == c.members["d"] })
	if p < 0 {
		t.Fatal("d is no heir of c")
	}
	r := bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 4}
	if !s.takeAt(c, p, r).Allowed {
		t.Fatal("c does not decide until its fence ends")
	}
	s.wait("2s")
	s.do("isolate", []string{"c", "d"})
	s.wait("4s")
	s.drop = nil
	s.do("repair", []string{"c", "d"})
	s.wait("4s")
	if r.Cost = 0; s.takeAt(s.holderOf(p), p, r).Remaining != 3 {
		t.Errorf("%d tokens are left, want 3", s.takeAt(s.holderOf(p), p, r).Remaining)
	}
}

// a is cut off while it reserves, and its client retries at a successor that has begun a branch. The
// first attempt, rolled back or not, must neither end the reservation nor add to its cost.
func TestRetryAtBranchReplacesUnconfirmedAttempt(t *testing.T) {
	for _, isRolledBack := range []bool{false, true} {
		s := &scenarioCluster{testCluster: newTestCluster(t), bug: noBug, hosts: map[ring.Member]*scenarioHost{}}
		s.do("start", strings.Fields("a b c d"))
		s.wait("6s")
		a, p := s.cores["a"], 0
		for a.parts[p].state != holding || a.rings.heirOf(p).id == "d" {
			p++
		}
		r := bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 3, Reserve: time.Hour, Durability: bucket.Sync}
		reserve := func(c *Core, id string, by uint64) []store.Hold {
			r.ID = id
			holds, err := c.Store.TakeFor(s.now, []store.Item{{Partition: p, Request: &r}}, store.Attempt{Coordinator: by, Number: 1})
			if err != nil {
				t.Fatal(err)
			}
			return holds
		}
		reserve(a, "confirmed", 1)
		o, _ := a.Copy(s.now, ring.Partition(p), r.Key, r.ID, false)
		s.deliver("a", o)
		if holds := reserve(a, "retried", 2); isRolledBack {
			a.Store.Refund(s.now, holds)
		}
		s.do("isolate", []string{"a"})
		s.do("kill", []string{"d"}) // so that b and c are only half of the recent voters
		s.wait("4s")
		if got := a.parts[p].frozen().get().Confirmed; got != o.Msg.Round {
			t.Errorf("the fenced copy was last confirmed by message %d, want %d", got, o.Msg.Round)
		}
		reserve(s.holderOf(p), "retried", 3)
		s.do("repair", []string{"a"})
		s.wait("4s")
		for _, id := range []string{"confirmed", "retried"} {
			if got, err := s.holderOf(p).Store.Settle(s.now, p, &bucket.Settlement{Key: r.Key, ID: id, Cost: 1}); err != nil || !got.Known {
				t.Errorf("rolled back: %t; the settlement of %q: %+v, %v", isRolledBack, id, got, err)
			}
		}
		if got := s.takeAt(s.holderOf(p), p, bucket.Request{Key: r.Key, Limit: r.Limit}).Remaining; got != 8 {
			t.Errorf("rolled back: %t; %d tokens are left, want 8", isRolledBack, got)
		}
	}
}

// No replica has the sync changes of a node that serves alone.
func TestLoneHolderConfirmsBeyondAnyReplica(t *testing.T) {
	tc := newTestCluster(t, "a")
	a := tc.cores["a"]
	c := reserveSync(tc, a, "k", 0)
	if keeper, ok := c.Keeper(a); keeper != "" || !ok {
		t.Fatalf("the keeper is %q, %t", keeper, ok)
	}
	a.stopDeciding(tc.now)
	if got := a.parts[c.Partition].frozen().get().Confirmed; got != copies.Final {
		t.Errorf("the copy was last confirmed by message %d, want %d", got, copies.Final)
	}
}

// A full replica has what its holder confirmed alone, so a branch of it replaces unconfirmed attempts.
func TestFullReplicaHasLoneConfirmations(t *testing.T) {
	s := &scenarioCluster{testCluster: newTestCluster(t), bug: noBug, hosts: map[ring.Member]*scenarioHost{}}
	s.do("start", []string{"a"})
	s.wait("6s")
	a := s.cores["a"]
	for p := range a.parts {
		c := SyncChange{Partition: ring.Partition(p), Key: "k"}
		if keeper, ok := c.Keeper(a); keeper != "" || !ok {
			t.Fatalf("the keeper is %q, %t", keeper, ok)
		}
	}
	s.do("start", []string{"b"})
	s.wait("6s")
	p := heldBy(a)
	a.stopDeciding(s.now)
	replica := s.cores["b"].parts[p].replica.get().Base()
	if got := a.parts[p].frozen().get().Confirmed; got != replica.Seq {
		t.Errorf("the copy was last confirmed by message %d, want the replica's %d", got, replica.Seq)
	}
}

// A batch that is in flight when its holder is fenced still confirms its changes.
func TestConfirmationAfterFencingCounts(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	a := tc.cores["a"]
	c := reserveSync(tc, a, "k", 0)
	o, _ := a.Copy(tc.now, c.Partition, c.Key, c.ID, false)
	a.stopDeciding(tc.now)
	frozen := a.parts[c.Partition].frozen().edit()
	if frozen.Confirmed != copies.First {
		t.Errorf("before the reply, the copy was last confirmed by message %d", frozen.Confirmed)
	}
	if tc.deliver("a", o); frozen.Confirmed != o.Msg.Round {
		t.Errorf("the copy was last confirmed by message %d, want %d", frozen.Confirmed, o.Msg.Round)
	}
}

// Once a quorum knows the heir, from releases or from a watermark, a successor includes the fenced
// copy. Merging it would undo the successor's refunds and resets.
func TestKnownHeirHadAll(t *testing.T) {
	for name, forget := range map[string]func(a *announcement){
		"releases":    func(a *announcement) { a.hasQuorum = false },
		"a watermark": func(a *announcement) { a.hasQuorum, a.isKnown = true, false },
	} {
		a := newTestCluster(t, "a", "b", "c", "d", "e").cores["a"]
		p := heldBy(a)
		forget(a.parts[p].announcement.edit())
		a.stopHolding(p, stale)
		if !a.parts[p].frozen().get().heirHadAll {
			t.Errorf("after %s, the copy counts as ahead of its heir's", name)
		}
	}
}

// A quorum that knows one keeper learns nothing about another member's replica.
func TestAnnouncementLeadsOnlyToItsKeeper(t *testing.T) {
	keeper, other := &member{id: "a"}, &member{id: "b"}
	a := announcement{keeper: keeper, isKnown: true}
	if !a.leadsTo(keeper) || a.leadsTo(other) {
		t.Errorf("it leads to the keeper: %t, and to another member: %t", a.leadsTo(keeper), a.leadsTo(other))
	}
}
