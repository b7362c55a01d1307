// Package flood overloads a node, using a fraction of the node's CPU time.
//
// This package is part of Noria's own test tooling.
//
// It sends pre-encoded requests and reads only response statuses. It abandons late responses, and
// skips a request if all connections or streams are busy.
package flood

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/internal/chaos/loadgen"
)

// A Load describes the requests to a node.
type Load struct {
	Addr  string        // of the port
	Conns int           // connections
	Each  int           // maximum in flight per connection; 1 for HTTP/1.1
	Rate  int           // total requests per second; 0 for a closed loop
	For   time.Duration // duration
	Wait  time.Duration // request timeout
	Items int           // checks in each request
}

// A Tally is the result of a Load.
type Tally struct {
	Offered int64 // requests that were due
	Good    int64 // decided in time
	Shed    int64 // rejected in time, because of overload
	Late    int64 // timed out
	Unsent  int64 // skipped, because no connection or stream was free
	Broken  int64 // other responses, and broken connections
	First   string
	Took    time.Duration
}

// Goodput returns the number of decisions in time, per second.
func (t Tally) Goodput() float64 { return float64(t.Good) / t.Took.Seconds() }

// String summarizes t.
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

type outcome int

const (
	good outcome = iota
	shed
	broken
)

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

func (c *counts) addError(err error) {
	text := err.Error()
	c.first.CompareAndSwap(nil, &text)
	c.broken.Add(1)
}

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

// inTicks batches rate requests per second at the end of each tick.
func inTicks(rate int) loadgen.Schedule {
	even := loadgen.Even(rate)
	return func(number int64) time.Duration { return even(number).Truncate(tick) + tick }
}
