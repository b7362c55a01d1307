package oracle

import (
	"cmp"
	"math/bits"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// Worst returns the window of admissions that exceeds l most, or comes nearest to it; of several such windows it
// returns the shortest. Without admissions it returns the zero Window. l must be valid, and a steady limit or a quota
// without refill. Worst sorts the admissions and then goes over them once.
//
// The excess of a window [s, e] is the cost of the calls inside, minus r*(e-s). The sweep goes through the ends e in
// order. For each start s it keeps a sum: the cost of the calls that began at s or later, plus r*s. The start with the
// largest sum has the worst window that ends at e. A call adds its cost to all starts up to its own beginning, so an
// earlier start gains whatever a later one does. So a start can never win again once an earlier start has a larger sum, and is
// dropped. Therefore the sums of the remaining starts increase, and the last start is always the best. Each call changes only one
// difference between neighbours, or drops some starts.
func Worst(l bucket.Limit, admissions []Admission) Window {
	if len(admissions) == 0 {
		return Window{}
	}
	byEnd := slices.SortedFunc(slices.Values(admissions), func(a, b Admission) int { return cmp.Compare(a.Returned, b.Returned) })
	s := newStarts(l, admissions)
	var worst Window
	most, found := wide{}, false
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
	ahead []wide          // by start: its sum minus that of the previous kept start; not negative
	next  []int32         // by start: the next kept start
	kept  []int32         // by start: itself if it is kept, or else an earlier start; the chain ends at the previous kept start
	last  int32           // the last kept start; -1 if there is none
	sum   wide            // sum of the last kept start
	count int             // number of starts that were opened
}

func newStarts(l bucket.Limit, admissions []Admission) *starts {
	at := make([]time.Duration, len(admissions))
	for i, a := range admissions {
		at[i] = a.Called
	}
	slices.Sort(at)
	at = slices.Compact(at)
	return &starts{limit: l, at: at, ahead: make([]wide, len(at)), next: make([]int32, len(at)), kept: make([]int32, len(at)), last: -1}
}

// refill returns the refill of the limit from the first start until the given time.
func (s *starts) refill(until time.Duration) wide {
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
		cost = wide{}.minus(s.ahead[next]) // the rest of the cost applies to the starts after next
		s.kept[next] = start
		if next == s.last {
			s.last = start
		} else {
			s.next[start] = s.next[next]
		}
	}
	s.sum = s.sum.plus(cost)
}

// find returns the last kept start up to i. It shortens the path for later calls.
func (s *starts) find(i int32) int32 {
	for s.kept[i] != i {
		s.kept[i] = s.kept[s.kept[i]]
		i = s.kept[i]
	}
	return i
}

// A wide is a signed integer of 128 bits. The product of tokens and nanoseconds may not fit into 64 bits: a million
// tokens a day, for a day, are 2^66.
type wide struct {
	hi int64
	lo uint64
}

// times returns a * b. Both must not be negative.
func times(a, b int64) wide {
	hi, lo := bits.Mul64(uint64(a), uint64(b))
	return wide{int64(hi), lo}
}

func (w wide) plus(o wide) wide {
	lo, carry := bits.Add64(w.lo, o.lo, 0)
	return wide{w.hi + o.hi + int64(carry), lo}
}

func (w wide) minus(o wide) wide {
	lo, borrow := bits.Sub64(w.lo, o.lo, 0)
	return wide{w.hi - o.hi - int64(borrow), lo}
}

// isNegative reports whether w is negative.
func (w wide) isNegative() bool { return w.hi < 0 }
