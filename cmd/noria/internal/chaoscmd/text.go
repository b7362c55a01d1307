package chaoscmd

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/chaos"
	"github.com/noriahq/noria/internal/policy/strict"
)

// watchChaos returns a callback that redraws the progress line on a terminal.
func watchChaos(p *cli.Process) func(chaos.Progress) {
	if !cli.IsTerminal(p.Stderr) {
		return func(chaos.Progress) {}
	}
	c := p.Colorizer(p.Stderr)
	var before int64
	var last time.Duration
	return func(now chaos.Progress) {
		completed := now.Allowed + now.Denied
		rate := int64(float64(completed-before) / max(0.001, (now.At-last).Seconds()))
		before, last = completed, now.At
		doing := ""
		if now.Doing != "" {
			doing = "  " + c.Yellow(now.Doing)
		}
		failed := "failed " + cli.Count(now.Failed)
		if now.Failed > 0 {
			failed = c.Red(failed)
		}
		fmt.Fprintf(p.Stderr, "\r\x1b[K%4.0fs of %s  %s/s  allowed %s  denied %s  degraded %s  %s%s",
			now.At.Seconds(), strict.Short(now.Of),
			cli.Count(rate), cli.Count(now.Allowed), cli.Count(now.Denied), cli.Count(now.Degraded), failed, doing)
	}
}

func chaosText(c cli.Colorizer, v chaos.Verdict) func(io.Writer) {
	return func(w io.Writer) {
		if v.Overloaded != "" {
			fmt.Fprintf(w, "%s %s.\nThis may explain high latency, failed requests and degraded responses.\n\n",
				c.Yellow("This machine was overloaded:"), v.Overloaded)
		}
		fmt.Fprintf(w, "%s requests in %.1f s over %s keys, seed %d: %s allowed, %s denied, %s degraded, %s failed\n\n",
			cli.Count(v.Requests.All), v.Seconds,
			cli.Count(v.Plan.Keys), v.Plan.Seed, cli.Count(v.Requests.Allowed), cli.Count(v.Requests.Denied),
			cli.Count(v.Requests.Degraded), cli.Count(v.Requests.Failed))
		rows := []string{cli.Row("NO.", "GUARANTEE", "BOUND", "WORST OBSERVED", "KEY", "WHEN", "RESULT")}
		for _, p := range v.Promises {
			rows = append(rows,
				cli.Row(numberOrDash(p.Number), p.Title(), p.Bound, p.Seen, orDash(cli.Printable(p.Key)),
					orDash(p.Window), passOrFail(c, p.Kept)))
		}
		cli.Table(w, rows...)
		for _, rows := range [][]string{faultRows(v.Faults), falseRejectionRows(v.Refusals.First), skippedStepRows(v.Undone)} {
			if len(rows) > 1 { // the first row is the heading
				fmt.Fprintln(w)
				cli.Table(w, rows...)
			}
		}
		for _, kind := range slices.Sorted(maps.Keys(v.Requests.Errors)) {
			fmt.Fprintf(w, "\n%s: %s\n", cli.Plural(int(v.Requests.Errors[kind]), "failed request"), kind)
		}
		for _, n := range v.Notes {
			fmt.Fprintf(w, "\nNote: %s\n", n)
		}
		for _, f := range v.Faults {
			if f.Note != "" {
				fmt.Fprintf(w, "\nNote on %s at %.1f s: %s\n", strings.TrimSpace(f.Kind+" "+f.Node), f.At, f.Note)
			}
		}
		if len(v.Halves) > 0 {
			fmt.Fprintln(w)
		}
		for _, half := range v.Halves {
			fmt.Fprintf(w, "%-20s %s: %s\n", half.Title(), passOrFail(c, half.Kept), half.Seen)
		}
		fmt.Fprintln(w)
		switch {
		case !v.Kept:
			fmt.Fprintln(w, c.Red(v.Conclusion()))
		case v.Stopped:
			fmt.Fprintln(w, c.Yellow(v.Conclusion()))
		default:
			fmt.Fprintln(w, c.Green(v.Conclusion()))
		}
	}
}

func passOrFail(c cli.Colorizer, kept bool) string {
	if kept {
		return c.Green("passed")
	}
	return c.Red("FAILED")
}

func falseRejectionRows(rejections []chaos.WrongRefusal) []string {
	rows := []string{cli.Row("FALSELY REJECTED", "LIMIT", "COST", "SPARE TOKENS", "FIRST AT", "TOOK", "NODE", "DEGRADED", "LAST FAULT")}
	for _, r := range rejections {
		degraded := "no"
		if r.Degraded {
			degraded = "yes"
		}
		rows = append(rows, cli.Row(r.Key, r.Limit, cli.Count(r.Cost), cli.Count(r.Spare), fmt.Sprintf("%.3fs", r.At),
			fmt.Sprintf("%.3fs", r.Took), r.Node, degraded, orDash(r.After)))
	}
	return rows
}

func skippedStepRows(steps []chaos.Undone) []string {
	rows := []string{cli.Row("FAILED OR SKIPPED STEP", "NODE", "PLANNED AT", "REASON")}
	for _, s := range steps {
		rows = append(rows, cli.Row(s.Do, orDash(s.Node), fmt.Sprintf("%.1fs", s.At), cli.Printable(s.Why)))
	}
	return rows
}

func faultRows(faults []chaos.FaultReport) []string {
	rows := []string{
		cli.Row("FAULT", "NODE", "AT", "TOOK", "CONVERGED", "DEGRADED", "FIRST", "LAST", "ERRORS", "FALSE REJECTIONS",
			"P50 BEFORE", "P50 DURING", "P99 BEFORE", "P99 DURING"),
	}
	after := func(s *float64) string {
		if s == nil {
			return "-"
		}
		return fmt.Sprintf("%.2fs", *s)
	}
	ms := func(l chaos.Latency, value float64) string {
		if l.Answers == 0 {
			return "-"
		}
		return fmt.Sprintf("%.1fms", value)
	}
	for _, f := range faults {
		rows = append(rows,
			cli.Row(f.Kind, orDash(f.Node), fmt.Sprintf("%.1fs", f.At), fmt.Sprintf("%.2fs", f.Took), after(f.Agreed),
				cli.Count(f.Degraded),
				after(f.First), after(f.Last), cli.Count(f.Failed), cli.Count(f.Wrong), ms(f.Before, f.Before.P50),
				ms(f.During, f.During.P50), ms(f.Before, f.Before.P99), ms(f.During, f.During.P99)))
	}
	return rows
}

func numberOrDash(n int) string {
	if n == 0 {
		return "-"
	}
	return strconv.Itoa(n)
}

func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}
