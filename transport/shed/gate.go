// Package shed protects a node from overload. It refuses connections beyond a maximum. If the processors are
// overloaded it holds requests back, and refuses the least important ones first.
//
// This package is for building servers. Applications use transport/noria.
//
// The signal for overload is how long runnable goroutines wait for a processor, which the Go runtime measures. A
// request that the node has not begun to read also waits for a processor, so a bound on requests under way would not
// notice it. While more than one wait in ten is longer than Config.Delay, reads are refused and checks held back.
// Queueing delay as the signal of overload: Nichols and Jacobson, Controlling Queue Delay (2012); Maurer, Fail at
// Scale (2015); Zhou et al., Overload Control for Scaling WeChat Microservices, arXiv:1806.04075.
//
// Refusing a check costs nearly as much as answering it. So a node that refuses at once, and is asked again at once,
// has little time for anything else (Cho et al., Overload Control for us-scale RPCs with Breakwater, OSDI 2020).
// Therefore checks first wait in a queue for at most Config.Delay, which costs almost nothing. The gate admits enough
// checks to keep the processors busy. Clients have a limited number of connections and streams, so they cannot send
// more while they wait. So the node's other work, such as answering its peers, does not wait long for a processor.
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

// The priorities. Requests of other nodes have none, because they do not pass a Gate.
const (
	Vital Priority = iota // health checks; never refused
	Give                  // returns tokens or slots, such as settlements and releases; never refused because of the processors
	Check                 // asks for a decision
	Read                  // only reads something; refused first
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

// An Entry is a way in for requests.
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
	// Delay is how long goroutines may wait for a processor. While a tenth of all waits is longer, reads are refused.
	// Checks are held back for up to Delay, and then refused. Default: 500ms; with Never, no check is held back. A
	// lower value shortens the wait for answers, and refuses more requests in a burst.
	Delay time.Duration

	// MaxCalls is the number of requests that may be under way at once. For requests of the priority Give, the
	// maximum is a quarter higher. Default: 16,384. Each request costs some 10 to 20 KB, so a higher value takes more
	// memory before the node refuses.
	MaxCalls int

	// Waiting returns the number of requests that wait for another node. These are no sign of overload, so they do not
	// count towards MaxCalls. The number must have a bound of its own. Default: it returns 0.
	Waiting func() int

	// Stall is how long the client of a gRPC stream may stop reading while answers wait for it. Default: 5m. A client
	// reports its progress only after it has read a quarter of its window, which may be megabytes, so a lower value
	// may cut off slow clients.
	Stall time.Duration

	// Writing reports whether a write to the connection of a client, given by its address, is blocked. In that case
	// the client's streams are slow because of the connection, and they continue; a Listener closes connections that
	// stall. Default: it returns false.
	Writing func(client net.Addr) bool

	// Waits returns the current 90th percentile of goroutines' waits for a processor. Default: by the measurements of
	// the Go runtime.
	Waits func() time.Duration

	// Memory returns the part of the available memory that is in use, from 0 to 1, or 0 if there is no limit.
	// Default: by GOMEMLIMIT.
	Memory func() float64

	// Log receives a line when the node begins to refuse requests, and one when it stops doing so. Default: none are
	// logged.
	Log *slog.Logger
}

// Never is the Delay of a Gate that ignores the waits for processors.
const Never time.Duration = -1

const usualDelay = 500 * time.Millisecond

// A Gate decides which requests are refused. A nil Gate admits all. Its methods are safe for concurrent use.
type Gate struct {
	config Config
	over   atomic.Bool  // overloaded: checks are held back, and reads refused; read by every request, rarely written
	rests  atomic.Bool  // Run is idle until the next request; also read by every request, and rarely written
	_      [56]byte     // gives the flags above a cache line of their own: every request writes the fields below
	calls  atomic.Int64 // requests under way
	done   atomic.Int64 // requests that ended during the overload
	held   holdQueue    // requests under way that are held back
	shed   [entries][priorities]atomic.Uint64

	stalled atomic.Uint64 // number of gRPC streams that were ended
	wake    chan struct{} // has an element when Run has to resume
}

