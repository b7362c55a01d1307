package oracle

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A Series has the calls for one key with one limit.
type Series struct {
	limit      bucket.Limit
	admissions []Admission
	lines      []int32          // line number of each admission in the history, from 1
	ids        map[string]int32 // index in admissions of each request ID
	waiting    int              // number of admissions that no client saw
	held       []Span           // for a concurrency limit: the time of each admission's slot, by the index in admissions
}

// NewSeries returns a series without calls. limit must be valid.
func NewSeries(limit bucket.Limit) *Series { return &Series{limit: limit} }

// unseen stands for the end time of a call that no client saw admitted.
const unseen = time.Duration(1<<63 - 1)

// Add reports whether it keeps c, from the given history line. It keeps admitted calls, and those
// with an ID but no response, which may have been charged.
//
// Calls with the same ID count once, from the first request to the first admission.
func (s *Series) Add(line int32, c *Call) (kept bool) {
	lost := c.Outcome == Unanswered && c.ID != ""
	if c.Exempt || c.Cost == 0 || c.Outcome != Admitted && !lost {
		return false
	}
	a := Admission{Called: c.Began.Unix, Returned: c.Ended.Unix, Cost: c.Cost}
	if lost {
		a.Returned = unseen
	}
	if i, again := s.ids[c.ID]; again && c.ID != "" {
		s.mergeCall(int(i), line, a)
		if s.held != nil && c.Outcome == Admitted {
			s.held[i] = heldBy(c)
		}
		return false
	}
	if c.ID != "" {
		if s.ids == nil {
			s.ids = map[string]int32{}
		}
		s.ids[c.ID] = int32(len(s.admissions))
	}
	if lost {
		s.waiting++
	}
	s.admissions, s.lines = append(s.admissions, a), append(s.lines, line)
	if s.limit.Window == bucket.Concurrency {
		s.held = append(s.held, heldBy(c))
	}
	return true
}

// heldBy returns the time in which c certainly had its slot: from the response until the release. The time is empty if
// the history has no release.
func heldBy(c *Call) Span {
	if c.Outcome != Admitted {
		return Span{}
	}
	return Span{From: c.Ended.Unix, To: max(c.Released.Unix, c.Ended.Unix)}
}

// mergeCall merges a into admission i, which has the same ID.
func (s *Series) mergeCall(i int, line int32, a Admission) {
	old := &s.admissions[i]
	if old.Returned == unseen && a.Returned != unseen {
		s.waiting--
	}
	if a.Returned < old.Returned {
		s.lines[i] = line
	}
	old.Called, old.Returned, old.Cost = min(old.Called, a.Called), min(old.Returned, a.Returned), min(old.Cost, a.Cost)
}

// Admissions returns the admitted calls. Calls with the same ID are included once.
func (s *Series) Admissions() []Admission {
	if s.waiting == 0 {
		return s.admissions
	}
	return slices.DeleteFunc(slices.Clone(s.admissions), func(a Admission) bool { return a.Returned == unseen })
}

// worst returns the worst window and its allowed cost. ok is false without admissions. For skew,
// see Ledger.Skew.
func (s *Series) worst(skew time.Duration) (w Window, allowed int64, ok bool, err error) {
	admissions := s.Admissions()
	if len(admissions) == 0 {
		return Window{}, 0, false, nil
	}
	switch s.limit.Window {
	case bucket.None:
		w = Worst(s.limit, admissions)
		return w, w.Allowed(s.limit), true, nil
	case bucket.Sliding:
		if w, ok = WorstOf(s.limit, admissions, nil, nil); !ok { // every call took a period or longer
			w = Window{From: admissions[0].Called, To: admissions[0].Called}
		}
		return w, s.limit.Burst, true, nil
	case bucket.Concurrency:
		w = s.mostHeld()
		return w, s.limit.Burst, true, nil
	default:
		w, allowed, err = worstWindows(s.limit, admissions, skew)
		return w, allowed, err == nil, err
	}
}

