package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"
)

// manyCallers is the number of parallel callers in measurements with more than one.
const manyCallers = 64

// A remoteCase is one way to measure a service.
type remoteCase struct {
	Who     string `json:"who"`
	Load    string `json:"load"` // the workload
	Callers int    `json:"callers"`
}

// remote is a record of the results of a remoteCase.
type remote struct {
	remoteCase
	Limit     string  `json:"limit"` // as Noria writes it
	PerSecond samples `json:"per_second"`
	P50       samples `json:"p50_us"`
	P99       samples `json:"p99_us"`
	CPU       samples `json:"cpu_us"`             // processor time of a check, over all processes
	Asked     int64   `json:"asked"`              // number of checks in all rounds
	Failed    int64   `json:"failed,omitempty"`   // checks that were not decided as expected
	Refused   int64   `json:"refused,omitempty"`  // those of them that were not admitted
	Degraded  int64   `json:"degraded,omitempty"` // those of them that were answered without their holder
	Failure   string  `json:"failure,omitempty"`  // the first error

	// These fields are set only for the workload "over": the number of admitted checks, and the number
	// that the limit allows in the same time.
	Admitted int64   `json:"admitted,omitempty"`
	Permits  float64 `json:"permits,omitempty"`
}

// A way is one way to send checks to a service.
type way struct {
	name string
	jobs []job
	load func(context.Context, job) (loaded, error)
}

// wayFrom returns a way in which callers in this process send the checks. The last arguments are the IDs of other processes
// whose processor time counts. The workload "spread" uses the given keys.
func wayFrom(name string, js []job, a asker, keys []string, others ...int) way {
	return way{name: name, jobs: js, load: func(ctx context.Context, j job) (loaded, error) {
		of := keys
		if j.Load != spread {
			of = j.keys()
		}
		return load(ctx, j, a, of, others)
	}}
}

// A service is started for its part of each round and then ended, so that only one service runs at a time.
type service struct {
	names []string // of its ways
	open  func(ctx context.Context) ([]way, func(), error)
}

// remotes has all services, and the processes that they need during the whole run.
type remotes struct {
	services []service
	keys     []string
	ends     []func()
}

// openRemotes prepares all services. It leaves out those that are not available, and reports the reason to r.skip.
func (r *run) openRemotes(ctx context.Context) (*remotes, error) {
	rs := &remotes{}
	rs.keys = newKeySet(r.options.remoteKeys, spreadSeed).list()
	dir, err := os.MkdirTemp("", "noria-compare-")
	if err != nil {
		return rs, err
	}
	rs.ends = append(rs.ends, func() { _ = os.RemoveAll(dir) }) // if this fails, the system removes the folder later
	rs.addEmbedded(r)
	rs.addServed(ctx, r, dir)
	rs.addRedis(ctx, r)
	rs.addGubernator(ctx, r, dir)
	rs.services = slices.DeleteFunc(rs.services, func(s service) bool { return !r.wanted(s.names...) })
	return rs, nil
}

// wanted reports whether something with one of these names is to be measured.
func (r *run) wanted(names ...string) bool { return selects(r.options.only, names...) }

// selects reports whether a value of the flag -only selects one of the names.
func selects(only string, names ...string) bool {
	for text := range strings.SplitSeq(only, "|") {
		if slices.ContainsFunc(names, func(n string) bool { return strings.Contains(n, text) }) {
			return true
		}
	}
	return false
}

// end ends everything that runs during the whole run.
func (rs *remotes) end() {
	for _, end := range slices.Backward(rs.ends) {
		end()
	}
}

// measureRemote measures all services, one after the other. A service that fails is left out of later rounds, so its
// results come from the first rounds.
func (r *run) measureRemote(ctx context.Context, rs *remotes) error {
	rand.Shuffle(len(rs.services), func(i, j int) { rs.services[i], rs.services[j] = rs.services[j], rs.services[i] })
	rs.services = slices.DeleteFunc(rs.services, func(s service) bool {
		if ctx.Err() != nil {
			return false
		}
		err := r.measureService(ctx, s)
		if err == nil || ctx.Err() != nil {
			return false
		}
		r.skip(strings.Join(s.names, "; "), fmt.Errorf("round %d: %w", r.results.Rounds+1, err))
		return true
	})
	return ctx.Err()
}

// measureService starts s, measures all its ways, and ends it.
func (r *run) measureService(ctx context.Context, s service) error {
	began := time.Now()
	ways, end, err := s.open(ctx)
	if err != nil {
		return err
	}
	defer end()
	opening := time.Since(began)
	r.opening += opening
	defer func() {
		r.say("%s: %.0f s, %.0f of them to start", s.names[0], time.Since(began).Seconds(), opening.Seconds())
	}()
	rand.Shuffle(len(ways), func(i, j int) { ways[i], ways[j] = ways[j], ways[i] })
	for _, w := range ways {
		for _, j := range w.jobs {
			r.loads++
			l, err := w.load(ctx, j.sized(r.options, r.loads))
			if err != nil {
				return fmt.Errorf("%s, %s with %d callers: %w", w.name, j.Load, j.Callers, err)
			}
			r.results.addRemote(remoteCase{Who: w.name, Load: j.Load, Callers: j.Callers}, j.limit(), l)
		}
	}
	return nil
}
