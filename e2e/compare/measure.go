package main

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/noriahq/noria/internal/chaos/loadgen"
)

// A candidate is a running system under test.
type candidate struct {
	name    string
	addrs   []string // where it takes HTTP requests, if it is a proxy
	pods    podSet   // where it generates its own load, if it is a service
	servers []*process
}

// A result sums the slices of one candidate under one workload.
type result struct {
	loadgen.Tally
	cpu, took time.Duration
}

func newResult() *result { return &result{Tally: newTally()} }

// newTally records latencies from 1 µs to a minute, with a precision of 1%.
func newTally() loadgen.Tally {
	return loadgen.Tally{Latency: loadgen.NewHistogram(time.Microsecond, time.Minute, 2)}
}

func (r *result) cpuMillis() float64 { return 1000 * r.cpu.Seconds() / float64(r.Requests) } // per request
func (r *result) p50Millis() float64 { return float64(r.Latency.ValueAtQuantile(50)) / 1e6 }
func (r *result) perSecond() float64 { return float64(r.Requests) / r.took.Seconds() }

// results are by the name of the candidate.
type results map[string]*result

// alternate measures one short slice of each candidate per round, in random order, so that the
// machine's changing speed affects all alike.
func alternate(all []*candidate, rounds int, slice func(c *candidate, round int) (*result, error)) (results, error) {
	sums := results{}
	for _, c := range all {
		sums[c.name] = newResult()
	}
	for round := range rounds {
		for _, i := range rand.Perm(len(all)) {
			r, err := slice(all[i], round)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", all[i].name, err)
			}
			sum := sums[all[i].name]
			sum.Merge(&r.Tally)
			sum.cpu += r.cpu
			sum.took += r.took
		}
	}
	return sums, nil
}

// cpuDuring returns the CPU time that ps and their children use while do runs.
func cpuDuring(ps []*process, do func() error) (time.Duration, error) {
	var pids []int
	for _, p := range ps {
		pids = append(pids, p.Pid())
	}
	pids = withChildren(pids)
	before, err := cpuTime(pids)
	if err != nil {
		return 0, err
	}
	if err := do(); err != nil {
		return 0, err
	}
	after, err := cpuTime(pids)
	return after - before, err
}

// countFailures returns "N of M" for the requests of all results that are not nil.
func countFailures(all []*result) string {
	var failed, requests int64
	for _, r := range all {
		if r != nil {
			failed += r.Failed
			requests += r.Requests
		}
	}
	return formatCount(failed) + " of " + formatCount(requests)
}
