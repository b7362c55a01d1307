package commands

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// A load is a running bench.
type load struct {
	bench   *bench
	callers []caller
	tally   *tally
	tickets atomic.Int64 // requests that were given to a caller
}

// newLoad returns a load that runs b with callers, one per target.
func newLoad(b *bench, callers []caller) *load {
	return &load{bench: b, callers: callers, tally: newTally()}
}

// run sends requests until the bench is over or ctx ends, and returns how long that took.
func (l *load) run(ctx context.Context) time.Duration {
	began := time.Now()
	until, cancel := context.WithDeadline(ctx, began.Add(l.bench.duration))
	defer cancel()
	// If a stream accepts no more messages, its workers would wait beyond their timeouts.
	stuck := time.AfterFunc(l.bench.duration+l.bench.timeout, l.close)
	defer stuck.Stop()
	var g sync.WaitGroup
	for i := range l.bench.concurrency {
		g.Go(func() { l.work(ctx, until, began, i) })
	}
	g.Wait()
	return time.Since(began)
}

// close closes all connections.
func (l *load) close() {
	for _, c := range l.callers {
		c.close()
	}
}

// work is the loop of one worker. It starts no new request once its second context, until, has ended. When ctx ends, the request
// in progress is canceled too.
func (l *load) work(ctx, until context.Context, began time.Time, number int) {
	var (
		picker = l.bench.keys.picker(number)
		keys   = make([]string, l.bench.batch)
		timer  = time.NewTimer(time.Hour)
	)
	defer timer.Stop()
	for until.Err() == nil {
		ticket := l.tickets.Add(1) - 1
		if l.bench.requests > 0 && ticket >= int64(l.bench.requests) {
			return
		}
		start, ok := l.turn(until, timer, began, ticket)
		if !ok {
			return
		}
		picker.pick(keys)
		got := l.ask(ctx, int(ticket), number, keys)
		if ctx.Err() != nil {
			return // stopped: an interrupted request does not count
		}
		l.tally.add(number, time.Since(start), got)
		if got.err != "" && l.bench.rate == 0 && !pause(until, timer) {
			return
		}
	}
}

// turn returns the time at which the request with the given ticket number should start. In an open loop, that is its time in the
// schedule, and turn waits for it. In a closed loop, it is the current time. turn returns false if that time is after the end of
// the bench.
func (l *load) turn(until context.Context, timer *time.Timer, began time.Time, ticket int64) (start time.Time, ok bool) {
	if l.bench.rate == 0 {
		return time.Now(), true
	}
	start = began.Add(schedule(ticket, l.bench.rate))
	if end, _ := until.Deadline(); !start.Before(end) {
		return start, false
	}
	wait := time.Until(start)
	if wait <= 0 {
		return start, true // the request is late, and its latency will include the delay
	}
	timer.Reset(wait)
	select {
	case <-timer.C:
		return start, true
	case <-until.Done():
		return start, false
	}
}

// schedule returns the start time of a request in an open loop, relative to the beginning of the run.
func schedule(ticket int64, rate int) time.Duration {
	whole, part := ticket/int64(rate), ticket%int64(rate)
	return time.Duration(whole)*time.Second + time.Duration(part)*time.Second/time.Duration(rate)
}

// errorPause is how long a worker of a closed loop waits after an error. A dead node refuses connections at once, and
// without a pause the worker would repeat its request a million times a second.
const errorPause = 10 * time.Millisecond

// pause waits for errorPause. It returns false if the bench ended meanwhile.
func pause(until context.Context, timer *time.Timer) bool {
	timer.Reset(errorPause)
	select {
	case <-timer.C:
		return true
	case <-until.Done():
		return false
	}
}

// ask sends the request with the given ticket number. The targets take turns.
func (l *load) ask(ctx context.Context, ticket, number int, keys []string) outcome {
	ctx, cancel := context.WithTimeout(ctx, l.bench.timeout)
	defer cancel()
	return l.callers[ticket%len(l.callers)].ask(ctx, number, keys)
}
