// Package shed protects a node from overload by limiting connections, queueing requests and
// rejecting the least important first.
//
// The overload signal is the Go scheduler's p90 latency, which unlike an in-flight limit also
// reflects unread requests. Above Config.Delay, reads are rejected and checks are queued. See
// Nichols and Jacobson, Controlling Queue Delay (2012); Maurer, Fail at Scale (2015); Zhou et al.,
// Overload Control for Scaling WeChat Microservices, arXiv:1806.04075.
//
// Rejecting a check costs nearly as much as serving it, so immediate retries would saturate the
// node (Cho et al., Overload Control for us-scale RPCs with Breakwater, OSDI 2020). Checks
// therefore queue for up to Config.Delay, and enough are admitted to keep the CPUs busy. Clients
// have limited connections and streams, so this backpressure leaves CPU time for peer traffic.
package shed

import (
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"time"
)

// A Priority is the importance of a request.
type Priority uint8

// Priorities. Peer requests bypass the Gate.
const (
	Vital Priority = iota // health checks; never rejected
	Give                  // refunds, settlements and releases; never rejected for CPU load
	Check                 // rate limit checks
	Read                  // read-only; rejected first
	priorities
)

// String returns the label of p in metrics.
func (p Priority) String() string {
	switch p {
	case Vital:
		return "vital"
	case Give:
		return "give"
	case Check:
		return "check"
	case Read:
		return "read"
	case priorities:
	}
	return "unknown"
}

// An Entry is the API through which a request arrives.
type Entry uint8

// The entries.
const (
	API        Entry = iota // HTTP/JSON
	GRPC                    // noria.v1
	RLS                     // Envoy's rate limit service, over HTTP and gRPC
	Auth                    // sub-requests
	Gubernator              // over HTTP and gRPC
	Gateway                 // the reverse proxy
	Redis                   // clients of Redis
	entries
)

// String returns the label of e in metrics.
func (e Entry) String() string {
	if e >= entries {
		return "unknown"
	}
	return [...]string{"api", "grpc", "rls", "auth", "gubernator", "gateway", "redis"}[e]
}

// Config configures a Gate. The zero value is ready for use.
type Config struct {
	// Delay is the p90 scheduler latency above which reads are rejected, and checks are queued for
	// up to Delay, then rejected. Lower values reduce latency but reject more of a burst. Default:
	// 500ms. See also Never.
	Delay time.Duration

	// MaxCalls limits in-flight requests, which take 10 to 20 KB each. Priority Give gets 25% more.
	// Default: 16,384.
	MaxCalls int

	// Waiting returns how many requests are waiting for a peer. They do not count toward MaxCalls,
	// and need their own bound. Default: 0.
	Waiting func() int

	// Stall is how long a gRPC client may leave stream responses unread. Clients report progress
	// only per quarter window, possibly megabytes, so low values may drop slow ones. Default: 5m.
	Stall time.Duration

	// Writing reports whether a write to client's connection is blocked. Its streams then stay
	// open, leaving the stall to the Listener. Default: false.
	Writing func(client net.Addr) bool

	// Waits returns the p90 scheduler latency. Default: from the Go runtime.
	Waits func() time.Duration

	// Memory returns memory utilization from 0 to 1, or 0 without a limit. Default: relative to GOMEMLIMIT.
	Memory func() float64

	// Log, if not nil, records when shedding starts and stops.
	Log *slog.Logger
}

// Never is a Delay that ignores scheduler latency.
const Never time.Duration = -1

const defaultDelay = 500 * time.Millisecond

// A Gate performs admission control. A nil Gate admits everything. It is safe for concurrent use.
type Gate struct {
	config     Config
	overloaded atomic.Bool
	idle       atomic.Bool  // Run sleeps until the next request
	_          [56]byte     // keeps the read-mostly flags on their own cache line
	calls      atomic.Int64 // in flight, including queued
	done       atomic.Int64 // completed during the overload
	queue      waitQueue
	shed       [entries][priorities]atomic.Uint64

	stalled atomic.Uint64 // gRPC streams aborted
	wake    chan struct{} // resumes Run
}

