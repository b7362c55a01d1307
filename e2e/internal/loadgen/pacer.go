// Package loadgen decides when the workers of a load send their requests, and counts the results. noria bench, noria
// chaos, the comparison and the floods in tests all use it. It knows no protocol and no keys.
//
// In a closed loop, a worker sends its next request when it has the answer to the last one. In an open loop, requests are
// due at the times of a Schedule. Their latency counts from these times, so it includes the wait for a busy worker.
package loadgen

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// A Schedule returns the time at which the request with the given number is due, relative to the beginning of the load.
type Schedule func(number int64) time.Duration

// Even returns the schedule of rate requests a second at equal intervals, or nil if rate is 0. Rounding errors do not add up.
func Even(rate int) Schedule {
	if rate == 0 {
		return nil
	}
	return func(number int64) time.Duration {
		whole, part := number/int64(rate), number%int64(rate)
		return time.Duration(whole)*time.Second + time.Duration(part)*time.Second/time.Duration(rate)
	}
}

// Poisson returns a schedule of rate requests a second at random times. Only one Pacer may use it.
func Poisson(rate float64, chance *rand.Rand) Schedule {
	var at time.Duration
	return func(int64) time.Duration {
		at += time.Duration(chance.ExpFloat64() / rate * float64(time.Second))
		return at
	}
}

// A Pacer gives one goroutine the turns for its requests:
//
//	for p.Next(ctx) { send(); record(time.Since(p.Due)) }
//
// Began and For are required.
type Pacer struct {
	Began    time.Time
	For      time.Duration // requests that are due after this time are not sent
	Schedule Schedule      // nil for a closed loop
	Requests int64         // requests with this number or a higher one are not sent; 0 for no limit

	// By default a pacer takes all numbers from 0. Several pacers divide a load in one of two ways: the first that is free
	// takes the next number from the counter Shared, or each takes every Stride-th number from First on.
	Shared        *atomic.Int64
	First, Stride int64

	Sleep func(context.Context, time.Duration) bool // default: the function Sleep

	// Next sets these fields for each request.
	Number int64
	Due    time.Time

	taken  int64 // number of turns so far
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
		sleep = Sleep
	}
	p.Due = p.Began.Add(at)
	return at < p.For && sleep(ctx, time.Until(p.Due))
}

// Lap returns the latency of the current request of a closed loop, and lets the next one begin at the same reading of the
// clock. It is for requests that take little longer than a reading.
func (p *Pacer) Lap() time.Duration {
	now := time.Now()
	took := now.Sub(p.Due)
	p.Due, p.lapped = now, true
	return took
}

// Sleep waits for d. It returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	if d <= 0 {
		return ctx.Err() == nil
	}
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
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
