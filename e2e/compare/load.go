package main

import (
	"cmp"
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"runtime"
	"sync"
	"time"

	"github.com/noriahq/noria/internal/chaos/loadgen"
)

// A checkFunc sends one check. It returns an error for any unexpected result.
type checkFunc func(ctx context.Context, key string) (allowed bool, err error)

var errDenied = errors.New("rejected within its limit")

// callers run in parallel.
type callers []*caller

func newCallers(j job, newCheck func() checkFunc, keys []string) callers {
	all := make(callers, j.Callers)
	for i := range all {
		all[i] = &caller{check: newCheck(), keys: keys, rng: rand.New(rand.NewPCG(uint64(j.First+i), 0)), Tally: newTally()}
	}
	return all
}

// run sends checks for d, at j's rate or in a closed loop, and returns the elapsed time.
func (cs callers) run(ctx context.Context, j job, d time.Duration) (time.Duration, error) {
	if j.Rate > 0 {
		return d, cs.runOpenLoop(ctx, j, d)
	}
	return cs.runClosedLoop(ctx, d, math.MaxInt64), ctx.Err()
}

// runClosedLoop runs each caller for d, or up to most checks, and returns the elapsed time.
func (cs callers) runClosedLoop(ctx context.Context, d time.Duration, most int64) time.Duration {
	return loadgen.Workers(len(cs), func(i int) { cs[i].run(ctx, d, most) })
}

// runOpenLoop sends j's checks with Poisson arrivals for d, and waits for the responses. Latency
// counts from the scheduled time.
func (cs callers) runOpenLoop(ctx context.Context, j job, d time.Duration) error {
	alarm, err := newAlarm()
	if err != nil {
		return err
	}
	defer alarm.Close()
	var running sync.WaitGroup
	defer running.Wait()
	dues := make(chan time.Time)
	defer close(dues)
	work := func(c *caller) {
		for due := range dues {
			c.count(c.check(ctx, c.pickKey()))
			c.Latency.Record(time.Since(due))
		}
	}
	rng, rate := rand.New(rand.NewPCG(uint64(j.First), uint64(j.Round)+1)), j.Rate*float64(j.Callers)/float64(j.TotalCallers)
	p := loadgen.Pacer{
		Began: time.Now(), For: d, Schedule: poisson(rate, rng),
		Sleep: func(_ context.Context, d time.Duration) bool {
			err = alarm.sleep(d)
			return err == nil
		},
	}
	for idle := cs; p.Next(ctx); {
		select {
		case dues <- p.Due:
			continue
		default:
		}
		if len(idle) > 0 { // only on demand: unlike a server's, a new goroutine must grow its stack
			c := idle[0]
			idle = idle[1:]
			running.Go(func() { work(c) })
		}
		dues <- p.Due
	}
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return err
	}
	return alarm.sleep(time.Until(p.Began.Add(d)))
}

// drain returns the results of all callers, and clears them.
func (cs callers) drain() loadgen.Tally {
	sum := newTally()
	for _, c := range cs {
		sum.Merge(&c.Tally)
		c.Latency.Reset()
		c.Tally = loadgen.Tally{Latency: c.Latency}
	}
	return sum
}

// A caller checks keys sequentially, in random order so that callers do not convoy behind slow keys.
type caller struct {
	check checkFunc
	keys  []string
	rng   *rand.Rand
	loadgen.Tally
}

// Callers yield every yieldEvery checks. Otherwise the runtime would poll the network only every 10 ms.
const yieldEvery = 16

func (c *caller) run(ctx context.Context, d time.Duration, most int64) {
	p := loadgen.Pacer{Began: time.Now(), For: d, Requests: most}
	for most > 0 && p.Next(ctx) {
		c.count(c.check(ctx, c.pickKey()))
		if c.Requests%yieldEvery != 0 {
			c.Latency.Record(p.Lap())
		} else {
			c.Latency.Record(time.Since(p.Due))
			runtime.Gosched()
		}
	}
}

func (c *caller) pickKey() string { return c.keys[c.rng.IntN(len(c.keys))] }

func (c *caller) count(allowed bool, err error) {
	o := loadgen.Outcome{Allowed: allowed}
	if err == nil && !allowed {
		err = errDenied
	}
	if err != nil {
		o.Degraded, o.Err = errors.Is(err, errDegraded), err.Error()
	}
	c.Count(o)
}

// poisson returns a schedule of rate requests per second at random times. Only one Pacer may use it.
func poisson(rate float64, rng *rand.Rand) loadgen.Schedule {
	var at time.Duration
	return func(int64) time.Duration {
		at += time.Duration(rng.ExpFloat64() / rate * float64(time.Second))
		return at
	}
}
