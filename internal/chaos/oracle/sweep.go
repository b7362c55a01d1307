package oracle

import (
	"cmp"
	"math/bits"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// Worst returns the shortest window that most exceeds, or comes closest to, l, or the zero Window
// without admissions. l must be a valid steady limit or quota without refill.
//
// The excess of [s, e] is the cost inside minus r*(e-s). Worst sweeps the sorted ends once, and
// keeps a sum per start s: the cost of the calls since s, plus r*s. The largest sum gives the worst
// window ending at e. An earlier start gains whatever a later one does, so a start is dropped once
// an earlier one overtakes it. The remaining sums therefore increase, the last is the best, and
// each call changes one difference between neighbors or drops starts.
func Worst(l bucket.Limit, admissions []Admission) Window {
	if len(admissions) == 0 {
		return Window{}
	}
	byEnd := slices.SortedFunc(slices.Values(admissions), func(a, b Admission) int { return cmp.Compare(a.Returned, b.Returned) })
	s := newStarts(l, admissions)
	var worst Window
	most, found := int128{}, false
	for _, a := range byEnd {
		s.open(a.Returned)
		s.add(a)
		excess := s.sum.minus(s.refill(a.Returned))
		if !found || most.minus(excess).isNegative() {
			most, found = excess, true
			worst = Window{From: s.at[s.last], To: a.Returned}
		}
	}
	worst.Cost = Cost(admissions, worst.From, worst.To)
	return worst
}

// starts has the starts of windows that may still be the worst. Sums are in tokens times the limit's period.
type starts struct {
	limit bucket.Limit
	at    []time.Duration // the beginnings of all calls, sorted and without duplicates
	ahead []int128        // by start: its sum minus that of the previous kept start; not negative
	next  []int32         // by start: the next kept start
	kept  []int32         // by start: itself if it is kept, or else an earlier start; the chain ends at the previous kept start
	last  int32           // the last kept start; -1 if there is none
	sum   int128          // sum of the last kept start
	count int             // number of starts that were opened
}

func newStarts(l bucket.Limit, admissions []Admission) *starts {
	at := make([]time.Duration, len(admissions))
	for i, a := range admissions {
		at[i] = a.Called
	}
	slices.Sort(at)
	at = slices.Compact(at)
	return &starts{limit: l, at: at, ahead: make([]int128, len(at)), next: make([]int32, len(at)), kept: make([]int32, len(at)), last: -1}
}

// refill returns the refill of the limit from the first start until the given time.
func (s *starts) refill(until time.Duration) int128 {
	return times(s.limit.Tokens, int64(until-s.at[0]))
}

// open adds the starts up to the given time. No call that began later has ended yet.
func (s *starts) open(now time.Duration) {
	for ; s.count < len(s.at) && s.at[s.count] <= now; s.count++ {
		i := int32(s.count)
		sum := s.refill(s.at[i])
		ahead := sum.minus(s.sum)
		if s.last >= 0 && ahead.isNegative() {
			s.kept[i] = s.last
			continue
		}
		if s.last >= 0 {
			s.next[s.last] = i
		}
		s.kept[i], s.ahead[i], s.last, s.sum = i, ahead, i, sum
	}
}

// add adds the cost of a, which has ended, to all starts up to its beginning.
func (s *starts) add(a Admission) {
	i, _ := slices.BinarySearch(s.at, a.Called)
	start := s.find(int32(i))
	cost := times(a.Cost, period(s.limit))
	for start != s.last {
		next := s.next[start]
		s.ahead[next] = s.ahead[next].minus(cost)
		if !s.ahead[next].isNegative() {
			return // the following sums do not change
		}
		cost = int128{}.minus(s.ahead[next]) // the rest of the cost applies to the starts after next
		s.kept[next] = start
		if next == s.last {
			s.last = start
		} else {
			s.next[start] = s.next[next]
		}
	}
	s.sum = s.sum.plus(cost)
}

// find returns the last kept start up to i, with path compression.
func (s *starts) find(i int32) int32 {
	for s.kept[i] != i {
		s.kept[i] = s.kept[s.kept[i]]
		i = s.kept[i]
	}
	return i
}

// An int128 holds tokens times nanoseconds: a million tokens for a day are 2^66.
type int128 struct {
	hi int64
	lo uint64
}

// times returns a * b. Both must not be negative.
func times(a, b int64) int128 {
	hi, lo := bits.Mul64(uint64(a), uint64(b))
	return int128{int64(hi), lo}
}

func (w int128) plus(o int128) int128 {
	lo, carry := bits.Add64(w.lo, o.lo, 0)
	return int128{w.hi + o.hi + int64(carry), lo}
}

func (w int128) minus(o int128) int128 {
	lo, borrow := bits.Sub64(w.lo, o.lo, 0)
	return int128{w.hi - o.hi - int64(borrow), lo}
}

func (w int128) isNegative() bool { return w.hi < 0 }
