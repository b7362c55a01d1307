package verdict

import (
	"slices"
	"testing"
)

func TestEveryRange(t *testing.T) {
	for from := range MaxUpstreams {
		for to := from + 1; to <= MaxUpstreams; to++ {
			var want []int
			var built UpstreamSet
			for i := from; i < to; i++ {
				want, built = append(want, i), built.Union(UpstreamSetOf(i))
			}
			s := UpstreamsBelow(to).Minus(UpstreamsBelow(from))
			if s != built || !slices.Equal(slices.Collect(s.All()), want) || s.Len() != len(want) || s.Has(to) || !s.Has(from) {
				t.Fatalf("%d to %d has %v", from, to, slices.Collect(s.All()))
			}
		}
	}
}
