package core

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
)

// newUnjoinedCore returns the Core of node a, with one partition and no view.
func newUnjoinedCore(t *testing.T) *Core {
	t.Helper()
	newStore := func() *store.Store {
		s, err := store.New(store.Config{Partitions: 1})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	n, err := New(Config{Self: "a", Boot: 1, Store: newStore(), Replicas: newStore(), Partitions: 1})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// A missing member measures its fence on its own clock, which may be 3% slower.
func TestFailoverWaitAllowsForClockDrift(t *testing.T) {
	const now = bucket.Instant(time.Minute)
	n, peers := newUnjoinedCore(t), []quorum.Peer{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}}
	n.roster.View(now, peers)
	n.awaitFence(now, &member{id: "b", respondedAt: now})
	n.roster.View(now, peers[:1])
	for percent, want := range map[int]bool{99: true, 103: true, 110: false} {
		if got := n.roster.OthersMayDecide(now + bucket.Instant(n.Fence*time.Duration(percent)/100)); got != want {
			t.Errorf("after %d%% of the fence: OthersMayDecide = %t, want %t", percent, got, want)
		}
	}
}

// A delayed refund must not erase the spend that overtook it.
func TestOnlyOrderedRefundLowersReplica(t *testing.T) {
	spend := store.State{Key: "k", Limit: bucket.MustParseLimit("1/s burst 10"), Debt: 8}
	refund := spend
	refund.Debt = 2
	for ordered, want := range map[bool]int64{true: refund.Debt, false: spend.Debt} {
		n, refundSeq := newUnjoinedCore(t), uint64(1)
		if ordered {
			refundSeq = 3
		}
		n.replicas.apply(0, 0, &Parcel{Term: 1, Changes: []store.Change{{State: spend}}}, 2, true)
		n.replicas.apply(0, 0, &Parcel{Term: 1, Changes: []store.Change{{State: refund, Replaces: true}}}, refundSeq, ordered)
		if got := n.Replicas.Export(0, 0); len(got) != 1 || got[0].Debt != want {
			t.Errorf("ordered %t: the replica has %+v, want a debt of %d", ordered, got, want)
		}
	}
}

// A new holder may not know the old deadline, so a renewal can shorten a lease.
func TestLeaseEndsAtDeadlineOfLastRenewal(t *testing.T) {
	const sent = bucket.Instant(LeaseFor / 4)
	for _, d := range []time.Duration{LeaseFor / 4, LeaseFor} {
		var l Lease
		l.OnResponse(0, 0, 10, LeaseFor)
		l.OnResponse(sent, l.Report(sent), 10, d)
		_, _, before := l.Spend(sent+bucket.Instant(d)-1, 1)
		_, _, after := l.Spend(sent+bucket.Instant(d), 1)
		if !before || after {
			t.Errorf("renewed for %v: Spend = %t before the deadline and %t at it, want true and false", d, before, after)
		}
	}
}
