package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"
)

// results has all results of a run.
type results struct {
	Machine machine   `json:"machine"`
	Redis   string    `json:"redis_version,omitempty"`
	Quick   bool      `json:"quick"` // the run was too short for meaningful figures
	Rounds  int       `json:"rounds"`
	Keys    int       `json:"service_keys"`             // number of keys for services
	Stolen  float64   `json:"stolen_percent,omitempty"` // processor time that the host withheld during the rounds
	Remotes []*remote `json:"network"`
	Skipped []string  `json:"not_measured,omitempty"`
	Later   []later   `json:"measured_later,omitempty"`
}

// remote returns the results for c. They are empty if it was not measured.
func (rs *results) remote(c remoteCase) *remote {
	for _, r := range rs.Remotes {
		if r.remoteCase == c {
			return r
		}
	}
	return &remote{remoteCase: c}
}

// addRemote adds a round of c, whose checks had the given limit.
func (rs *results) addRemote(c remoteCase, under limit, l loaded) {
	at := rs.remote(c)
	at.Limit = under.bucket().String()
	if len(at.PerSecond) == 0 {
		rs.Remotes = append(rs.Remotes, at)
	}
	at.add(l)
}

// add adds the result of a load.
func (r *remote) add(l loaded) {
	r.PerSecond = append(r.PerSecond, float64(l.Asked)/l.took.Seconds())
	r.P50 = append(r.P50, micros(l.Latency.ValueAtQuantile(50)))
	r.P99 = append(r.P99, micros(l.Latency.ValueAtQuantile(99)))
	r.CPU = append(r.CPU, micros(int64(l.cpu))/float64(max(l.Asked, 1)))
	r.Asked += l.Asked
	r.Failed += l.Failed
	r.Refused += l.Refused
	r.Degraded += l.Degraded
	r.Failure = cmp.Or(r.Failure, l.Failure)
	if r.Load == over {
		r.Admitted += l.Admitted
		r.Permits += scarce().permits(l.whole)
	}
}

// micros converts nanoseconds to microseconds.
func micros(ns int64) float64 { return float64(ns) / float64(time.Microsecond) }

// skip records why something is not measured, unless err is nil.
func (r *run) skip(what string, err error) {
	if err != nil {
		r.results.Skipped = append(r.results.Skipped, fmt.Sprintf("%s: %v", what, err))
		r.say("not measured: %s: %v", what, err)
	}
}

// samples are the results of one measurement, one for each round.
type samples []float64

// median returns the median of s, or NaN if s is empty.
func (s samples) median() float64 {
	if len(s) == 0 {
		return math.NaN()
	}
	sorted := slices.Sorted(slices.Values(s))
	middle := len(sorted) / 2
	if len(sorted)%2 == 1 {
		return sorted[middle]
	}
	return (sorted[middle-1] + sorted[middle]) / 2
}

// spread returns the largest distance of a round from the median, relative to the median. For 6 to 8 rounds this range
// is the 95 % confidence interval of the median, as in benchstat.
func (s samples) spread() float64 {
	if len(s) == 0 {
		return math.NaN()
	}
	m := s.median()
	return max(slices.Max(s)-m, m-slices.Min(s)) / math.Abs(m)
}

// over returns s divided by o, round by round. The result is empty if s or o is.
func (s samples) over(o samples) samples {
	ratios := make(samples, min(len(s), len(o)))
	for i := range ratios {
		ratios[i] = s[i] / o[i]
	}
	return ratios
}

// minus returns s less o, round by round. The result is empty if s or o is.
func (s samples) minus(o samples) samples {
	rest := make(samples, min(len(s), len(o)))
	for i := range rest {
		rest[i] = s[i] - o[i]
	}
	return rest
}
