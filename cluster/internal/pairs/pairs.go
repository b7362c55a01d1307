// Package pairs compares two sorted lists of members in one pass. Each node does that for each change of the members.
package pairs

import (
	"iter"

	"github.com/noriahq/noria/cluster/gossip"
)

// ByID yields, for each ID in either list and in order, its index in a and its index in b. The index is -1 for a list that lacks
// the ID. Both lists must be sorted by ID, and have no ID twice.
func ByID(a, b []gossip.Member) iter.Seq2[int, int] {
	return func(yield func(int, int) bool) {
		for i, j := 0, 0; i < len(a) || j < len(b); {
			inA, inB := -1, -1
			switch {
			case i < len(a) && j < len(b) && a[i].ID == b[j].ID:
				inA, inB, i, j = i, j, i+1, j+1
			case j == len(b) || i < len(a) && a[i].ID < b[j].ID:
				inA, i = i, i+1
			default:
				inB, j = j, j+1
			}
			if !yield(inA, inB) {
				return
			}
		}
	}
}
