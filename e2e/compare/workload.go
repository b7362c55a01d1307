package main

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/noriahq/noria/bucket"
)

// Workloads.
const (
	spread = "spread" // keys picked at random from a large set, within an ordinary limit whose tokens Noria never lends
	piped  = "piped"  // the keys of "spread", in pipelines; only over Redis' protocol
	over   = "over"   // one key that gets many more checks than its limit allows

	// Requests of users who are picked at random, with the first or all of userRules.
	oneLimit    = "one limit"
	threeLimits = "three limits"
)

// A job describes the callers and their checks.
type job struct {
	Load    string        `json:"load"`
	Callers int           `json:"callers"`
	First   int           `json:"first"`  // number of the first of these callers, if other processes run the rest
	Of      int           `json:"of"`     // number of callers in all processes
	Keys    int           `json:"keys"`   // number of keys in the workload "spread"
	Number  int           `json:"number"` // number of the load in the run; workloads with one key use another key for each load
	For     time.Duration `json:"for"`
	Each    int64         `json:"each"` // number of checks per caller; replaces the field For if callers run in the nodes' processes
	Rate    float64       `json:"rate"` // checks a second of all callers in all processes; with 0 they ask without a pause
}

// rules returns the limits of each request of j.
func (j job) rules() []rule {
	switch j.Load {
	case oneLimit:
		return userRules()[:1]
	case threeLimits:
		return userRules()
	}
	return alone(j.limit())
}

// ofUsers reports whether the keys of j are users.
func (j job) ofUsers() bool { return j.Load == oneLimit || j.Load == threeLimits }

// limit returns the limit of j, or the first of several.
func (j job) limit() limit {
	switch j.Load {
	case over:
		return scarce()
	case oneLimit, threeLimits:
		return userRules()[0].limit
	}
	return ordinary()
}

// keys returns the keys of j.
func (j job) keys() []string {
	if j.Load == over {
		return []string{fmt.Sprintf("%s:%d", j.Load, j.Number)}
	}
	return newKeySet(j.Keys, spreadSeed).list()
}

// pipelined is the number of checks in a pipeline.
const pipelined = 16

// atOnce returns the number of checks that a caller sends together.
func (j job) atOnce() int {
	if j.Load == piped {
		return pipelined
	}
	return 1
}

// warmup returns the time before the measurement begins.
func (j job) warmup() time.Duration { return j.For / 10 }

// spreadSeed determines the order of the keys in the workload "spread". The order is the same for all services.
const spreadSeed = 7

// share returns the part of j for the i-th of n processes, which together do all of it.
func (j job) share(i, n int) job {
	first := j.Of * i / n
	j.First, j.Callers = first, j.Of*(i+1)/n-first
	return j
}

// jobs returns a job of a workload for each number of callers.
func jobs(load string, callers ...int) []job {
	var js []job
	for _, n := range callers {
		js = append(js, job{Load: load, Callers: n, Of: n})
	}
	return js
}

// usualJobs returns the jobs of every service.
func usualJobs() []job { return append(jobs(spread, manyCallers), jobs(over, manyCallers)...) }

// sized returns j as the n-th load of a run with options o.
func (j job) sized(o options, n int) job {
	j.Keys, j.Number, j.For = o.remoteKeys, n, o.loadTime
	return j
}

// A limit is a rule that every candidate can enforce: a burst, and one more token at a fixed interval. A candidate that has
// only fixed windows allows the burst once an hour, or once a second if that equals the rate.
type limit struct {
	name  string
	every time.Duration
	burst int
}

// ordinary is 5000/h. Callers stay within it, because 20,000 keys have 100 million tokens.
func ordinary() limit { return limit{name: "ordinary", every: time.Hour / 5000, burst: 5000} }

// scarce is 100 a second. Callers that ask without a pause send some hundred times as many checks.
func scarce() limit { return limit{name: "scarce", every: 10 * time.Millisecond, burst: 100} }

// bucket converts l to a limit of Noria. A limit whose burst is refilled in a second, a minute or an hour is written as people write it.
func (l limit) bucket() bucket.Limit {
	if full := l.every * time.Duration(l.burst); full == time.Second || full == time.Minute || full == time.Hour {
		return bucket.Limit{Tokens: int64(l.burst), Per: full, Burst: int64(l.burst)}
	}
	return bucket.Limit{Tokens: 1, Per: l.every, Burst: int64(l.burst)}
}

// perSecond returns the rate of l.
func (l limit) perSecond() float64 { return 1 / l.every.Seconds() }

// window returns the length of the fixed window, with burst requests, that is nearest to l.
func (l limit) window() time.Duration {
	return l.every * time.Duration(l.burst)
}

// permits returns the largest number of requests that l may admit in any span of length d.
func (l limit) permits(d time.Duration) float64 { return float64(l.burst) + d.Seconds()*l.perSecond() }

// keyBytes is the length of each key.
const keyBytes = 24

// A keySet has the keys of one measurement. They exist twice, as strings with the same bytes at different addresses: a
// limiter is filled with one copy and asked with the other, like a server that gets its keys from the network. The
// second copy has a random order and is contiguous in memory, so that the caller's keys are in the processor's cache
// and the limiter's may not be.
type keySet struct {
	n   int
	all string
}

// newKeySet returns n keys, in an order that depends on seed.
func newKeySet(n int, seed uint64) keySet {
	bytes := make([]byte, 0, n*keyBytes)
	for _, i := range rand.New(rand.NewPCG(seed, 0)).Perm(n) {
		bytes = appendKey(bytes, i)
	}
	return keySet{n: n, all: string(bytes)}
}

// asked returns the i-th key to ask about.
func (ks keySet) asked(i int) string { return ks.all[i*keyBytes:][:keyBytes] }

// list returns all keys, in the order in which they are asked about.
func (ks keySet) list() []string {
	list := make([]string, ks.n)
	for i := range list {
		list[i] = ks.asked(i)
	}
	return list
}

// appendKey appends the key with number i, which must be below 10,000,000.
func appendKey(b []byte, i int) []byte { return fmt.Appendf(b, "tenant:%04d/user:%07d", i%1000, i) }
