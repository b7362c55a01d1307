package main

import (
	"context"
	"time"
)

// A run measures everything in rounds.
type run struct {
	options options
	say     func(format string, args ...any) // prints the progress
	keys    []keySet
	results results
	loads   int           // number of loads so far
	binary  string        // path of noria, once it is built
	opening time.Duration // time that services took to start
}

func newRun(o options, say func(string, ...any)) *run {
	r := &run{options: o, say: say, results: results{Machine: thisMachine(), Quick: o.quick, Keys: o.remoteKeys}}
	for i, n := range o.keys {
		r.keys = append(r.keys, newKeySet(n, uint64(i)))
	}
	return r
}

// mostKeys returns the largest number of keys.
func (r *run) mostKeys() int { return r.keys[len(r.keys)-1].n }

// measure runs at least one round, and more as long as there is time, and then judges the targets. An interruption
// or the end of the budget after the first round ends it early, without an error.
func (r *run) measure(ctx context.Context) error {
	began := time.Now()
	if err := setBenchTime(r.options.benchTime); err != nil {
		return err
	}
	rs, err := r.openRemotes(ctx)
	if rs != nil {
		defer rs.end()
	}
	if err != nil {
		return err
	}
	if err := r.grow(ctx); err != nil {
		return err
	}
	inBudget, cancel := context.WithDeadline(ctx, began.Add(r.options.budget))
	defer cancel()
	var longest time.Duration
	first, firstTicks := time.Now(), readTicks()
	for r.results.Rounds < r.options.rounds {
		if r.results.Rounds > 0 && time.Since(began)+longest > r.options.budget {
			r.say("no time for more than %d rounds", r.results.Rounds)
			break
		}
		if r.results.Rounds == 1 {
			ctx = inBudget
		}
		took, err := r.round(ctx, rs)
		if err != nil && ctx.Err() != nil && r.results.Rounds > 0 {
			r.say("interrupted, or out of time: round %d is incomplete", r.results.Rounds+1)
			break
		}
		if err != nil {
			return err
		}
		longest = max(longest, took)
	}
	r.results.Took, r.results.Stolen = time.Since(first), readTicks().stolenSince(firstTicks)
	r.judge()
	return nil
}

// grow measures growth with keys. It leaves out measurements that fail.
func (r *run) grow(ctx context.Context) error {
	if !r.options.scale || r.options.only != "" {
		return nil
	}
	r.skip("what grows with keys", r.growKeys(ctx))
	return ctx.Err()
}

// round measures everything once, and returns the duration.
func (r *run) round(ctx context.Context, rs *remotes) (time.Duration, error) {
	began := time.Now()
	if r.options.only == "" {
		if err := r.measureLocal(ctx); err != nil {
			return 0, err
		}
	}
	local := time.Since(began)
	if err := r.measureRemote(ctx, rs); err != nil {
		return 0, err
	}
	took := time.Since(began)
	r.results.Rounds++
	r.say("round %d of %d: %.0f s inside the process, %.0f s over the network, %.0f s of them until services were there",
		r.results.Rounds, r.options.rounds, local.Seconds(), (took - local).Seconds(), r.opening.Seconds())
	r.opening = 0
	return took, nil
}

// judge judges the targets and prints the verdicts. If only some services were selected, it leaves out targets that
// were not measured.
func (r *run) judge() {
	for _, t := range r.results.targets(r.mostKeys()) {
		v := t.judge()
		if r.options.only != "" && len(v.Measured) == 0 {
			continue
		}
		r.results.Targets = append(r.results.Targets, v)
		r.say("%-12s %s: %s, wanted %s", v.Verdict, v.Target, figure(v.Measured, v.Unit), v.Bound)
	}
}