// mostHeld returns the moment in which the most slots were certainly in use, as heldBy defines it.
func (s *Series) mostHeld() Window {
	type change struct {
		at   time.Duration
		cost int64
	}
	changes := make([]change, 0, 2*len(s.held))
	for i, h := range s.held {
		changes = append(changes, change{h.From, s.admissions[i].Cost}, change{h.To, -s.admissions[i].Cost})
	}
	slices.SortFunc(changes, func(a, b change) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.cost, b.cost)) })
	var held int64
	worst := Window{From: changes[0].at, To: changes[0].at}
	for _, c := range changes {
		held += c.cost
		if held > worst.Cost {
			worst = Window{From: c.at, To: c.at, Cost: held}
		}
	}
	return worst
}

// worstWindows is Worst for fixed and calendar windows. With the window as the unit of time, such a
// limit is a steady one that gains its burst each step.
func worstWindows(l bucket.Limit, admissions []Admission, skew time.Duration) (w Window, allowed int64, err error) {
	steps, err := stepsOf(l, admissions, skew)
	if err != nil {
		return Window{}, 0, err
	}
	steady := bucket.Limit{Tokens: l.Burst, Per: 1, Burst: l.Burst}
	found := Worst(steady, steps)
	w = Window{From: unseen, To: -unseen, Cost: found.Cost}
	for i, s := range steps {
		if s.Called >= found.From && s.Returned <= found.To {
			w.From, w.To = min(w.From, admissions[i].Called), max(w.To, admissions[i].Returned)
		}
	}
	return w, found.Allowed(steady), nil
}

// stepsOf returns admissions in which the times are the numbers of l's windows.
func stepsOf(l bucket.Limit, admissions []Admission, skew time.Duration) ([]Admission, error) {
	steps := slices.Clone(admissions)
	first, last := unseen, -unseen
	for i := range steps {
		s := &steps[i]
		s.Called, s.Returned = s.Called-skew, s.Returned+skew
		first, last = min(first, s.Called), max(last, s.Returned)
	}
	number, err := windowNumbers(l, first, last)
	if err != nil {
		return nil, err
	}
	for i := range steps {
		steps[i].Called, steps[i].Returned = number(steps[i].Called), number(steps[i].Returned)
	}
	return steps, nil
}

// windowNumbers returns a function that maps a time in [first, last] to the number of l's window at that time.
func windowNumbers(l bucket.Limit, first, last time.Duration) (func(time.Duration) time.Duration, error) {
	if l.Window == bucket.Fixed {
		return func(at time.Duration) time.Duration {
			if at < 0 {
				return (at+1)/l.Per - 1
			}
			return at / l.Per
		}, nil
	}
	ends, err := calendarEnds(l, first, last)
	return func(at time.Duration) time.Duration {
		i, _ := slices.BinarySearch(ends, at+1)
		return time.Duration(i)
	}, err
}

// WindowEnds returns a function that maps a time in [first, last] to the end of l's window at that time, which is the
// first moment of the next window. Times count from the Unix epoch. l must have fixed or calendar windows.
func WindowEnds(l bucket.Limit, first, last time.Duration) (func(time.Duration) time.Duration, error) {
	if l.Window == bucket.Fixed {
		return func(at time.Duration) time.Duration { return at - (at%l.Per+l.Per)%l.Per + l.Per }, nil
	}
	ends, err := calendarEnds(l, first, last)
	return func(at time.Duration) time.Duration {
		i, _ := slices.BinarySearch(ends, at+1)
		return ends[i]
	}, err
}

// calendarEnds returns the ends of l's windows that overlap with [first, last], in order.
func calendarEnds(l bucket.Limit, first, last time.Duration) ([]time.Duration, error) {
	plan, err := bucket.NewPlan(l, time.Unix(0, int64(first)))
	if err != nil {
		return nil, fmt.Errorf("limit %v: %w", l, err)
	}
	var ends []time.Duration
	for end := first; end <= last; {
		var b bucket.Bucket
		end += b.Take(bucket.Instant(end-first), plan, 1).ResetAfter // the bucket is full again when the window is over
		ends = append(ends, end)
	}
	return ends, nil
}
