package chaos

import (
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/noriahq/noria/e2e/oracle"
)

// A judge evaluates a history.
type judge struct {
	*History
	admitted [][]oracle.Admission // admissions by key, except for degraded ones under on_lost: allow
	slack    [][]oracle.Slack     // by key
	strict   [][]oracle.Slack     // the same without permitted split brains
}

// newJudge returns a judge of h.
func newJudge(h *History) *judge {
	j := &judge{History: h, admitted: make([][]oracle.Admission, h.Plan.Keys), slack: make([][]oracle.Slack, h.Plan.Keys)}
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

// A place restricts the windows to search.
type place struct {
	inside   oracle.Span  // the window is inside this span
	touching *oracle.Span // the window overlaps with this span; nil for no restriction
}

// forever is later than the end of any run.
const forever = time.Duration(1 << 60)

// limitPromises returns the promises about limits. The first one is about windows without faults. For each kind of fault there is
// one about the windows that overlap only with faults of that kind. The last one is about all windows.
func (j *judge) limitPromises() []Promise {
	steady := Promise{Number: 1, Name: "steady: B + r*t"}
	var calm []place
	for _, gap := range j.gaps(func(Fault) bool { return true }) {
		calm = append(calm, place{inside: gap})
	}
	j.findWorst(&steady, calm)
	lines := []Promise{steady}
	for _, kind := range []Promise{
		{Number: 2, Name: "join, leave, rolling restart, deploy: B + r*t"},
		{Number: 3, Name: "kill: B + r*t + lost"},
		{Number: 4, Name: "pause, throttle, cut, slow: B + r*t + split"},
	} {
		if places := j.places(kind.Number); len(places) > 0 {
			j.findWorst(&kind, places)
			lines = append(lines, kind)
		}
	}
	if len(j.Faults) > 0 {
		all := Promise{Name: "all faults together"}
		j.findWorst(&all, []place{{inside: oracle.Span{To: forever}}})
		lines = append(lines, all)
	}
	return lines
}

// places returns where to search for windows that overlap only with faults that test the promise with the given number.
func (j *judge) places(number int) []place {
	gaps := j.gaps(func(f Fault) bool { return promiseOf(f.Kind) != number })
	var places []place
	for _, f := range j.Faults {
		if promiseOf(f.Kind) != number {
			continue
		}
		span := j.spanOf(f)
		for _, gap := range gaps {
			if gap.From <= span.To && gap.To >= span.From {
				places = append(places, place{gap, &span})
			}
		}
	}
	return places
}

// gaps returns the spans without faults. It ignores a fault f if which(f) is false.
func (j *judge) gaps(which func(Fault) bool) []oracle.Span {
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

// findWorst completes a promise. It searches the windows of all keys in places for the one that exceeds its limit most,
// or comes nearest to it.
func (j *judge) findWorst(line *Promise, places []place) {
	var mu sync.Mutex
	most, broken := int64(0), 0
	line.Half, line.Kept = TooMuch, true
	var g sync.WaitGroup
	lanes := max(1, runtime.GOMAXPROCS(0))
	for lane := range lanes {
		g.Go(func() {
			for key := lane; key < len(j.admitted); key += lanes {
				w, over, ok := j.worstOf(key, places)
				if !ok {
					continue
				}
				mu.Lock()
				if over > 0 {
					broken++
				}
				if !line.judged || over > most || over == most && key < line.key {
					line.judged, most, line.key, line.worst = true, over, key, w
				}
				mu.Unlock()
			}
		})
	}
	g.Wait()
	if line.judged {
		j.describe(line, most, broken)
	} else {
		line.Bound, line.Seen = "-", "no request was admitted"
	}
}

// worstOf returns the worst window of a key in places, and the number of tokens by which it exceeds its limit.
func (j *judge) worstOf(key int, places []place) (worst oracle.Window, over int64, found bool) {
	limit := j.limitOf(key).parsed
	for _, p := range places {
		admissions := within(j.admitted[key], p.inside)
		w, ok := oracle.WorstOf(limit, admissions, j.slack[key], p.touching)
		if ok && (!found || w.Over(limit) > over) {
			worst, over, found = w, w.Over(limit), true
		}
	}
	return worst, over, found
}

// within returns the admissions whose call and answer were both in the span.
func within(all []oracle.Admission, s oracle.Span) []oracle.Admission {
	var some []oracle.Admission
	for _, a := range all {
		if a.Called >= s.From && a.Returned <= s.To {
			some = append(some, a)
		}
	}
	return some
}

// describe writes the result of findWorst to the promise.
func (j *judge) describe(line *Promise, over int64, broken int) {
	l, w := j.limitOf(line.key), line.worst
	line.Kept = over <= 0
	line.Key = keyName(line.key)
	line.Window = fmt.Sprintf("%.2f-%.2fs", w.From.Seconds(), w.To.Seconds())
	line.Bound = plural(int(w.Cost-over), "token")
	line.Seen = fmt.Sprintf("%d admitted under %s%s", w.Cost, l.Limit, either(j.isService, "", options(l)))
	if broken > 0 {
		line.Seen += fmt.Sprintf(", %d too many; %s over the limit", over, plural(broken, "key"))
	}
}
