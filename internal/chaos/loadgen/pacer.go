// Package loadgen paces requests and counts results, for any protocol.
//
// In a closed loop, each request follows the previous response. In an open loop, requests follow a
// Schedule, and latency counts from their due time, including the wait for a worker.
package loadgen

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/clock"
)

// A Schedule returns a request's due time, relative to the start of the load.
type Schedule func(number int64) time.Duration

// Even returns the schedule of rate requests per second at equal intervals, or nil if rate is 0.
// Rounding errors do not add up.
func Even(rate int) Schedule {
	if rate == 0 {
		return nil
	}
	return func(number int64) time.Duration {
		whole, part := number/int64(rate), number%int64(rate)
		return time.Duration(whole)*time.Second + time.Duration(part)*time.Second/time.Duration(rate)
	}
}

// A Pacer times one goroutine's requests:
//
//	for p.Next(ctx) { send(); record(time.Since(p.Due)) }
//
// Began and For are required.
type Pacer struct {
	Began    time.Time
	For      time.Duration // requests that are due after this time are not sent
	Schedule Schedule      // nil for a closed loop
	Requests int64         // exclusive bound on Number; 0 for none

	// Pacers can split a load by taking request numbers from Shared, or every Stride-th from First.
	// By default a pacer takes all from 0.
	Shared        *atomic.Int64
	First, Stride int64

	Sleep func(context.Context, time.Duration) bool // default: the function Sleep

	// Next sets these fields for each request.
	Number int64
	Due    time.Time

	taken  int64 // requests so far
	lapped bool  // Lap has set Due for the next request
}

// Next waits until the next request is due. It returns false if there is none, or if ctx ends.
func (p *Pacer) Next(ctx context.Context) bool {
	if p.Shared != nil {
		p.Number = p.Shared.Add(1) - 1
	} else {
		p.Number = p.First + p.taken*max(p.Stride, 1)
		p.taken++
	}
	if p.Requests > 0 && p.Number >= p.Requests || ctx.Err() != nil {
		return false
	}
	if p.Schedule == nil {
		if !p.lapped {
			p.Due = time.Now()
		}
		p.lapped = false
		return p.Due.Sub(p.Began) < p.For
	}
	at, sleep := p.Schedule(p.Number), p.Sleep
	if sleep == nil {
		sleep = clock.Pause
	}
	p.Due = p.Began.Add(at)
	return at < p.For && sleep(ctx, time.Until(p.Due))
}

// Lap returns a closed-loop request's latency, and starts the next at the same clock reading. It is
// for requests that are nearly as cheap as reading the clock.
func (p *Pacer) Lap() time.Duration {
	now := time.Now()
	took := now.Sub(p.Due)
	p.Due, p.lapped = now, true
	return took
}

// Workers calls work in n goroutines, with the numbers from 0. It waits for all and returns the elapsed time.
func Workers(n int, work func(worker int)) time.Duration {
	began := time.Now()
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { work(i) })
	}
	all.Wait()
	return time.Since(began)
}
