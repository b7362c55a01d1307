// Package oracle verifies any rate limiter from its clients' observations. It detects
// over-admission: more than burst + rate × length in any time window (for a sliding limit, any
// shorter than its period). It also detects false rejections: those that one ideal bucket would not
// make.
//
// This package is for applications. It also serves "noria judge" and noria chaos, so it must not
// depend on test code.
//
// A Ledger verifies whole histories from ReadHistory. For one key, Worst and WorstOf find
// over-admission, and Levels finds false rejections.
//
// Clients know only that a decision fell between request and response. So a call counts in a window
// only if both are inside, and a rejection is false only if no timing of the decisions justifies
// it. The oracle may miss violations, but reports no false ones.
package oracle

import (
	"cmp"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// An Admission is one admitted request. Called and Returned are readings of one monotonic clock.
type Admission struct {
	Called   time.Duration // before the request was sent
	Returned time.Duration // after the response came; not before Called
	Cost     int64         // tokens
}

// A Window is a span of time, including both ends, with the cost that was certainly admitted in it.
type Window struct {
	From, To time.Duration
	Cost     int64 // tokens
	Slack    int64 // additional tokens that are allowed in it
}

// String describes w.
func (w Window) String() string {
	return fmt.Sprintf("%d tokens in %v from %v on", w.Cost, w.To-w.From, w.From)
}

// Over returns w.Cost minus w.Allowed(l), which is positive for a violation. l must be a valid
// steady limit, quota without refill, or sliding limit with a period longer than w.
func (w Window) Over(l bucket.Limit) int64 { return w.Cost - w.Allowed(l) }

// Allowed returns the largest cost that l and w's slack allow in a window of w's length.
func (w Window) Allowed(l bucket.Limit) int64 { return l.Burst + refilled(l, w.To-w.From) + w.Slack }

// refilled returns the whole tokens that l gains in a time, saturating far above any real cost.
func refilled(l bucket.Limit, in time.Duration) int64 {
	hi, lo := bits.Mul64(uint64(l.Tokens), uint64(in))
	per := uint64(period(l))
	if hi >= per {
		return math.MaxInt64 / 4
	}
	whole, _ := bits.Div64(hi, lo, per)
	return int64(min(whole, math.MaxInt64/4))
}

// A Slack is a number of additional tokens that are allowed in all windows that overlap with a span.
type Slack struct {
	From, To time.Duration // including both ends
	Tokens   int64         // 0 or more
}

// A Span is a span of time, including both ends.
type Span struct{ From, To time.Duration }

// WorstOf is Worst, but a window may exceed the limit by the slacks that it overlaps. If touching
// is not nil, only windows that overlap it count; ok is false if there is none. For a sliding
// limit, only windows shorter than its period count.
//
// With slacks, touching or a sliding limit, two products must be below 2^62: l's tokens times the
// history's length in nanoseconds, and the total cost times l's period.
func WorstOf(l bucket.Limit, admissions []Admission, slacks []Slack, touching *Span) (worst Window, ok bool) {
	if len(admissions) == 0 {
		return Window{}, false
	}
	if len(slacks) == 0 && touching == nil && l.Window != bucket.Sliding {
		return Worst(l, admissions), true
	}
	if touching == nil {
		touching = &Span{From: math.MinInt64, To: math.MaxInt64}
	}
	byCall := slices.SortedFunc(slices.Values(admissions), func(a, b Admission) int { return -cmp.Compare(a.Called, b.Called) })
	byEnd := slices.SortedFunc(slices.Values(slacks), func(a, b Slack) int { return -cmp.Compare(a.To, b.To) })
	ends := endsOf(admissions)

	// Iterate over window starts, last to first. For each end, tree has the tokens admitted since
	// the start, minus the refill up to that end and the slacks.
	per := period(l)
	tree := newMaxTree(len(ends), func(end int) int64 { return -l.Tokens * int64(ends[end]) })
	earliest, _ := slices.BinarySearch(ends, touching.From)
	most := int64(negInf)
	for i, a := range byCall {
		for len(byEnd) > 0 && byEnd[0].To >= a.Called {
			end, _ := slices.BinarySearch(ends, byEnd[0].From)
			tree.add(end, -byEnd[0].Tokens*per)
			byEnd = byEnd[1:]
		}
		end, _ := slices.BinarySearch(ends, a.Returned)
		tree.add(end, a.Cost*per)
		if a.Called > touching.To || i+1 < len(byCall) && byCall[i+1].Called == a.Called {
			continue // the window must include the next one too
		}
		first, _ := slices.BinarySearch(ends, a.Called)
		last := endsInReach(l, ends, a.Called)
		if first = max(first, earliest); first >= last {
			continue
		}
		consumed, at := tree.maxIn(first, last)
		consumed += l.Tokens * int64(a.Called)
		if consumed > most {
			most, worst, ok = consumed, Window{From: a.Called, To: ends[at]}, true
		}
	}
	worst.Cost = Cost(admissions, worst.From, worst.To)
	worst.Slack = slackOf(slacks, worst)
	return worst, ok
}

// endsOf returns the times of the responses, sorted and without duplicates.
func endsOf(admissions []Admission) []time.Duration {
	ends := make([]time.Duration, len(admissions))
	for i, a := range admissions {
		ends[i] = a.Returned
	}
	slices.Sort(ends)
	return slices.Compact(ends)
}

// slackOf returns the sum of the slacks that overlap with w.
func slackOf(slacks []Slack, w Window) int64 {
	var sum int64
	for _, s := range slacks {
		if s.From <= w.To && s.To >= w.From {
			sum += s.Tokens
		}
	}
	return sum
}

// Cost returns the total cost of the admissions whose call and response are both in the interval [from, to].
func Cost(admissions []Admission, from, to time.Duration) int64 {
	var sum int64
	for _, a := range admissions {
		if a.Called >= from && a.Returned <= to {
			sum += a.Cost
		}
	}
	return sum
}

// period returns the refill period of l in nanoseconds, or 1 if l has no refill.
func period(l bucket.Limit) int64 {
	if l.Tokens == 0 {
		return 1
	}
	return max(1, int64(l.Per))
}
