package core

import (
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// delayHandoff intercepts the next handoff between two nodes.
func (tc *testCluster) delayHandoff(from, to ring.Member) (delayed Envelope) {
	tc.t.Helper()
	for end := tc.now + bucket.Instant(time.Second); delayed.Msg == nil; tc.now += bucket.Instant(time.Millisecond) {
		if tc.now > end {
			tc.t.Fatalf("%s hands nothing to %s", from, to)
		}
		for _, id := range sortedKeys(tc.cores) {
			tc.cores[id].Tick(tc.now)
			for _, o := range tc.cores[id].Outbox() {
				if delayed.Msg == nil && id == from && o.To == to && o.Msg.Kind == Handoff {
					delayed = o
					continue
				}
				tc.deliver(id, o)
			}
		}
	}
	return delayed
}

// wantHandedOver checks that id gets p without a failover.
func (tc *testCluster) wantHandedOver(id ring.Member, p ring.Partition) {
	tc.t.Helper()
	tc.settle()
	if !tc.cores[id].Holds(p) {
		tc.t.Errorf("the holders are %q; want %s for partition %d", tc.holders(), id, p)
	}
	if got := tc.cores[id].stats.counts.Moved[Promoted]; got > 0 {
		tc.t.Errorf("%s promoted %d partitions, want only handoffs", id, got)
	}
}

// In a rollout, each new ring voids the successor's claim. Going stale instead of resuming would
// leave the partition unserved until views converge, and force a failover.
func TestHolderResumesAfterRepeatedRejections(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "d")
	a, c := tc.cores["a"], tc.start("c", false)
	tc.setMembers("a", "b", "c", "d")
	first := tc.delayHandoff("a", "c")
	p := first.Msg.Parts[0].Partition
	changeView := func(isDraining bool) {
		tc.views["c"] = []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}, {ID: "c", Boot: 1}, {ID: "d", Boot: 1, Draining: isDraining}}
		tc.updateView("c")
	}

	// c's next claim outruns its rejection, so a resends.
	changeView(true)
	for _, o := range c.Outbox() {
		tc.deliver("c", o)
	}
	tc.deliver("a", first)

	// This time the rejection arrives before the next claim.
	changeView(false)
	isRepeated := false
	for _, o := range a.Outbox() {
		isRepeated = isRepeated || o.To == "c" && o.Msg.Kind == Handoff
		tc.deliver("a", o)
	}
	if !isRepeated {
		t.Fatal("a has not repeated the handoff")
	}
	if !a.Holds(p) {
		t.Errorf("after two rejections, the holders are %q; want a for partition %d", tc.holders(), p)
	}
	tc.wantHandedOver("c", p)
}

// A node may read a redirect long after it was sent, because it first waits for a slow member.
func TestLateRedirectKeepsRouteToResumedHolder(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	a, b, c := tc.cores["a"], tc.cores["b"], tc.start("c", false)
	tc.setMembers("a", "b", "c")
	handoff := tc.delayHandoff("a", "c")
	p := handoff.Msg.Parts[0].Partition
	receiver, term := a.Route(p)
	if receiver != "c" {
		t.Fatalf("a redirects to %q during the handoff, want c", receiver)
	}

	// c rejects the handoff, and b hears from a that it has resumed.
	c.parts[p].voidClaim()
	tc.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Claim }
	tc.deliver("a", handoff)
	tc.advance(time.Second)
	if holder, _ := b.Route(p); holder != "a" || !a.Holds(p) {
		t.Fatalf("b routes to %q and the holders are %q, want a for partition %d", holder, tc.holders(), p)
	}

	b.RecordRedirect(p, receiver, term)
	if holder, _ := b.Route(p); holder != "a" {
		t.Errorf("after the late redirect, b routes to %q, want a", holder)
	}
}

// Draining a holder that was already replaced changes no ring.
func TestDrainingOffTheRingKeepsClaims(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "d")
	c := tc.start("c", false)
	setViews := func(isDraining bool) {
		members := []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}, {ID: "c", Boot: 1}, {ID: "d", Boot: 1, Draining: isDraining}}
		for id, core := range tc.cores {
			heirs := []ring.Member{"a"}
			if id == "a" {
				heirs = []ring.Member{"b"}
			}
			core.View(tc.now, View{Members: members, Table: tc.tables.table([]ring.Member{"a", "b", "c"}), Heirs: tc.tables.table(heirs)})
		}
	}
	setViews(false)
	handoff := tc.delayHandoff("a", "c")
	p := handoff.Msg.Parts[0].Partition

	setViews(true)
	tc.deliver("a", handoff)
	if !c.Holds(p) {
		t.Errorf("the holders are %q; want c for partition %d", tc.holders(), p)
	}
	tc.wantHandedOver("c", p)
	if !tc.cores["d"].Drained() {
		t.Errorf("d still has %d partitions", tc.cores["d"].Has())
	}
}

func TestFencedTargetRejectsHandoff(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "d")
	a, c := tc.cores["a"], tc.start("c", false)
	tc.setMembers("a", "b", "c", "d")
	handoff := tc.delayHandoff("a", "c")
	p := handoff.Msg.Parts[0].Partition

	delete(tc.cores, "c") // its process stalls
	tc.advance(c.Fence + 100*time.Millisecond)
	if c.IsDeciding(tc.now) {
		t.Fatal("c still decides")
	}
	tc.cores["c"] = c
	tc.deliver("a", handoff)
	if !a.Holds(p) {
		t.Errorf("the holders are %q; want a for partition %d", tc.holders(), p)
	}
	tc.wantHandedOver("c", p)
}

// A sender that has missed the reply repeats its handoff for the next claim. After a restart, it may
// have other buckets at that term.
func TestRepeatedHandoffUndoesNoReset(t *testing.T) {
	for _, hasRestarted := range []bool{false, true} {
		tc := newTestCluster(t, "a", "b", "d")
		tc.spendAll("k")
		c := tc.start("c", false)
		tc.setMembers("a", "b", "c", "d")
		msg := tc.delayHandoff("a", "c").Msg
		c.Receive(tc.now, "a", msg)
		p := int(msg.Parts[0].Partition)
		if err := c.Store.Reset(p, "k"); err != nil {
			t.Fatal(err)
		}

		const round = 1000
		c.parts[p].claimRound = round
		for i := range msg.Parts {
			msg.Parts[i].Round = round
		}
		if hasRestarted {
			c.members["a"].boot++
			msg.Boot++
		}
		r := c.Receive(tc.now, "a", msg)
		d := tc.takeAt(c, p, bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 1})
		if isBack := !d.Allowed; isBack != hasRestarted || !slices.Contains(r.Taken, ring.Partition(p)) {
			t.Errorf("with a restart %t: the spend is back: %t, and the reply lists %v", hasRestarted, isBack, r.Taken)
		}
	}
}
