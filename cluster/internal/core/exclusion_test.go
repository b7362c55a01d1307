package core

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// In an even split brain, each side removes its second voter with a quorum of the remaining three. A
// node that adopts that set before it has evidence of the exit still counts its spend separately.
func TestSplitSumsSpendIfVoterSetOutrunsExitEvidence(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "d")
	spendEverywhere := func(cost int64) {
		for _, c := range tc.cores {
			for p := range simPartitions {
				if c.parts[p].state != holding {
					continue
				}
				d, err := c.Store.Take(tc.now, p, &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: cost})
				if err != nil || !d.Allowed {
					t.Fatalf("%s rejects partition %d: %+v, %v", c.Self, p, d, err)
				}
			}
		}
		tc.advance(time.Second)
	}
	// The coordinator sees both exits. Its peer has the second voter in view until that is removed.
	separate := func(coordinator, peer, first, second ring.Member) {
		tc.views[peer] = []Member{{ID: coordinator, Boot: 1}, {ID: peer, Boot: 1}, {ID: second, Boot: 1}}
		tc.views[coordinator] = tc.views[peer]
		for _, id := range []ring.Member{coordinator, peer} {
			tc.updateView(id)
			tc.cores[id].MarkExited(tc.now, Incarnation{ID: first, Boot: 1})
		}
		tc.advance(100 * time.Millisecond)
		tc.views[coordinator] = tc.views[peer][:2]
		tc.updateView(coordinator)
		tc.cores[coordinator].MarkExited(tc.now, Incarnation{ID: second, Boot: 1})
		tc.advance(100 * time.Millisecond)
		if size := tc.cores[peer].Size(); size != 2 {
			t.Fatalf("%s counts %d voters, want 2", peer, size)
		}
		tc.setMembers(coordinator, peer)
		tc.cores[peer].MarkExited(tc.now, Incarnation{ID: second, Boot: 1})
	}

	spendEverywhere(1)
	tc.split([]ring.Member{"a", "c"}, []ring.Member{"b", "d"})
	separate("a", "c", "b", "d")
	separate("b", "d", "a", "c")
	tc.settle()
	spendEverywhere(3)
	tc.drop = nil
	tc.setMembers("a", "b", "c", "d")
	tc.advance(10 * time.Second)
	for p := range simPartitions {
		if !tc.takeTokens(p, "k", 3) || tc.takeTokens(p, "k", 1) {
			t.Errorf("partition %d does not have exactly 3 tokens left", p)
		}
	}
}
