package gossip

import (
	"iter"
)

// PairByID yields each ID's indexes in a and b, in order, with -1 where it is absent. Both lists must
// be sorted by unique ID.
func PairByID(a, b []Member) iter.Seq2[int, int] {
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
