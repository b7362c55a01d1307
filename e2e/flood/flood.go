// Package flood sends more requests to a node than it can answer, and needs only a fraction of the node's processor
// time for them.
//
// This package is part of Noria's own test tooling.
//
// It writes requests that were encoded in advance, and reads only the status of the answers. Otherwise it behaves like
// callers with a deadline: it gives up on late answers, and skips a request if all its connections or streams are in
// use.
package flood

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/e2e/internal/loadgen"
)

// A Load describes the requests to a node.
type Load struct {
	Addr  string        // of the port
	Conns int           // connections
	Each  int           // largest number of requests in flight on each connection; 1 for HTTP/1.1
	Rate  int           // requests a second over all connections; 0 to send the next one after each answer
	For   time.Duration // duration
	Wait  time.Duration // deadline of a request
	Items int           // checks in each request
}

// A Tally is the result of a Load.
type Tally struct {
	Offered int64 // requests that were due
	Good    int64 // decided in time
	Shed    int64 // refused in time, because of overload
	Late    int64 // not answered in time
	Unsent  int64 // skipped, because no connection or stream was free
	Broken  int64 // other answers, and broken connections
	First   string
	Took    time.Duration
}

// Goodput returns the number of decisions in time, per second.
func (t Tally) Goodput() float64 { return float64(t.Good) / t.Took.Seconds() }

// String formats t for people.
func (t Tally) String() string {
	s := fmt.Sprintf("%.0f/s good of %.0f/s offered: %d good, %d shed, %d late, %d unsent, %d broken",
		t.Goodput(), float64(t.Offered)/t.Took.Seconds(), t.Good, t.Shed, t.Late, t.Unsent, t.Broken)
	if t.First != "" {
		s += " (" + t.First + ")"
	}
	return s
}

// counts is a Tally that is still growing.
type counts struct {
	offered, good, shed, late, unsent, broken atomic.Int64
	first                                     atomic.Pointer[string]
}

// outcome is the result of one request.
type outcome int

const (
	good outcome = iota
	shed
	broken
)

// add counts an answer. late is set if the answer came after the deadline.
func (c *counts) add(o outcome, late bool) {
	switch {
	case o == broken:
		c.broken.Add(1)
	case late:
		c.late.Add(1)
	case o == shed:
		c.shed.Add(1)
	default:
		c.good.Add(1)
	}
}

// addError counts an error.
func (c *counts) addError(err error) {
	text := err.Error()
	c.first.CompareAndSwap(nil, &text)
	c.broken.Add(1)
}

// tally returns the counts as a Tally, for a run of the given duration.
func (c *counts) tally(took time.Duration) Tally {
	t := Tally{
		Offered: c.offered.Load(), Good: c.good.Load(), Shed: c.shed.Load(), Late: c.late.Load(),
		Unsent: c.unsent.Load(), Broken: c.broken.Load(), Took: took,
	}
	if first := c.first.Load(); first != nil {
		t.First = *first
	}
	return t
}

// run calls conn for each of l's connections, and returns the result.
func (l Load) run(ctx context.Context, conn func(ctx context.Context, id int, c *counts)) Tally {
	ctx, cancel := context.WithTimeout(ctx, l.For)
	defer cancel()
	var c counts
	return c.tally(loadgen.Workers(l.Conns, func(id int) { conn(ctx, id, &c) }))
}

// tick is the interval at which due requests are sent.
const tick = 5 * time.Millisecond

// inTicks returns the schedule of rate requests a second, which are sent together at the end of their tick.
func inTicks(rate int) loadgen.Schedule {
	even := loadgen.Even(rate)
	return func(number int64) time.Duration { return even(number).Truncate(tick) + tick }
}
