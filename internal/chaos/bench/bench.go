// Package bench is the engine of noria bench, which measures throughput and latency. Use that
// command instead: this package is public only because cmd/noria cannot import e2e/internal.
package bench

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/internal/chaos/loadgen"
	"github.com/noriahq/noria/internal/chaos/nodeapi"

	"google.golang.org/grpc"
)

// A Config describes a run. The caller validates it; see the noria bench flags of the same names.
type Config struct {
	Targets []Target // used round-robin

	Concurrency int
	Rate        int // requests per second; 0 runs a closed loop
	Duration    time.Duration
	Requests    int // 0 for no limit
	Timeout     time.Duration

	Limit  string
	Cost   int
	Batch  int // checks per request
	Stream bool

	Keys   int
	Dist   string // uniform, zipf or hot
	Prefix string
	Seed   int

	// Watch, if not nil, is called once a second with the results so far, and not after Run has returned.
	Watch func(Report)
}

// A Target is a node under load. Set either Conn, or HTTP and URL.
type Target struct {
	Name string // for the report
	Conn *grpc.ClientConn
	HTTP *http.Client
	URL  string // of /v1/check
}

// Run sends requests until the run is over or ctx ends. It closes the connections of the targets.
func Run(ctx context.Context, c Config) Report {
	var callers []caller
	for _, t := range c.Targets {
		callers = append(callers, c.callerOf(t))
	}
	return c.run(ctx, callers)
}

// A load is a running bench.
type load struct {
	*Config
	callers []caller  // one per target
	shards  [16]shard // reduces lock contention
}

// A shard has the results of some workers.
type shard struct {
	mu    sync.Mutex
	tally loadgen.Tally // guarded by mu
}

func newTally() loadgen.Tally {
	return loadgen.Tally{Latency: loadgen.NewHistogram(time.Microsecond, time.Hour, 3)}
}

func (c *Config) run(ctx context.Context, callers []caller) Report {
	l := &load{Config: c, callers: callers}
	defer l.close()
	for i := range l.shards {
		l.shards[i].tally = newTally()
	}
	pacer := loadgen.Pacer{
		Began: time.Now(), For: c.Duration, Schedule: loadgen.Even(c.Rate), Requests: int64(c.Requests), Shared: new(atomic.Int64),
	}
	until, cancel := context.WithDeadline(ctx, pacer.Began.Add(c.Duration))
	defer cancel()
	if c.Watch != nil {
		defer l.watch(pacer.Began)()
	}
	// If a stream accepts no more messages, its workers would wait beyond their timeouts.
	defer time.AfterFunc(c.Duration+c.Timeout, l.close).Stop()
	return l.report(loadgen.Workers(c.Concurrency, func(number int) { l.work(ctx, until, pacer, number) }))
}

func (l *load) watch(began time.Time) (stop func()) {
	stopped := make(chan struct{})
	go func() {
		for tick := time.Tick(time.Second); ; {
			select {
			case <-stopped:
				return
			case now := <-tick:
				l.Watch(l.report(now.Sub(began)))
			}
		}
	}()
	return func() { stopped <- struct{}{} }
}

func (l *load) close() {
	for _, c := range l.callers {
		c.close()
	}
}

// errorPause keeps a closed loop from spinning when connections to a dead node fail immediately.
const errorPause = 10 * time.Millisecond

// work sends requests while until is live. Canceling ctx also aborts the request in flight.
func (l *load) work(ctx, until context.Context, p loadgen.Pacer, number int) {
	picker := keySpace{size: l.Keys, dist: l.Dist, prefix: l.Prefix, seed: l.Seed}.picker(number)
	keys, checks, cost := make([]string, l.Batch), make([]nodeapi.Check, l.Batch), int64(l.Cost)
	for p.Next(until) {
		picker.pick(keys)
		for i, key := range keys {
			checks[i] = nodeapi.Check{Key: key, Limit: l.Limit, Cost: &cost}
		}
		callCtx, cancel := context.WithTimeout(ctx, l.Timeout)
		got := l.callers[p.Number%int64(len(l.callers))].send(callCtx, number, checks)
		cancel()
		if ctx.Err() != nil {
			return // stopped: an interrupted request does not count
		}
		l.shards[number%len(l.shards)].add(got, time.Since(p.Due))
		if got.Err != "" && l.Rate == 0 {
			clock.Pause(until, errorPause)
		}
	}
}

// add counts a request. Errors stay out of the histogram, because they can be misleadingly fast.
func (s *shard) add(o loadgen.Outcome, latency time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tally.Count(o)
	if o.Err == "" {
		s.tally.Latency.Record(latency)
	}
}
