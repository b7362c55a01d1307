package oracle

import (
	"cmp"
	"fmt"
	"math"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
)

// MaxKept is the default limit for the calls that a Ledger keeps. Each takes some 80 bytes, and 150 more with an ID.
const MaxKept = 20_000_000

// A Ledger verifies a history of many keys. It needs all their calls since the buckets were full,
// or it may misreport correct rejections.
type Ledger struct {
	// Skew is the maximum clock skew between clients and limiter. It matters for fixed and calendar windows.
	Skew time.Duration

	// MaxKept bounds the admitted calls in memory; 0 means the constant MaxKept. With more
	// non-admitted calls than that, rejections are not verified.
	MaxKept int

	series       map[account]*Series
	limits       map[string]bucket.Limit // by text
	rejections   map[account]*rejectionLog
	kept         int
	costs        int64 // of all calls
	others       int   // calls that were not admitted, or are exempt
	numericTimes bool  // times in the history are numbers
	report       Report
}

// An account is a key with one limit.
type account struct {
	key   string
	limit bucket.Limit
}

// A Report is the result of a Ledger. Kept reports that no limit was exceeded.
type Report struct {
	Kept       bool      `json:"kept"`
	Calls      int       `json:"calls"`
	Admitted   int       `json:"admitted"`
	Denied     int       `json:"denied"`
	Unanswered int       `json:"unanswered"` // counted as not admitted
	Exempt     int       `json:"exempt"`     // admitted without being counted
	Keys       int       `json:"keys"`       // a key with several limits counts once for each
	Broken     []Finding `json:"broken"`     // sorted, the worst first
	Nearest    *Finding  `json:"nearest"`    // the worst window, even within its limit; nil without admissions

	// Refusals reports false rejections. It does not affect Kept.
	Refusals RefusalReport `json:"refusals"`
}

// A Finding is the worst window of a key. The window runs from the start of some call to the end of some call.
type Finding struct {
	Key      string `json:"key"`
	Limit    string `json:"limit"`
	From     Moment `json:"from"`
	To       Moment `json:"to"`
	Calls    int    `json:"calls"`    // admitted calls that are entirely inside the window
	Admitted int64  `json:"admitted"` // tokens of these calls
	Allowed  int64  `json:"allowed"`  // tokens that the limit allows
	Over     int64  `json:"over"`     // Admitted minus Allowed; 0 or less if the limit was kept
	Lines    []int  `json:"lines"`    // line numbers of the first MaxLines of these calls
}

// MaxLines is the largest number of lines in a Finding.
const MaxLines = 100

// maxCosts bounds the sum of the costs of a history, so that no sum overflows.
const maxCosts = 1 << 62

// Add adds a call, which is on the given line of the history. It returns an error if the limit
// cannot be parsed or has a ban, or if there are too many calls or tokens to keep.
func (l *Ledger) Add(line int, c *Call) error {
	limit, err := l.parseLimit(c.Limit)
	if err != nil {
		return err
	}
	l.costs += c.Cost
	if l.costs > maxCosts {
		return fmt.Errorf("the total cost exceeds the maximum of %d: split the history, or use a larger unit", int64(maxCosts))
	}
	l.countOutcome(c)
	if l.series == nil {
		l.series = map[account]*Series{}
	}
	of := account{c.Key, limit}
	s := l.series[of]
	if s == nil {
		s = NewSeries(limit)
		l.series[of] = s
	}
	number := int32(min(line, math.MaxInt32))
	if s.Add(number, c) {
		l.kept++
	}
	l.trackRejections(of, number, c)
	if most := cmp.Or(l.MaxKept, MaxKept); l.kept > most {
		return fmt.Errorf("more than %d admitted calls, the maximum per run: split the history by key", most)
	}
	l.numericTimes = c.Began.Number
	return nil
}

func (l *Ledger) parseLimit(text string) (bucket.Limit, error) {
	if limit, ok := l.limits[text]; ok {
		return limit, nil
	}
	limit, err := bucket.ParseLimit(text)
	if err != nil {
		return limit, err
	}
	if limit.HasBan() {
		return limit, fmt.Errorf("limit %q has a ban, which the checker does not model: remove the ban from the history's limits, and mark rejections during a ban as exempt", text)
	}
	if l.limits == nil || len(l.limits) > 10_000 {
		l.limits = map[string]bucket.Limit{}
	}
	l.limits[text] = limit
	return limit, nil
}

func (l *Ledger) countOutcome(c *Call) {
	r := &l.report
	r.Calls++
	switch {
	case c.Outcome == Unanswered:
		r.Unanswered++
	case c.Outcome == Denied:
		r.Denied++
	case c.Exempt:
		r.Exempt++
	default:
		r.Admitted++
	}
}

// Judge verifies all calls so far, using all CPUs.
func (l *Ledger) Judge() (Report, error) {
	r := l.report
	r.Keys, r.Broken = len(l.series), []Finding{}
	accounts := make(chan account)
	go func() {
		defer close(accounts)
		for of := range l.series {
			accounts <- of
		}
	}()
	var (
		mu    sync.Mutex
		wrong error
		g     sync.WaitGroup
	)
	for range max(1, runtime.GOMAXPROCS(0)) {
		g.Go(func() {
			for of := range accounts {
				f, err := l.findWorst(of)
				mu.Lock()
				if err != nil {
					wrong = fmt.Errorf("key %q: %w", of.key, err)
				}
				if f != nil {
					r.add(f)
				}
				mu.Unlock()
			}
		})
	}
	g.Wait()
	slices.SortFunc(r.Broken, func(a, b Finding) int { return -a.compare(&b) })
	r.Kept = len(r.Broken) == 0
	if wrong == nil {
		r.Refusals, wrong = l.verifyRejections()
	}
	return r, wrong
}

func (r *Report) add(f *Finding) {
	if f.Over > 0 {
		r.Broken = append(r.Broken, *f)
	}
	if r.Nearest == nil || f.compare(r.Nearest) > 0 {
		r.Nearest = f
	}
}

// compare orders findings by excess. In a tie, the key that sorts first is larger.
func (f *Finding) compare(o *Finding) int {
	return cmp.Or(cmp.Compare(f.Over, o.Over), cmp.Compare(o.Key, f.Key), cmp.Compare(o.Limit, f.Limit))
}

// findWorst returns the worst window of an account, or nil if no call was admitted.
func (l *Ledger) findWorst(of account) (*Finding, error) {
	s := l.series[of]
	w, allowed, ok, err := s.worst(l.Skew)
	if !ok || err != nil {
		return nil, err
	}
	f := &Finding{
		Key: of.key, Limit: of.limit.String(), From: Moment{w.From, l.numericTimes}, To: Moment{w.To, l.numericTimes},
		Admitted: w.Cost, Allowed: allowed, Over: w.Cost - allowed, Lines: []int{},
	}
	for i, a := range s.admissions {
		inside := a.Called >= w.From && a.Returned <= w.To
		if s.limit.Window == bucket.Concurrency {
			inside = s.held[i].From <= w.From && s.held[i].To > w.From
		}
		if !inside {
			continue
		}
		f.Calls++
		if len(f.Lines) < MaxLines {
			f.Lines = append(f.Lines, int(s.lines[i]))
		}
	}
	return f, nil
}
