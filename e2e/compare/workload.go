package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// Workloads.
const (
	spread   = "spread" // keys picked at random from a large set, with a limit far above demand
	warm     = "warm"   // a tenth of the keys of "spread", so that each caller's process asks about each key several times a second
	heldHere = "local"  // the keys of "spread" that the called node holds; only with callers in the nodes' processes
	apart    = "apart"  // the keys of "spread", with a limit for which Noria gives no leases
	hot      = "hot"    // one key, with a limit far above demand
	hotAlone = "unlent" // one key, with a limit for which Noria gives no leases
	piped    = "piped"  // the keys of "spread", in pipelines; only over Redis' protocol
	over     = "over"   // one key that gets many more checks than its limit allows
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
	Lent    bool          `json:"lent"` // the service borrows tokens of many keys, which takes a while
	Each    int64         `json:"each"` // number of checks per caller; replaces the field For if callers run in the nodes' processes
}

// limit returns the limit of j.
func (j job) limit() limit {
	switch j.Load {
	case over:
		return scarce()
	case hotAlone, apart:
		return unlent()
	}
	return plenty()
}

// keys returns the keys of j.
func (j job) keys() []string {
	switch j.Load {
	case hot, hotAlone, over:
		return []string{fmt.Sprintf("%s:%d", j.Load, j.Number)}
	case warm:
		return newKeySet(j.Keys, spreadSeed).list()[:j.Keys/warmPart]
	}
	return newKeySet(j.Keys, spreadSeed).list()
}

// warmPart is how many times more keys the workload "spread" has than the workload "warm".
const warmPart = 10

// pipelined is the number of checks in a pipeline.
const pipelined = 16

// atOnce returns the number of checks that a caller sends together.
func (j job) atOnce() int {
	if j.Load == piped {
		return pipelined
	}
	return 1
}

// warmup returns the time before the measurement begins. A service that borrows needs some checks of each key at each
// borrower before it has all leases.
func (j job) warmup() time.Duration {
	switch {
	case j.Lent && j.Load == spread:
		return 10 * j.For
	case j.Load == spread && j.Of == manyCallers || j.Load == piped || j.Load == warm:
		return 2 * j.For
	}
	return j.For / 10
}

// lent returns js for a service that borrows tokens of their keys.
func lent(js []job) []job {
	for i := range js {
		js[i].Lent = true
	}
	return js
}

// borrowerJobs returns the jobs of a service that borrows, with the given ones among them. Those with many leases come
// last, because the leases are renewed for some seconds after their job.
func borrowerJobs(more ...job) []job {
	return slices.Concat(
		jobs(spread, 1), jobs(hot, manyCallers), jobs(over, manyCallers), more, lent(jobs(warm, manyCallers)), lent(jobs(spread, manyCallers)),
	)
}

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
func usualJobs() []job {
	js := jobs(spread, 1, manyCallers)
	js = append(js, jobs(hot, manyCallers)...)
	return append(js, jobs(over, manyCallers)...)
}

// sized returns j as the n-th load of a run with options o.
func (j job) sized(o options, n int) job {
	j.Keys, j.Number, j.For = o.remoteKeys, n, o.loadTime
	if j.Lent {
		j.For *= 2 // renewals come in waves
	}
	return j
}

// A limit is a rule that every candidate can enforce: a burst, and one more token at a fixed interval. A candidate that has
// only fixed windows allows the burst once an hour, or once a second if that equals the rate.
type limit struct {
	name  string
	every time.Duration
	burst int
	queue int // for Noria only: number of tokens in the queue
}

// plenty is far above any demand. Tokens are refilled so slowly that no bucket becomes full during the measurement,
// because a full bucket would be removed.
func plenty() limit { return limit{name: "plenty", every: 20 * time.Second, burst: 100_000_000} }

// unlent is like plenty, but in a form for which Noria gives no leases, so the holder decides on every check.
func unlent() limit {
	l := plenty()
	l.name, l.queue = "unlent", 1
	return l
}

// spent denies all requests except the first.
func spent() limit { return limit{name: "spent", every: time.Hour, burst: 1} }

// scarce is 100 a second. Callers that ask without a pause send some hundred times as many checks.
func scarce() limit { return limit{name: "scarce", every: 10 * time.Millisecond, burst: 100} }

// bucket converts l to a limit of Noria.
func (l limit) bucket() bucket.Limit {
	return bucket.Limit{Tokens: 1, Per: l.every, Burst: int64(l.burst), Queue: int64(l.queue)}
}

// perSecond returns the rate of l.
func (l limit) perSecond() float64 { return 1 / l.every.Seconds() }

// window returns the length of the fixed window, with burst requests, that is nearest to l.
func (l limit) window() time.Duration {
	if l == scarce() {
		return time.Second
	}
	return time.Hour
}

// allows reports whether requests after the first one are allowed.
func (l limit) allows() bool { return l.burst > 1 }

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

// key returns the key with number i as a new string.
func key(i int) string { return string(appendKey(make([]byte, 0, keyBytes), i)) }
