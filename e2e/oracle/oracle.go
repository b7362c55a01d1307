// Package oracle judges any limiter by the observations of its clients. A limit has two halves. In every window of time,
// the limiter may admit at most burst plus rate times the window's length. And it may refuse a call only if one ideal
// bucket would refuse it. Under a sliding limit, the first half covers the windows that are shorter than its period.
//
// This package is for applications.
//
// A Ledger judges whole histories, which ReadHistory reads from files with one call on each line. For the calls of one
// key, Worst and WorstOf judge the first half, and Levels judges the second.
//
// It is part of the product: the commands noria judge and noria chaos use it, so it must not depend on test code.
//
// Clients cannot observe the moment of a decision, but only the times of the request and of the answer. If both are
// inside a window, the decision certainly was too. So the oracle reports no false violations, but requests that are only partly
// inside a window may hide a broken limit. In the same way, a refusal counts as wrong only if it is wrong for every
// possible moment of every decision.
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
	Returned time.Duration // after the answer came; not before Called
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

// Over returns the number of tokens by which w's cost exceeds what l and w's slack allow in a window of its length. It
// is 0 or less if the limit was kept. l must be valid, and a steady limit, a quota without refill, or a sliding limit whose
// period is longer than w.
func (w Window) Over(l bucket.Limit) int64 { return w.Cost - w.Allowed(l) }

// Allowed returns the largest cost that l and w's slack allow in a window of w's length.
func (w Window) Allowed(l bucket.Limit) int64 { return l.Burst + refilled(l, w.To-w.From) + w.Slack }

// refilled returns the whole tokens that l gains in a time. The result has an upper bound, which is far above any real
// cost.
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

// WorstOf is Worst with additional tokens: a window may exceed the limit by the slacks whose spans it overlaps with. If the
// argument touching is not nil, WorstOf considers only windows that overlap with that span; ok is false if there is none.
// l may also be a sliding limit, for which only windows shorter than its period count.
//
// For other limits, if there are no slacks and the span is nil, WorstOf equals Worst. Otherwise two products must be below 2^62: l's tokens
// times the nanoseconds from the first call to the last answer, and the sum of all costs times l's period.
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

	// The loop goes through the starts of windows, from the last to the first. For each end, debts has the tokens
	// admitted from the start to this end, minus the refill up to this end, and minus the slacks.
	per := period(l)
	debts := newDebts(len(ends), func(end int) int64 { return -l.Tokens * int64(ends[end]) })
	earliest, _ := slices.BinarySearch(ends, touching.From)
	most := int64(none)
	for i, a := range byCall {
		for len(byEnd) > 0 && byEnd[0].To >= a.Called {
			end, _ := slices.BinarySearch(ends, byEnd[0].From)
			debts.add(end, -byEnd[0].Tokens*per)
			byEnd = byEnd[1:]
		}
		end, _ := slices.BinarySearch(ends, a.Returned)
		debts.add(end, a.Cost*per)
		if a.Called > touching.To || i+1 < len(byCall) && byCall[i+1].Called == a.Called {
			continue // the window must include the next one too
		}
		first, _ := slices.BinarySearch(ends, a.Called)
		last := endsInReach(l, ends, a.Called)
		if first = max(first, earliest); first >= last {
			continue
		}
		debt, at := debts.most(first, last)
		debt += l.Tokens * int64(a.Called)
		if debt > most {
			most, worst, ok = debt, Window{From: a.Called, To: ends[at]}, true
		}
	}
	worst.Cost = Cost(admissions, worst.From, worst.To)
	worst.Slack = slackOf(slacks, worst)
	return worst, ok
}

// endsOf returns the times of the answers, sorted and without duplicates.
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

// Cost returns the total cost of the admissions whose call and answer are both in the interval [from, to].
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

// Supply returns the number of tokens, rounded down, that a bucket of l offers in the interval [0, until]. The bucket starts
// full. The supply is its burst plus its refill, and it gains no refill while it is full. Supply shows whether a limiter
// wastes tokens: when it denies a request for n tokens, it should have admitted more than the supply minus n.
//
// An admission's tokens count as taken at the time of its answer, so the bucket stays full for as long as possible. The
// requirements on l are those of Worst.
func Supply(l bucket.Limit, admissions []Admission, until time.Duration) int64 {
	per := period(l)
	full := l.Burst * per
	level, supply := full, full
	var now time.Duration
	gain := func(to time.Duration) {
		gained := min(l.Tokens*int64(to-now), full-level)
		level, supply, now = level+gained, supply+gained, to
	}
	for _, a := range slices.SortedFunc(slices.Values(admissions), func(a, b Admission) int { return cmp.Compare(a.Returned, b.Returned) }) {
		if a.Returned > until {
			break
		}
		gain(a.Returned)
		level -= a.Cost * per
	}
	gain(max(now, until))
	return supply / per
}