// NewGate returns a Gate. Until Run is called it only enforces MaxCalls.
func NewGate(c Config) *Gate {
	if c.Delay == 0 {
		c.Delay = usualDelay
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
		c.Waits = newWaits().now
	}
	if c.Memory == nil {
		c.Memory = newMemory().used
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return &Gate{config: c, wake: make(chan struct{}, 1)}
}

// Enter reports whether a request with the entry e is admitted. If so, it is under way until the caller calls Leave.
// If not, it was counted as refused, and the caller has to answer with transport.ErrOverloaded. Enter blocks while
// the request is held back, at most until ctx ends.
func (g *Gate) Enter(ctx context.Context, e Entry, p Priority) bool {
	return g == nil || g.addCall(e, p) && g.admit(ctx, e, p)
}

// admit completes Enter after addCall. If it refuses the request, it undoes addCall.
func (g *Gate) admit(ctx context.Context, e Entry, p Priority) bool {
	if g.over.Load() && !g.wait(ctx, e, p) {
		g.calls.Add(-1)
		return false
	}
	return true
}

// addCall counts one more request under way, unless there are too many.
func (g *Gate) addCall(e Entry, p Priority) bool {
	n := g.calls.Add(1)
	if g.rests.Load() && g.rests.Swap(false) {
		select {
		case g.wake <- struct{}{}:
		default: // Run has not seen the last signal yet, or has ended
		}
	}
	if !g.hasRoom(n, p) {
		g.calls.Add(-1)
		g.shed[e][p].Add(1)
		return false
	}
	return true
}

// hasRoom reports whether n requests may be under way, the last of which has the priority p.
func (g *Gate) hasRoom(n int64, p Priority) bool {
	most := int64(g.config.MaxCalls)
	if p == Give {
		most += most / 4
	}
	return n <= most || p == Vital || n-int64(g.config.Waiting()) <= most
}

// IsCrowded reports whether at least half of Config.MaxCalls requests are under way.
func (g *Gate) IsCrowded() bool { return 2*g.calls.Load() >= int64(g.config.MaxCalls) }

// Wait is like Enter, but for a part of a request that was already admitted. The caller must not call Leave for it.
func (g *Gate) Wait(ctx context.Context, e Entry, p Priority) bool {
	return g == nil || !g.over.Load() || g.wait(ctx, e, p)
}

// wait reports whether a request is admitted during an overload. It holds checks back.
func (g *Gate) wait(ctx context.Context, e Entry, p Priority) bool {
	switch p {
	case Vital, Give:
		return true
	case Check:
		if g.holdBack(ctx) {
			return true
		}
	case Read, priorities:
	}
	g.shed[e][p].Add(1)
	return false
}

// holdBack holds a check back and reports whether it is admitted in the end. It refuses a check at once if ctx ends
// too soon to wait.
func (g *Gate) holdBack(ctx context.Context) bool {
	if end, ok := ctx.Deadline(); ok && time.Until(end) < 2*g.config.step() {
		return false
	}
	return g.held.wait(ctx)
}

// A check is held back for at most holds * Config.Delay, plus one tick.
const holds = 1

// step returns Delay, or the default delay if Delay is Never. In that case only a lack of memory holds checks back.
func (c *Config) step() time.Duration {
	if c.Delay <= 0 {
		return usualDelay
	}
	return c.Delay
}

// Leave ends a request that Enter has admitted.
func (g *Gate) Leave() {
	if g == nil {
		return
	}
	g.calls.Add(-1)
	if g.over.Load() {
		g.done.Add(1)
	}
}

// A Count is the number of refused requests of one kind.
type Count struct {
	Entry    Entry
	Priority Priority
	Shed     uint64
}

// Stats has the current state and the counts of a Gate.
type Stats struct {
	// Overloaded reports whether reads are refused and checks held back.
	Overloaded bool

	// Calls is the number of requests under way, and Held the number of those that are held back.
	Calls, Held int

	// Stalled is the number of gRPC streams that were ended because their clients did not read.
	Stalled uint64

	// Counts has one entry for each kind of request that can be refused.
	Counts []Count
}

// Stats returns the state and the counts of g.
func (g *Gate) Stats() Stats {
	if g == nil {
		return Stats{}
	}
	s := Stats{Overloaded: g.over.Load(), Calls: int(g.calls.Load()), Held: g.held.len(), Stalled: g.stalled.Load()}
	for e := range entries {
		for p := Give; p < priorities; p++ {
			s.Counts = append(s.Counts, Count{e, p, g.shed[e][p].Load()})
		}
	}
	return s
}
