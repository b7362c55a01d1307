package oracle

import (
	"cmp"
	"math/bits"
	"slices"
	"sort"
	"time"

	"github.com/noriahq/noria/bucket"
)

// Forever is the end of a Charge that may happen at any later time, or of a slot that may never be free again.
const Forever = unseen

// A Charge is an amount that a bucket may have lost at one moment between From and To, including both. Under a
// concurrency limit, the slots may have been in use for all of that time. Under a sliding limit, Refill delays the
// return of all tokens that may be missing then.
type Charge struct {
	From, To time.Duration
	Cost     int64         // tokens, 0 or more
	Refill   time.Duration // the tokens that the rate refills in this time are lost too; 0 or more
}

// The minimum burst, and rate per second, of a limit that may be leased.
const (
	minLeaseBurst = 100
	minLeaseRate  = 32
)

// Tolerance returns how much refill time a limiter may lack when it rejects a call. It is one
// second for limits that may be leased (steady, at least 32/s, burst at least 100, no queue), and
// otherwise 0.
func Tolerance(l bucket.Limit) time.Duration {
	if l.Window == bucket.None && l.Queue == 0 && l.Burst >= minLeaseBurst && refilled(l, time.Second) >= minLeaseRate {
		return time.Second
	}
	return 0
}

// Levels has the lowest possible token count of an initially full, ideal bucket at each moment,
// over all orderings of its charges.
//
// The consumed tokens at t are the maximum, over earlier s, of the cost charged in [s, t] minus the
// refill. They peak if every charge comes as late as possible without passing t. They are then the
// charges still open at t, plus what remains consumed of the others, each charged at its To.
type Levels struct {
	limit    bucket.Limit
	capacity int128  // the burst without the tolerance, in tokens times the limit's period
	steps    []step  // sorted by time
	least    []int64 // a segment tree of minimums; its second half has the spare tokens at each step
}

// A step has the maximum consumed tokens just after a charge opens or closes.
type step struct {
	at           time.Duration
	open, closed int128
	closes       bool
}

// NewLevels returns the levels for a valid limit l, less its refill during tolerance. For skew, see
// Ledger.Skew.
func NewLevels(l bucket.Limit, charges []Charge, tolerance, skew time.Duration) (*Levels, error) {
	charges, err := untilWindowEnds(l, charges, skew)
	if err != nil {
		return nil, err
	}
	v := &Levels{limit: l, capacity: times(l.Burst, period(l)).minus(times(l.Tokens, int64(tolerance)))}
	v.addSteps(charges)
	n := len(v.steps)
	v.least = make([]int64, 2*n)
	for i, s := range v.steps {
		v.least[n+i] = v.spareAt(s, s.at)
	}
	for i := n - 1; i > 0; i-- {
		v.least[i] = min(v.least[2*i], v.least[2*i+1])
	}
	return v, nil
}

// untilWindowEnds returns charges that stay open for as long as their tokens may be missing under a limit without a
// rate. For steady rates and slots it returns its argument.
func untilWindowEnds(l bucket.Limit, charges []Charge, skew time.Duration) ([]Charge, error) {
	if l.Tokens > 0 || l.Window == bucket.Concurrency || len(charges) == 0 {
		return charges, nil
	}
	if l.Window == bucket.Sliding {
		return untilSlidOut(l, charges), nil
	}
	charges = slices.Clone(charges)
	first, last := Forever, -Forever
	for i := range charges {
		c := &charges[i]
		if l.Window == bucket.None || l.Window == bucket.DenyAll {
			c.To = Forever
		}
		if c.To != Forever {
			first, last = min(first, c.To+skew), max(last, c.To+skew)
		}
	}
	if first == Forever {
		return charges, nil
	}
	endOf, err := WindowEnds(l, first, last)
	if err != nil {
		return nil, err
	}
	for i := range charges {
		if c := &charges[i]; c.To != Forever {
			c.To = endOf(c.To+skew) + skew - 1
		}
	}
	return charges, nil
}

// addSteps computes a step for each start and end of a charge.
func (v *Levels) addSteps(charges []Charge) {
	v.steps = make([]step, 0, 2*len(charges))
	for _, c := range charges { // until sorting, open holds the charge's amount
		amount := times(c.Cost, period(v.limit)).plus(times(v.limit.Tokens, int64(c.Refill)))
		v.steps = append(v.steps, step{at: c.From, open: amount})
		if c.To != Forever {
			v.steps = append(v.steps, step{at: c.To, open: amount, closes: true})
		}
	}
	slices.SortFunc(v.steps, func(a, b step) int {
		if a.at != b.at || a.closes == b.closes {
			return cmp.Compare(a.at, b.at)
		}
		if a.closes {
			return 1
		}
		return -1
	})
	var last step
	for i, s := range v.steps {
		amount := s.open
		s.open, s.closed = last.open.plus(amount), v.closedAt(last, s.at)
		if s.closes {
			s.open = last.open.minus(amount)
			if v.limit.Tokens > 0 { // without a rate, the tokens are back when a charge closes
				s.closed = s.closed.plus(amount)
			}
		}
		v.steps[i], last = s, s
	}
}

// closedAt returns the part of s.closed that is not refilled by the given time.
func (v *Levels) closedAt(s step, at time.Duration) int128 {
	if s.closed == (int128{}) {
		return int128{}
	}
	if rest := s.closed.minus(times(v.limit.Tokens, int64(at-s.at))); !rest.isNegative() {
		return rest
	}
	return int128{}
}

// spareAt returns the whole tokens beyond the tolerance at a time between s and the next step, or 0 if there are none.
func (v *Levels) spareAt(s step, at time.Duration) int64 {
	spare := v.capacity.minus(s.open).minus(v.closedAt(s, at))
	if spare.isNegative() {
		return 0
	}
	whole, _ := bits.Div64(uint64(spare.hi), spare.lo, uint64(period(v.limit))) // at most the burst, so it fits
	return int64(whole)
}

// Spare returns the whole tokens beyond the tolerance that the bucket certainly had throughout
// [from, to]. Rejecting that cost or less was incorrect.
func (v *Levels) Spare(from, to time.Duration) int64 {
	n := len(v.steps)
	low := sort.Search(n, func(i int) bool { return v.steps[i].at >= from })
	high := sort.Search(n, func(i int) bool { return v.steps[i].at > to })
	var before step
	if low > 0 {
		before = v.steps[low-1]
	}
	spare := v.spareAt(before, from)
	for low, high = low+n, high+n; low < high; low, high = (low+1)/2, high/2 {
		if low%2 == 1 {
			spare = min(spare, v.least[low])
		}
		if high%2 == 1 {
			spare = min(spare, v.least[high-1])
		}
	}
	return spare
}