// NewGate returns a Gate. Until Run is called it only enforces MaxCalls.
func NewGate(c Config) *Gate {
	if c.Delay == 0 {
		c.Delay = defaultDelay
	}
	if c.MaxCalls <= 0 {
		c.MaxCalls = 16_384
	}
	if c.Stall <= 0 {
		c.Stall = 5 * time.Minute
	}
	if c.Writing == nil {
		c.Writing = func(net.Addr) bool { return false }
	}
	if c.Waiting == nil {
		c.Waiting = func() int { return 0 }
	}
	if c.Waits == nil {
		c.Waits = newLatencyMeter().p90
	}
	if c.Memory == nil {
		c.Memory = newMemoryMeter().used
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return &Gate{config: c, wake: make(chan struct{}, 1)}
}

// Enter reports whether a request is admitted, blocking while it is queued, at most until ctx ends.
// If admitted, the caller must call Leave. Otherwise the rejection is counted, and the caller must
// respond with failure.ErrOverloaded.
func (g *Gate) Enter(ctx context.Context, e Entry, p Priority) bool {
	return g == nil || g.addCall(e, p) && g.admit(ctx, e, p)
}

// admit follows addCall, and undoes it on rejection.
func (g *Gate) admit(ctx context.Context, e Entry, p Priority) bool {
	if g.overloaded.Load() && !g.wait(ctx, e, p) {
		g.calls.Add(-1)
		return false
	}
	return true
}

// countCall counts an in-flight request, wakes Run if it is idle, and returns the count.
func (g *Gate) countCall() int64 {
	n := g.calls.Add(1)
	if g.idle.Load() && g.idle.Swap(false) {
		select {
		case g.wake <- struct{}{}:
		default: // already signaled, or Run has ended
		}
	}
	return n
}

func (g *Gate) addCall(e Entry, p Priority) bool {
	if !g.hasRoom(g.countCall(), p) {
		g.calls.Add(-1)
		g.shed[e][p].Add(1)
		return false
	}
	return true
}

// hasRoom reports whether an nth in-flight request of priority p fits.
func (g *Gate) hasRoom(n int64, p Priority) bool {
	limit := int64(g.config.MaxCalls)
	if p == Give {
		limit += limit / 4
	}
	return n <= limit || p == Vital || n-int64(g.config.Waiting()) <= limit
}

// IsCrowded reports whether at least half of Config.MaxCalls are in flight.
func (g *Gate) IsCrowded() bool { return 2*g.calls.Load() >= int64(g.config.MaxCalls) }

// Wait is Enter for part of an admitted request, and needs no Leave.
func (g *Gate) Wait(ctx context.Context, e Entry, p Priority) bool {
	return g == nil || !g.overloaded.Load() || g.wait(ctx, e, p)
}

// wait decides admission during an overload.
func (g *Gate) wait(ctx context.Context, e Entry, p Priority) bool {
	switch p {
	case Vital, Give:
		return true
	case Check:
		if g.enqueue(ctx) {
			return true
		}
	case Read, priorities:
	}
	g.shed[e][p].Add(1)
	return false
}

// enqueue waits for admission, but rejects immediately if ctx's deadline is too close.
func (g *Gate) enqueue(ctx context.Context) bool {
	if end, ok := ctx.Deadline(); ok && time.Until(end) < 2*g.config.queueDelay() {
		return false
	}
	return g.queue.wait(ctx)
}

// A check is queued for at most maxQueueDelays * Config.Delay, plus one tick.
const maxQueueDelays = 1

// queueDelay uses the default for Never, since memory pressure still queues checks.
func (c *Config) queueDelay() time.Duration {
	if c.Delay <= 0 {
		return defaultDelay
	}
	return c.Delay
}

// Leave ends a request that Enter has admitted.
func (g *Gate) Leave() {
	if g == nil {
		return
	}
	g.calls.Add(-1)
	if g.overloaded.Load() {
		g.done.Add(1)
	}
}

// A Count is the number of rejected requests of one kind.
type Count struct {
	Entry    Entry
	Priority Priority
	Shed     uint64
}

// Stats is a snapshot of a Gate.
type Stats struct {
	// Overloaded reports whether the Gate is shedding.
	Overloaded bool

	// Calls counts in-flight requests, of which Held are queued.
	Calls, Held int

	// Stalled counts gRPC streams aborted for not reading.
	Stalled uint64

	// Counts has an entry per rejectable kind.
	Counts []Count
}

// Stats returns a snapshot of g.
func (g *Gate) Stats() Stats {
	if g == nil {
		return Stats{}
	}
	s := Stats{Overloaded: g.overloaded.Load(), Calls: int(g.calls.Load()), Held: g.queue.len(), Stalled: g.stalled.Load()}
	for e := range entries {
		for p := Give; p < priorities; p++ {
			s.Counts = append(s.Counts, Count{e, p, g.shed[e][p].Load()})
		}
	}
	return s
}
