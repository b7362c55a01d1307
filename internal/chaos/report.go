package chaos

import (
	"cmp"
	_ "embed"
	"fmt"
	"html/template"
	"io"
	"slices"
)

// A Promise is one guarantee's result, and is Kept if it held. The Plan is the run's configuration
// and fault schedule.

//go:embed report.html
var page string

// A report has the data of the HTML page.
type report struct {
	Verdict Verdict
	Summary string
	Answers template.HTML
	Latency template.HTML
	Keys    []keyFigure
	Plan    string
}

// A keyFigure is the section of the page about one key.
type keyFigure struct {
	Key, Limit, Words string
	Slack             bool // faults may have allowed additional tokens
	Chart             template.HTML
}

// WriteReport writes the history and verdict as a self-contained HTML page without scripts.
func WriteReport(w io.Writer, h *History, v Verdict) error {
	h = h.withSlow()
	t, err := template.New("report").Funcs(template.FuncMap{
		"after": func(s *float64) string {
			if s == nil {
				return "–"
			}
			return fmt.Sprintf("%.2f s", *s)
		},
		"ms": func(l Latency, value float64) string {
			if l.Answers == 0 {
				return "–"
			}
			return fmt.Sprintf("%.1f ms", value)
		},
	}).Parse(page)
	if err != nil {
		return err
	}
	plan, err := h.Plan.YAML()
	if err != nil {
		return err
	}
	r := report{Verdict: v, Answers: h.responsesChart(&v.Refusals), Latency: h.latencyChart(), Keys: keyFigures(h, v), Plan: string(plan)}
	r.Summary = fmt.Sprintf("%d requests in %.1f s from %s over %d keys to %s, seed %d: %d allowed, %d of them by leases, %d denied, %d degraded, %d failed.",
		v.Requests.All, v.Seconds, plural(h.Plan.Clients, "client"), h.Plan.Keys, formatClusterSize(h.Plan), h.Plan.Seed,
		v.Requests.Allowed, v.Requests.Leased, v.Requests.Denied, v.Requests.Degraded, v.Requests.Failed)
	return t.Execute(w, r)
}

// keyFigures returns a section for each key that a limit guarantee names, violations first.
func keyFigures(h *History, v Verdict) []keyFigure {
	if h.surge != nil {
		return nil
	}
	j := newChecker(h)
	lines := slices.Clone(v.Promises)
	slices.SortStableFunc(lines, func(a, b Promise) int { return cmp.Compare(violationsFirst(a), violationsFirst(b)) })
	var all []keyFigure
	done := map[int]bool{}
	for _, p := range lines {
		if !p.hasRequests || done[p.key] {
			continue
		}
		done[p.key] = true
		limit := h.limitOf(p.key)
		f := keyFigure{Key: keyName(p.key), Limit: limit.Limit + formatOptions(limit), Slack: len(j.slack[p.key]) > 0}
		f.Words = fmt.Sprintf("Worst window: %s, %s.", p.Window, p.Seen)
		f.Chart = j.keyChart(p)
		all = append(all, f)
	}
	return all
}

func violationsFirst(p Promise) int {
	if p.Kept {
		return 1
	}
	return 0
}

func formatClusterSize(p Plan) string {
	if p.Gateways == 0 {
		return plural(p.Nodes, "node")
	}
	return plural(p.Nodes, "node") + " and " + plural(p.Gateways, "gateway")
}
