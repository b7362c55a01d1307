package commands

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

// A report is the result of a bench.
type report struct {
	Targets     []string `json:"targets"`
	Loop        string   `json:"loop"` // closed or open
	Concurrency int      `json:"concurrency"`
	Rate        int      `json:"rate,omitempty"` // requests per second that an open loop should start
	Stream      bool     `json:"stream,omitempty"`
	Batch       int      `json:"batch"`
	Keys        int      `json:"keys"`
	Dist        string   `json:"dist"`
	Limit       string   `json:"limit"`
	Cost        int      `json:"cost"`
	Seconds     float64  `json:"seconds"`

	Requests       int64            `json:"requests"`
	RequestsPerSec float64          `json:"requests_per_second"` // answered
	ChecksPerSec   float64          `json:"checks_per_second"`   // answered
	Allowed        int64            `json:"allowed"`
	Denied         int64            `json:"denied"`
	Degraded       int64            `json:"degraded"` // included in Allowed and Denied
	Errors         int64            `json:"errors"`
	ErrorKinds     map[string]int64 `json:"error_kinds,omitempty"`
	NotStarted     int64            `json:"not_started,omitempty"` // requests of an open loop that were due while every worker was busy
	Latency        latency          `json:"latency_us"`            // of answered requests
}

// A latency summarizes a histogram, in microseconds.
type latency struct {
	Mean float64 `json:"mean"`
	Min  float64 `json:"min"`
	P50  float64 `json:"p50"`
	P90  float64 `json:"p90"`
	P99  float64 `json:"p99"`
	P999 float64 `json:"p99_9"`
	Max  float64 `json:"max"`
}

// latencyOf summarizes h.
func latencyOf(h *hdrhistogram.Histogram) latency {
	us := func(ns int64) float64 { return float64(ns) / 1e3 }
	return latency{
		Mean: h.Mean() / 1e3, Min: us(h.Min()), Max: us(h.Max()),
		P50: us(h.ValueAtPercentile(50)), P90: us(h.ValueAtPercentile(90)),
		P99: us(h.ValueAtPercentile(99)), P999: us(h.ValueAtPercentile(99.9)),
	}
}

// report returns the results of l. took is the duration of the run.
func (l *load) report(took time.Duration) report {
	b, t := l.bench, l.tally
	r := report{
		Loop: "closed", Concurrency: b.concurrency, Rate: b.rate, Stream: b.stream, Batch: b.batch,
		Keys: b.keys.number, Dist: b.keys.dist, Limit: b.limitText, Cost: b.cost, Seconds: took.Seconds(),
		Allowed: t.allowed.Load(), Denied: t.denied.Load(), Degraded: t.degraded.Load(), Errors: t.errors.Load(),
		ErrorKinds: t.errorKinds(), Latency: latencyOf(t.latencies()),
	}
	for _, target := range b.targets {
		r.Targets = append(r.Targets, target.String())
	}
	answered := r.Allowed + r.Denied
	r.Requests = answered + r.Errors
	if took > 0 {
		r.RequestsPerSec = float64(answered) / took.Seconds()
		r.ChecksPerSec = r.RequestsPerSec * float64(b.batch)
	}
	if b.rate > 0 {
		r.Loop = "open"
		r.NotStarted = max(0, l.due(took)-r.Requests)
	}
	return r
}

// due returns how many requests an open loop should have started by now. took is the duration of the run so far.
func (l *load) due(took time.Duration) int64 {
	n := int64(min(took, l.bench.duration).Seconds() * float64(l.bench.rate))
	if l.bench.requests > 0 {
		n = min(n, int64(l.bench.requests))
	}
	return n
}

// String returns t as it is written on a command line.
func (t target) String() string {
	if t.http {
		return "http://" + t.addr
	}
	return "grpc://" + t.addr
}

// commonest returns the most frequent error.
func (r report) commonest() string {
	best := ""
	for kind, n := range r.ErrorKinds {
		if m := r.ErrorKinds[best]; n > m || n == m && kind < best {
			best = kind
		}
	}
	return best
}

// text prints r for people.
func (r report) text(w io.Writer) {
	fmt.Fprintf(w, "%s requests in %.1f s: %s/s", cli.Count(r.Requests), r.Seconds, cli.Count(int64(r.RequestsPerSec)))
	if r.Batch > 1 {
		fmt.Fprintf(w, ", %s checks/s", cli.Count(int64(r.ChecksPerSec)))
	}
	fmt.Fprintf(w, " (%s loop, %s, %s)\n", r.Loop, plural(r.Concurrency, "caller"), plural(len(r.Targets), "target"))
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
		fmt.Fprintf(w, "%s requests were due and never started, because every caller waited for an answer. The latencies\n"+
			"leave them out: take a lower --rate or more --concurrency.\n", cli.Count(r.NotStarted))
	}
	l := r.Latency
	if r.Allowed+r.Denied > 0 {
		fmt.Fprintln(w, "latency")
		cli.Table(w, cli.Row("  mean", "p50", "p90", "p99", "p99.9", "max"),
			cli.Row("  "+micros(l.Mean), micros(l.P50), micros(l.P90), micros(l.P99), micros(l.P999), micros(l.Max)))
	}
}

// errorsText prints how often each error occurred, the most frequent first.
func (r report) errorsText(w io.Writer) {
	kinds := make([]string, 0, len(r.ErrorKinds))
	for k := range r.ErrorKinds {
		kinds = append(kinds, k)
	}
	slices.SortFunc(kinds, func(a, b string) int {
		if d := r.ErrorKinds[b] - r.ErrorKinds[a]; d != 0 {
			return int(d)
		}
		return slices.Compare([]string{a}, []string{b})
	})
	for _, k := range kinds {
		fmt.Fprintf(w, "    %s %s\n", cli.Count(r.ErrorKinds[k]), k)
	}
}

// micros formats a number of microseconds for people.
func micros(us float64) string { return cli.Lasting(time.Duration(us * 1e3)) }

// plural returns n and word, with an s unless n is 1.
func plural(n int, word string) string {
	if n == 1 {
		return "1 " + word
	}
	return cli.Count(n) + " " + word + "s"
}

// watch prints a line about l's progress to the terminal every second, until stop is called. Without a terminal it
// prints nothing.
func (l *load) watch(p *cli.Process) (stop func()) {
	if !cli.IsTerminal(p.Stderr) {
		return func() {}
	}
	done, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		l.tell(p.Stderr, done)
	}()
	return func() {
		close(done)
		<-ended
	}
}

// tell prints a line about l's progress to w every second until done is closed, and then clears the line.
func (l *load) tell(w io.Writer, done <-chan struct{}) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	var before int64
	for began := time.Now(); ; {
		select {
		case <-done:
			fmt.Fprint(w, "\r\x1b[K")
			return
		case now := <-tick.C:
			answered, wrong := l.tally.allowed.Load()+l.tally.denied.Load(), l.tally.errors.Load()
			h := latencyOf(l.tally.latencies())
			fmt.Fprintf(w, "\r\x1b[K%4.0fs  %s/s  p50 %s  p99 %s  denied %s  errors %s", now.Sub(began).Seconds(),
				cli.Count(answered-before), micros(h.P50), micros(h.P99), cli.Count(l.tally.denied.Load()), cli.Count(wrong))
			before = answered
		}
	}
}
