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
	Machine      machine       `json:"machine"`
	Redis        string        `json:"redis_version,omitempty"`
	Throttlecrab string        `json:"throttlecrab_version,omitempty"`
	Quick        bool          `json:"quick"` // the run was too short for meaningful figures
	Rounds       int           `json:"rounds"`
	Keys         int           `json:"service_keys"` // number of keys for services
	Took         time.Duration `json:"took_ns"`
	Stolen       float64       `json:"stolen_percent,omitempty"` // processor time that the host withheld during the rounds
	Targets      []verdict     `json:"targets"`
	Locals       []*local      `json:"in_process"`
	Heaps        []*weight     `json:"heap"`
	Remotes      []*remote     `json:"network"`
	GrownKeys    []*grownKeys  `json:"as_keys_grow,omitempty"`
	Replicas     []replicaCost `json:"replicas,omitempty"`
	Full         *full         `json:"full,omitempty"`
	Skipped      []string      `json:"not_measured,omitempty"`
	Later        []later       `json:"measured_later,omitempty"`
}

// A weight is the memory that a candidate needs.
type weight struct {
	Who   string  `json:"who"`
	Keys  int     `json:"keys"`
	Bytes samples `json:"bytes_per_key"` // heap without the key itself
}

// local returns the results for c. They are empty if it was not measured.
func (rs *results) local(c localCase) *local {
	for _, l := range rs.Locals {
		if l.localCase == c {
			return l
		}
	}
	return &local{localCase: c}
}

// weight returns the weight of a candidate. It is empty if it was not measured.
func (rs *results) weight(who string, keys int) *weight {
	for _, w := range rs.Heaps {
		if w.Who == who && w.Keys == keys {
			return w
		}
	}
	return &weight{Who: who, Keys: keys}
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

// addLocal adds a round of c. It returns an error if most answers were wrong, because then the figures mean nothing.
func (rs *results) addLocal(c localCase, b benched) error {
	if b.wrong*2 > b.checks {
		return fmt.Errorf("limit %s, %d goroutines: %d of %d answers are wrong", c.Limit, c.Goroutines, b.wrong, b.checks)
	}
	at := rs.local(c)
	if len(at.NS) == 0 {
		rs.Locals = append(rs.Locals, at)
	}
	at.NS = append(at.NS, float64(time.Second)/b.perSecond)
	at.Allocs = append(at.Allocs, float64(b.allocs)/float64(b.checks))
	at.Checks += b.checks
	at.Wrong += b.wrong
	return nil
}

// addHeap adds a round of a candidate's memory with n keys. bytes includes the keys themselves.
func (rs *results) addHeap(who string, n int, bytes float64) {
	at := rs.weight(who, n)
	if len(at.Bytes) == 0 {
		rs.Heaps = append(rs.Heaps, at)
	}
	at.Bytes = append(at.Bytes, bytes/float64(n)-keyBytes)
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
		permits := scarce().permits(l.whole)
		r.Admitted += l.Admitted
		r.Permits += permits
		r.Excess = append(r.Excess, float64(l.Admitted)/permits)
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
