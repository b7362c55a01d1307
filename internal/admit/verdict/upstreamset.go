package verdict

import (
	"iter"
	"math/bits"
)

// MaxUpstreams bounds the upstreams of a route.
const MaxUpstreams = 100

// A UpstreamSet has indexes below Max. The zero value is empty.
type UpstreamSet struct{ low, high uint64 }

// UpstreamSetOf returns the set of only i.
func UpstreamSetOf(i int) UpstreamSet {
	if i < 64 {
		return UpstreamSet{low: 1 << i}
	}
	return UpstreamSet{high: 1 << (i - 64)}
}

// UpstreamsBelow returns the set of 0 to n-1.
func UpstreamsBelow(n int) UpstreamSet { return UpstreamSet{1<<n - 1, 1<<max(n-64, 0) - 1} }

// UpstreamsFromMask returns the set of mask's bits.
func UpstreamsFromMask(mask uint64) UpstreamSet { return UpstreamSet{low: mask} }

// Union returns the indexes in s or o.
func (s UpstreamSet) Union(o UpstreamSet) UpstreamSet {
	return UpstreamSet{s.low | o.low, s.high | o.high}
}

// Intersect returns the indexes in both s and o.
func (s UpstreamSet) Intersect(o UpstreamSet) UpstreamSet {
	return UpstreamSet{s.low & o.low, s.high & o.high}
}

// Minus returns the indexes in s, but not in o.
func (s UpstreamSet) Minus(o UpstreamSet) UpstreamSet {
	return UpstreamSet{s.low &^ o.low, s.high &^ o.high}
}

// IsEmpty reports whether s has no index.
func (s UpstreamSet) IsEmpty() bool { return s == UpstreamSet{} }

// Has reports whether s has i.
func (s UpstreamSet) Has(i int) bool { return !s.Intersect(UpstreamSetOf(i)).IsEmpty() }

// Len returns the number of indexes.
func (s UpstreamSet) Len() int { return bits.OnesCount64(s.low) + bits.OnesCount64(s.high) }

// First returns the lowest index, or more than Max if s is empty.
func (s UpstreamSet) First() int {
	if s.low != 0 {
		return bits.TrailingZeros64(s.low)
	}
	return 64 + bits.TrailingZeros64(s.high)
}

// All yields the indexes in ascending order.
func (s UpstreamSet) All() iter.Seq[int] {
	return func(yield func(int) bool) {
		for rest := s; !rest.IsEmpty() && yield(rest.First()); {
			rest = rest.Minus(UpstreamSetOf(rest.First()))
		}
	}
}

// Nth returns the member that has n members below it. n must be less than Len.
func (s UpstreamSet) Nth(n int) int {
	for range n {
		s = s.Minus(UpstreamSetOf(s.First()))
	}
	return s.First()
}
