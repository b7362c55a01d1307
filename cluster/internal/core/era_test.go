package core

import (
	"testing"
	"time"

	"github.com/noriahq/noria/ring"
)

// The halves of a split brain split again, long after they have stopped counting each other. Each of
// the four nodes still starts an era of its own, so that a merge sums their spend.
func TestNestedSplitsChooseDistinctEras(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "d")
	separate := func(sides ...[]ring.Member) {
		for _, side := range sides {
			before := tc.views[side[0]]
			tc.setMembers(side...)
			for _, id := range side {
				for _, m := range before {
					tc.cores[id].MarkExited(tc.now, Incarnation{ID: m.ID, Boot: m.Boot}) // ignored for members
				}
			}
		}
	}
	separate([]ring.Member{"a", "d"}, []ring.Member{"b", "c"})
	tc.advance(15 * time.Second)
	if tc.cores["a"].minority.isActive {
		t.Fatal("the first split still counts")
	}
	separate([]ring.Member{"a"}, []ring.Member{"b"}, []ring.Member{"c"}, []ring.Member{"d"})
	chosenBy := map[Term]ring.Member{}
	for id, c := range tc.cores {
		era := c.newEra(tc.now, 1).era()
		if other, isTaken := chosenBy[era]; isTaken {
			t.Errorf("%s and %s both choose era %d", id, other, era)
		}
		chosenBy[era] = id
	}
}
