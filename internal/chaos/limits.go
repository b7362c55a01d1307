package chaos

import (
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/noriahq/noria/internal/chaos/oracle"
)

// A checker verifies a history. Each Promise that it returns is one guarantee's result.
type checker struct {
	*History
	admitted [][]oracle.Admission // by key, except degraded ones under on_lost: allow
	slack    [][]oracle.Slack     // extra tokens that faults allow, by key
	strict   [][]oracle.Slack     // the same without permitted split brains
}

func newChecker(h *History) *checker {
	j := &checker{History: h, admitted: make([][]oracle.Admission, h.Plan.Keys), slack: make([][]oracle.Slack, h.Plan.Keys)}
	renewals := make([][]oracle.Slack, len(h.Plan.Limits))
	for i, l := range h.Plan.Limits {
		renewals[i] = h.renewals(l)
	}
	j.strict = make([][]oracle.Slack, h.Plan.Keys)
	outages, shared := h.outages(), h.sharedAdmissions()
	for key, s := range h.admittedSeries()[:h.Plan.Keys] {
		j.admitted[key] = s.Admissions()
		j.strict[key] = append(h.lossSlacks(h.limitOf(key), key, j.admitted[key]), renewals[h.Limits[key]]...)
		for _, o := range outages {
			j.strict[key] = append(j.strict[key], j.shareSlacks(o, key, shared[key])...)
		}
		j.slack[key] = append(h.splitBrainSlacks(h.limitOf(key), j.admitted[key]), j.strict[key]...)
	}
	return j
}

// A windowFilter selects time windows.
type windowFilter struct {
	inside   oracle.Span  // must contain the window
	touching *oracle.Span // if set, must overlap the window
}

// forever is later than the end of any run.
const forever = time.Duration(1 << 60)

// verifyLimits checks the windows without faults, those with only one kind of fault, and then all windows.
func (j *checker) verifyLimits() []Promise {
	steady := Promise{Number: 1, Name: "steady: B + r*t"}
	var faultFree []windowFilter
	for _, gap := range j.gaps(func(Fault) bool { return true }) {
		faultFree = append(faultFree, windowFilter{inside: gap})
	}
	j.findWorst(&steady, faultFree)
	lines := []Promise{steady}
	for _, kind := range []Promise{
		{Number: 2, Name: "join, leave, rolling restart, deploy: B + r*t"},
		{Number: 3, Name: "kill: B + r*t + lost"},
		{Number: 4, Name: "pause, throttle, cut, slow: B + r*t + split"},
	} {
		if filters := j.windowFilters(kind.Number); len(filters) > 0 {
			j.findWorst(&kind, filters)
			lines = append(lines, kind)
		}
	}
	if len(j.Faults) > 0 {
		all := Promise{Name: "all faults together"}
		j.findWorst(&all, []windowFilter{{inside: oracle.Span{To: forever}}})
		lines = append(lines, all)
	}
	return lines
}

// windowFilters selects the windows whose faults all test the given guarantee.
func (j *checker) windowFilters(number int) []windowFilter {
	gaps := j.gaps(func(f Fault) bool { return guaranteeOf(f.Kind) != number })
	var filters []windowFilter
	for _, f := range j.Faults {
		if guaranteeOf(f.Kind) != number {
			continue
		}
		span := j.spanOf(f)
		for _, gap := range gaps {
			if gap.From <= span.To && gap.To >= span.From {
				filters = append(filters, windowFilter{gap, &span})
			}
		}
	}
	return filters
}

// gaps returns the spans between the matching faults.
func (j *checker) gaps(which func(Fault) bool) []oracle.Span {
	var gaps []oracle.Span
	from := time.Duration(0)
	for _, f := range j.Faults {
		if !which(f) {
			continue
		}
		span := j.spanOf(f)
		if span.From > from {
			gaps = append(gaps, oracle.Span{From: from, To: span.From - 1})
		}
		from = max(from, span.To+1)
	}
	return append(gaps, oracle.Span{From: from, To: forever})
}

// findWorst fills in line with the window of any key that most exceeds, or comes closest to, its limit.
func (j *checker) findWorst(line *Promise, filters []windowFilter) {
	var mu sync.Mutex
	most, broken := int64(0), 0
	line.Half, line.Kept = TooMuch, true
	var g sync.WaitGroup
	lanes := max(1, runtime.GOMAXPROCS(0))
	for lane := range lanes {
		g.Go(func() {
			for key := lane; key < len(j.admitted); key += lanes {
				w, over, ok := j.worstOf(key, filters)
				if !ok {
					continue
				}
				mu.Lock()
				if over > 0 {
					broken++
				}
				if !line.hasRequests || over > most || over == most && key < line.key {
					line.hasRequests, most, line.key, line.worst = true, over, key, w
				}
				mu.Unlock()
			}
		})
	}
	g.Wait()
	if line.hasRequests {
		j.describe(line, most, broken)
	} else {
		line.Bound, line.Seen = "-", "no request was admitted"
	}
}

// worstOf returns a key's worst window and its excess tokens.
func (j *checker) worstOf(key int, filters []windowFilter) (worst oracle.Window, over int64, found bool) {
	limit := j.limitOf(key).parsed
	for _, p := range filters {
		admissions := within(j.admitted[key], p.inside)
		w, ok := oracle.WorstOf(limit, admissions, j.slack[key], p.touching)
		if ok && (!found || w.Over(limit) > over) {
			worst, over, found = w, w.Over(limit), true
		}
	}
	return worst, over, found
}

// within returns the admissions entirely inside s.
func within(all []oracle.Admission, s oracle.Span) []oracle.Admission {
	var some []oracle.Admission
	for _, a := range all {
		if a.Called >= s.From && a.Returned <= s.To {
			some = append(some, a)
		}
	}
	return some
}

func (j *checker) describe(line *Promise, over int64, broken int) {
	l, w := j.limitOf(line.key), line.worst
	line.Kept = over <= 0
	line.Key = keyName(line.key)
	line.Window = fmt.Sprintf("%.2f-%.2fs", w.From.Seconds(), w.To.Seconds())
	line.Bound = plural(int(w.Cost-over), "token")
	line.Seen = fmt.Sprintf("%d admitted under %s%s", w.Cost, l.Limit, either(j.isService, "", formatOptions(l)))
	if broken > 0 {
		line.Seen += fmt.Sprintf(", %d too many; %s over the limit", over, plural(broken, "key"))
	}
}
