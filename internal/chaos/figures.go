package chaos

import (
	"cmp"
	"html/template"
	"math"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/chaos/oracle"
)

// This file draws the report's charts. A Promise is one guarantee's result, Refusals summarizes the
// rejections, and slack is the extra tokens that faults allow.

// columns is the number of intervals into which the charts divide a run.
const columns = 120

func (h *History) columnStart(i int) time.Duration {
	return time.Duration(float64(h.Took) * float64(i) / columns)
}

func (h *History) responsesChart(rejections *Refusals) template.HTML {
	var counts [columns][5]float64
	wrong := map[oracle.Span]bool{}
	for _, s := range rejections.wrong {
		wrong[s] = true
	}
	most := 1.0
	each := max(h.Took, time.Second).Seconds() / columns
	for i := range counts {
		for _, r := range h.between(h.columnStart(i), h.columnStart(i+1)) {
			counts[i][either(wrong[oracle.Span{From: r.Called, To: r.Returned}], 4, kindIndex(r))] += 1 / each
		}
		most = max(most, float64(len(h.between(h.columnStart(i), h.columnStart(i+1))))/each)
	}
	c := h.newChart(0, axisMax(most), false)
	for i, kinds := range counts {
		low := 0.0
		for kind, n := range kinds {
			c.bar([]string{"allowed", "denied", "degraded", "failed", "wrong"}[kind], h.columnStart(i), h.columnStart(i+1), low, low+n)
			low += n
		}
	}
	return c.html()
}

// kindIndex classifies r as allowed (0), denied (1), degraded (2) or failed (3).
func kindIndex(r Record) int {
	switch {
	case r.Outcome == Failed:
		return 3
	case r.Source == SourceDegraded:
		return 2
	case r.Outcome == Denied:
		return 1
	}
	return 0
}

func (h *History) latencyChart() template.HTML {
	var half, most []point
	top := 10.0
	for i := range columns {
		l := latencyOf(h.between(h.columnStart(i), h.columnStart(i+1)))
		if l.Answers == 0 {
			continue
		}
		at := (h.columnStart(i) + h.columnStart(i+1)) / 2
		half, most = append(half, point{at, l.P50}), append(most, point{at, l.P99})
		top = max(top, l.P99)
	}
	c := h.newChart(0.1, math.Pow(10, math.Ceil(math.Log10(top))), true)
	c.line("s-degraded", most, false)
	c.line("s-allowed", half, false)
	return c.html()
}

// keyChart plots a key's consumed tokens and the allowed maximum.
func (j *checker) keyChart(p Promise) template.HTML {
	limit := j.limitOf(p.key)
	taken := takenOf(limit.parsed, j.admitted[p.key], j.Took)
	burst := float64(limit.parsed.Burst)
	may, most := []point{{0, burst}}, burst
	slacks := slices.Clone(j.slack[p.key])
	slices.SortFunc(slacks, func(a, b oracle.Slack) int { return cmp.Compare(a.From, b.From) })
	for _, s := range slacks {
		may = append(may, point{s.From, may[len(may)-1].value + float64(s.Tokens)})
	}
	for _, t := range taken {
		most = max(most, t.value)
	}
	most = max(most, min(may[len(may)-1].value, 3*most))
	c := j.newChart(0, axisMax(most), false)
	c.line("s-bound", []point{{0, burst}, {j.Took, burst}}, false)
	if len(slacks) > 0 {
		c.line("s-slack", append(may, point{j.Took, may[len(may)-1].value}), true)
	}
	c.line("s-allowed", taken, false)
	return c.html()
}

// takenOf returns an ideal bucket's consumed tokens before and after each admission.
func takenOf(l bucket.Limit, admissions []oracle.Admission, end time.Duration) []point {
	byReturn := slices.SortedFunc(slices.Values(admissions), func(a, b oracle.Admission) int { return cmp.Compare(a.Returned, b.Returned) })
	if l.Window == bucket.Sliding {
		return takenInPeriod(l.Per, byReturn, end)
	}
	rate := 0.0
	if l.Per > 0 {
		rate = float64(l.Tokens) / l.Per.Seconds()
	}
	points := []point{{0, 0}}
	pass := func(to time.Duration) float64 {
		last := points[len(points)-1]
		empty := last.at + time.Duration(1e9*last.value/max(rate, 1e-9))
		if rate > 0 && empty < to {
			points = append(points, point{empty, 0})
		}
		level := max(0, last.value-rate*(to-last.at).Seconds())
		points = append(points, point{to, level})
		return level
	}
	for _, a := range byReturn {
		level := pass(a.Returned)
		points = append(points, point{a.Returned, level + float64(a.Cost)})
	}
	pass(max(end, points[len(points)-1].at))
	return points
}

// takenInPeriod is takenOf for a sliding window. The admissions are sorted by Returned.
func takenInPeriod(per time.Duration, admissions []oracle.Admission, end time.Duration) []point {
	points, taken, oldest := []point{{0, 0}}, 0.0, 0
	add := func(at time.Duration, cost int64) {
		points = append(points, point{at, taken}, point{at, taken + float64(cost)})
		taken += float64(cost)
	}
	expire := func(now time.Duration) {
		for ; oldest < len(admissions) && now-admissions[oldest].Returned >= per; oldest++ {
			add(admissions[oldest].Returned+per, -admissions[oldest].Cost)
		}
	}
	for _, a := range admissions {
		expire(a.Returned)
		add(a.Returned, a.Cost)
		end = max(end, a.Returned)
	}
	expire(end)
	return append(points, point{end, taken})
}

func axisMax(most float64) float64 {
	step := roundStep(most * 1.05 / 4)
	return math.Ceil(most*1.05/step) * step
}
