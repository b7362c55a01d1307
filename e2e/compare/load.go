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

	"golang.org/x/sync/errgroup"

	"github.com/noriahq/noria/e2e/internal/launch"
	"github.com/noriahq/noria/e2e/internal/loadgen"
)

// An ask function sends one check of key and reports whether it was allowed. It returns an error if the check was not decided as
// expected.
type ask func(ctx context.Context, key string) (allowed bool, err error)

// An asker returns the ask function for one caller, identified by its number, and the limit l.
type asker func(caller int, l limit) ask

// loaded is the result of a load.
type loaded struct {
	loadgen.Tally // only Admitted includes the checks of the warmup
	took          time.Duration
	cpu           time.Duration // processor time of this process and of the services' processes
	whole         time.Duration // duration of the load with its warmup
}

// load runs the job j on the given keys: first for a warmup, and then for the duration that is measured. The last argument
// has the IDs of other processes whose processor time counts.
func load(ctx context.Context, j job, a asker, keys []string, others []int) (loaded, error) {
	return newCallers(j, a, keys).load(ctx, j, others)
}

// load is like the function load, but uses existing callers.
func (cs callers) load(ctx context.Context, j job, others []int) (loaded, error) {
	began := time.Now()
	cs.ask(ctx, j.warmup(), endless)
	cs.forget()
	before, err := processorTime(others)
	if err != nil {
		return loaded{}, err
	}
	took := cs.ask(ctx, j.For, endless)
	after, err := processorTime(others)
	out := loaded{Tally: cs.sum(), took: took, cpu: after - before, whole: time.Since(began)}
	if err == nil {
		err = ctx.Err()
	}
	return out, err
}

// primeKeys checks every key with limit l until it is allowed, with as many callers as are measured later.
func primeKeys(ctx context.Context, a asker, l limit, keys []string) error {
	all, ctx := errgroup.WithContext(ctx)
	for i := range manyCallers {
		all.Go(func() error {
			next := a(i, l)
			for at := i; at < len(keys); at += manyCallers {
				if err := primeKey(ctx, next, keys[at]); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return all.Wait()
}

// primeKey checks key until it is allowed. The first attempts may fail, because a service that has just started may be
// slow, or its nodes may not be connected yet.
func primeKey(ctx context.Context, next ask, key string) error {
	return retry(ctx, func() error {
		allowed, err := next(ctx, key)
		if err == nil && !allowed {
			return errors.Join(launch.ErrGiveUp, errDenied)
		}
		return err
	})
}

var errDenied = errors.New("denied, although there is plenty")

// callers run in parallel.
type callers []*caller

// newCallers returns the callers of j. They use the given asker to check keys.
func newCallers(j job, a asker, keys []string) callers {
	all := make(callers, j.Callers)
	for i := range all {
		number := j.First + i
		all[i] = &caller{
			next: a(number, j.limit()), keys: keys, chance: rand.New(rand.NewPCG(uint64(number), 0)),
			denies: j.Load == over, Tally: loadgen.Tally{Latency: newHistogram()},
		}
	}
	return all
}

// endless is a number of checks that no caller reaches, so that callers end after a given time.
const endless = math.MaxInt64

// ask runs all callers for the duration d. A caller stops early once it has made the given number of checks. The method
// waits for all answers and returns the elapsed time.
func (cs callers) ask(ctx context.Context, d time.Duration, most int64) time.Duration {
	return loadgen.Workers(len(cs), func(i int) { cs[i].ask(ctx, d, most) })
}

// arrive makes the checks of j for the duration d, and waits for all answers. The checks are due at random times, whether or not
// earlier ones are answered, and their latency counts from these times.
func (cs callers) arrive(ctx context.Context, j job, d time.Duration) error {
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
			c.count(c.next(ctx, c.pickKey()))
			c.Latency.Record(time.Since(due))
		}
	}
	chance, rate := rand.New(rand.NewPCG(uint64(j.First), uint64(j.Number)+1)), j.Rate*float64(j.Callers)/float64(j.Of)
	p := loadgen.Pacer{Began: time.Now(), For: d, Schedule: loadgen.Poisson(rate, chance), Sleep: func(_ context.Context, d time.Duration) bool {
		err = alarm.sleep(d)
		return err == nil
	}}
	for idle := cs; p.Next(ctx); {
		select {
		case dues <- p.Due:
			continue
		default:
		}
		if len(idle) > 0 { // only when needed: a new goroutine grows its stack, which a server's have already done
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

// forget resets the results of all callers, except for the number of admitted checks.
func (cs callers) forget() {
	for _, c := range cs {
		c.Latency.Reset()
		c.Tally = loadgen.Tally{Admitted: c.Admitted, Latency: c.Latency}
	}
}

// sum returns the results of all callers together.
func (cs callers) sum() loadgen.Tally {
	sum := loadgen.Tally{Latency: newHistogram()}
	for _, c := range cs {
		sum.Merge(&c.Tally)
	}
	return sum
}

// A caller makes one check after the other, each of a random key. If all callers used the same order, they would wait
// for the same slow keys and so continue in step.
type caller struct {
	next   ask
	pipe   *pipe // if not nil, replaces the field next, and latency is measured for whole pipelines
	keys   []string
	chance *rand.Rand
	denies bool // a denial is a correct answer
	loadgen.Tally
}

// newHistogram returns a histogram for 10 ns to 10 s with a precision of 1 %.
func newHistogram() loadgen.Histogram { return loadgen.NewHistogram(10, 10*time.Second, 2) }

// restEvery is the number of checks after which a caller yields its processor. Real callers do not ask without pause.
// If they did, the runtime would look for incoming network data only every 10 ms.
const restEvery = 16

// ask makes checks for the duration d, up to the given number of checks.
func (c *caller) ask(ctx context.Context, d time.Duration, most int64) {
	p := loadgen.Pacer{Began: time.Now(), For: d, Requests: most}
	for most > 0 && p.Next(ctx) {
		if c.pipe != nil {
			c.pipe.ask(c)
		} else {
			c.count(c.next(ctx, c.pickKey()))
		}
		if c.pipe != nil || c.Asked%restEvery != 0 { // a caller yields while it waits for its pipe
			c.Latency.Record(p.Lap())
		} else {
			c.Latency.Record(time.Since(p.Due))
			runtime.Gosched()
		}
	}
}

// pickKey returns a random key.
func (c *caller) pickKey() string { return c.keys[c.chance.IntN(len(c.keys))] }

// count counts an answer.
func (c *caller) count(allowed bool, err error) {
	o := loadgen.Outcome{Allowed: allowed}
	if err == nil && !allowed && !c.denies {
		err = errDenied
	}
	if err != nil {
		o.Degraded, o.Err = errors.Is(err, errDegraded), err.Error()
	}
	c.Count(o)
}
