package core

import (
	"fmt"
	"slices"
	"testing"

	"github.com/noriahq/noria/ring"
)

// A partition moves to b and back, and then b's claim arrives again. The resulting handoff is no
// duplicate of the first. If b acknowledged it, a would give up buckets that b has not imported.
func TestHandoffForDelayedClaimIsRejected(t *testing.T) {
	for _, protocol := range []uint32{8, 9} {
		t.Run(fmt.Sprint("version ", protocol), func(t *testing.T) {
			tc := newTestClusterOf(t, protocol, "a", "b")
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
			a.Tell(tc.now, "b", claim)
			tc.settle()
			if got := tc.holders()[p]; got != 'a' {
				t.Fatalf("the holder of partition %d is %c, want a", p, got)
			}

			setTarget("b", b)
			if !b.Holds(ring.Partition(p)) || tc.takeTokens(p, "quota", 5) || !tc.takeTokens(p, "quota", 4) {
				t.Error("expected b to hold the quota, with 4 tokens left")
			}
		})
	}
}
