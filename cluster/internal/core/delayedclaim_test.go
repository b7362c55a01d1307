package core

import (
	"slices"
	"testing"

	"github.com/noriahq/noria/ring"
)

// A partition moves to b and back, and then b's claim arrives again. The resulting handoff is no
// duplicate of the first. If b acknowledged it, a would give up buckets that b has not imported.
func TestHandoffForDelayedClaimIsRejected(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	a, b := tc.cores["a"], tc.cores["b"]
	p := slices.IndexFunc(a.parts, func(q partition) bool { return q.state == holding })
	setTarget := func(target ring.Member, at ...*Core) {
		for _, c := range at {
			c.View(tc.now, View{Members: tc.views[c.Self], Table: tc.tables.table([]ring.Member{target})})
		}
		tc.settle()
	}
	var claim *Message
	tc.drop = func(from, _ ring.Member, m *Message) bool {
		if from == "b" && m.Kind == Claim && slices.Contains(m.Wanted, ring.Partition(p)) && !b.Holds(ring.Partition(p)) {
			claim = m
		}
		return false
	}
	setTarget("b", a, b)
	setTarget("a", a, b)
	tc.takeTokens(p, "quota", 6)

	setTarget("b", a)
	a.Receive(tc.now, "b", claim)
	tc.settle()
	if got := tc.holders()[p]; got != 'a' {
		t.Fatalf("the holder of partition %d is %c, want a", p, got)
	}

	setTarget("b", b)
	if !b.Holds(ring.Partition(p)) || tc.takeTokens(p, "quota", 5) || !tc.takeTokens(p, "quota", 4) {
		t.Error("expected b to hold the quota, with 4 tokens left")
	}
}

// A handoff whose reply was lost is acknowledged again, even if its claim has since become void.
func TestRetriedHandoffIsAcknowledgedAfterViewChange(t *testing.T) {
	tc := newTestCluster(t, "a")
	b := tc.start("b", false)
	var handoff *Message
	tc.drop = func(_, _ ring.Member, m *Message) bool {
		if m.Kind == Handoff && handoff == nil {
			handoff = &Message{Kind: Handoff, Boot: m.Boot, Epoch: m.Epoch, Parts: slices.Clone(m.Parts)}
		}
		return false
	}
	tc.setMembers("a", "b")
	tc.settle()
	p := handoff.Parts[0].Partition
	b.parts[p].voidClaim()
	if r := b.Receive(tc.now, "a", handoff); !slices.Contains(r.Taken, p) {
		t.Errorf("b responds to the retry for partition %d with %+v, want an acknowledgment", p, r)
	}
}

func TestHandoffCoversOnlyEarlierCopiesOfItsSenderAndClaim(t *testing.T) {
	accepted := handoffID{round: 5, sender: 2, boot: 1, term: 8}
	for id, want := range map[handoffID]bool{
		accepted:                                 true,
		{round: 5, sender: 2, boot: 1, term: 7}:  true,
		{round: 5, sender: 2, boot: 1, term: 10}: false,
		{round: 5, sender: 3, boot: 1, term: 8}:  false,
		{round: 6, sender: 2, boot: 1, term: 8}:  false,
	} {
		if got := id.isCoveredBy(accepted); got != want {
			t.Errorf("%+v is covered: %t, want %t", id, got, want)
		}
	}
	if (handoffID{}).isCoveredBy(handoffID{}) {
		t.Error("a handoff without a claim counts as accepted")
	}
}
