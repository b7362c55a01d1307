package bench

import (
	"time"

	"github.com/noriahq/noria/internal/chaos/loadgen"
)

// A Report is the result of a bench.
type Report struct {
	Targets     []string `json:"targets"`
	Loop        string   `json:"loop"` // closed or open
	Concurrency int      `json:"concurrency"`
	Rate        int      `json:"rate,omitempty"` // an open loop's target, per second
	Stream      bool     `json:"stream,omitempty"`
	Batch       int      `json:"batch"`
	Keys        int      `json:"keys"`
	Dist        string   `json:"dist"`
	Limit       string   `json:"limit"`
	Cost        int      `json:"cost"`
	Seconds     float64  `json:"seconds"`

	Requests       int64            `json:"requests"`
	RequestsPerSec float64          `json:"requests_per_second"` // excluding errors
	ChecksPerSec   float64          `json:"checks_per_second"`   // excluding errors
	Allowed        int64            `json:"allowed"`
	Denied         int64            `json:"denied"`
	Degraded       int64            `json:"degraded"` // included in Allowed and Denied
	Errors         int64            `json:"errors"`
	ErrorKinds     map[string]int64 `json:"error_kinds,omitempty"`
	NotStarted     int64            `json:"not_started,omitempty"` // requests of an open loop that were due while every worker was busy
	Latency        Latency          `json:"latency_us"`            // excluding errors
}

// A Latency summarizes a histogram, in microseconds.
type Latency struct {
	Mean float64 `json:"mean"`
	Min  float64 `json:"min"`
	P50  float64 `json:"p50"`
	P90  float64 `json:"p90"`
	P99  float64 `json:"p99"`
	P999 float64 `json:"p99_9"`
	Max  float64 `json:"max"`
}

func latencyOf(h loadgen.Histogram) Latency {
	us := func(ns int64) float64 { return float64(ns) / 1e3 }
	return Latency{
		Mean: h.Mean() / 1e3, Min: us(h.Min()), Max: us(h.Max()),
		P50: us(h.ValueAtPercentile(50)), P90: us(h.ValueAtPercentile(90)),
		P99: us(h.ValueAtPercentile(99)), P999: us(h.ValueAtPercentile(99.9)),
	}
}

func (l *load) report(took time.Duration) Report {
	t := newTally()
	for i := range l.shards {
		s := &l.shards[i]
		s.mu.Lock()
		t.Merge(&s.tally)
		s.mu.Unlock()
	}
	served := t.Requests - t.Failed
	r := Report{
		Loop: "closed", Concurrency: l.Concurrency, Rate: l.Rate, Stream: l.Stream, Batch: l.Batch,
		Keys: l.Keys, Dist: l.Dist, Limit: l.Limit, Cost: l.Cost, Seconds: took.Seconds(),
		Requests: t.Requests, Allowed: t.Admitted, Denied: served - t.Admitted, Degraded: t.Degraded, Errors: t.Failed,
		ErrorKinds: t.Errors, Latency: latencyOf(t.Latency),
	}
	for _, target := range l.Targets {
		r.Targets = append(r.Targets, target.Name)
	}
	if took > 0 {
		r.RequestsPerSec = float64(served) / took.Seconds()
		r.ChecksPerSec = r.RequestsPerSec * float64(l.Batch)
	}
	if l.Rate > 0 {
		r.Loop = "open"
		r.NotStarted = max(0, l.due(took)-r.Requests)
	}
	return r
}

// due returns how many requests an open loop should have started within took.
func (l *load) due(took time.Duration) int64 {
	n := int64(min(took, l.Duration).Seconds() * float64(l.Rate))
	if l.Requests > 0 {
		n = min(n, int64(l.Requests))
	}
	return n
}
