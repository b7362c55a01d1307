package benchcmd

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/chaos/bench"
)

type report bench.Report

// String returns t as it is written on a command line.
func (t target) String() string {
	if t.http {
		return "http://" + t.addr
	}
	return "grpc://" + t.addr
}

// kinds returns the kinds of errors, the most frequent first.
func (r report) kinds() []string {
	return slices.SortedFunc(maps.Keys(r.ErrorKinds), func(a, b string) int {
		return cmp.Or(cmp.Compare(r.ErrorKinds[b], r.ErrorKinds[a]), cmp.Compare(a, b))
	})
}

func (r report) text(w io.Writer) {
	fmt.Fprintf(w, "%s requests in %.1f s: %s/s", cli.Count(r.Requests), r.Seconds, cli.Count(int64(r.RequestsPerSec)))
	if r.Batch > 1 {
		fmt.Fprintf(w, ", %s checks/s", cli.Count(int64(r.ChecksPerSec)))
	}
	fmt.Fprintf(w, " (%s loop, %s, %s)\n", r.Loop, cli.Plural(r.Concurrency, "caller"), cli.Plural(len(r.Targets), "target"))
	of := func(n int64) string {
		return fmt.Sprintf("%.1f%%", 100*float64(n)/float64(max(1, r.Requests)))
	}
	cli.Table(w,
		cli.Row("  allowed", cli.Count(r.Allowed), of(r.Allowed)),
		cli.Row("  denied", cli.Count(r.Denied), of(r.Denied)),
		cli.Row("  degraded", cli.Count(r.Degraded), of(r.Degraded)),
		cli.Row("  errors", cli.Count(r.Errors), of(r.Errors)))
	r.errorsText(w)
	if r.NotStarted > 0 {
		fmt.Fprintf(w, "%s scheduled requests never started because all callers were waiting for responses. The latencies\n"+
			"exclude them: lower --rate or raise --concurrency.\n", cli.Count(r.NotStarted))
	}
	l := r.Latency
	if r.Allowed+r.Denied > 0 {
		fmt.Fprintln(w, "latency")
		cli.Table(w, cli.Row("  mean", "p50", "p90", "p99", "p99.9", "max"),
			cli.Row("  "+formatMicros(l.Mean), formatMicros(l.P50), formatMicros(l.P90), formatMicros(l.P99),
				formatMicros(l.P999), formatMicros(l.Max)))
	}
}

func (r report) errorsText(w io.Writer) {
	for _, k := range r.kinds() {
		fmt.Fprintf(w, "    %s %s\n", cli.Count(r.ErrorKinds[k]), k)
	}
}

func formatMicros(us float64) string { return cli.FormatDuration(time.Duration(us * 1e3)) }

// benchProgress returns a callback that redraws the progress line. It assumes one call per second.
func benchProgress(w io.Writer) func(bench.Report) {
	var before int64
	return func(r bench.Report) {
		completed := r.Allowed + r.Denied
		fmt.Fprintf(w, "\r\x1b[K%4.0fs  %s/s  p50 %s  p99 %s  denied %s  errors %s", r.Seconds,
			cli.Count(completed-before), formatMicros(r.Latency.P50), formatMicros(r.Latency.P99), cli.Count(r.Denied), cli.Count(r.Errors))
		before = completed
	}
}
