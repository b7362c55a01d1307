package gossip

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/ring"
)

func TestByID(t *testing.T) {
	list := func(ids string) (members []Member) {
		for _, id := range ids {
			members = append(members, Member{ID: ring.Member(id)})
		}
		return members
	}
	for _, c := range []struct {
		a, b string
		want [][2]int
	}{
		{"", "", nil},
		{"a", "", [][2]int{{0, -1}}},
		{"", "a", [][2]int{{-1, 0}}},
		{"acde", "bcf", [][2]int{{0, -1}, {-1, 0}, {1, 1}, {2, -1}, {3, -1}, {-1, 2}}},
	} {
		var got [][2]int
		for i, j := range PairByID(list(c.a), list(c.b)) {
			got = append(got, [2]int{i, j})
		}
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("%q and %q (-want +got):\n%s", c.a, c.b, diff)
		}
	}
}
