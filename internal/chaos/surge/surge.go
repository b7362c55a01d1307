// Package surge sends a burst or a sustained overload of LLM calls through gateways with shared
// budgets, and verifies their recovery.
package surge

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/internal/chaos/launch"
	"github.com/noriahq/noria/internal/chaos/loadgen"
)

// The most calls in flight. Further calls are skipped. Together they fit the default connection
// limits of three gateways.
const (
	MaxStreams = 7000 // of the kind Steady
	MaxExtra   = 4000
	maxPlain   = 1000
)

// Durations of a run's phases.
const (
	ProbeTime    = 5 * time.Second  // the measurement of the capacity, which ends when an overload begins
	RecoveryTime = 10 * time.Second // from the end of a surge until service must be normal
)

const (
	probeClients = 128
	plainRate    = 20   // requests per second
	plainUsers   = 1000 // enough that all stay within their limit
)

// A Load describes the calls of a run. The fields mean the same as in chaos.Plan and chaos.Surge.
type Load struct {
	Rate, Users, Burst, Overload       int
	Duration, Timeout, Stream, At, For time.Duration
	Seed                               uint64
}

// Run sends the load to nodes that use the policy of WritePolicy, waits for all streams, and audits the nodes. It calls
// observe concurrently with each finished call. If ctx ends, it returns the history so far.
func Run(ctx context.Context, load Load, nodes []launch.Addrs, provider *Provider, observe func(Call)) *History {
	var clients []*client
	for _, n := range nodes {
		c := &client{addr: n.HTTP, timeout: load.Timeout, idle: make(chan *conn, maxIdleConns)}
		defer c.close()
		clients = append(clients, c)
	}
	a := newAuditor(nodes)
	defer a.client.CloseIdleConnections()
	before, err := a.counters(ctx)
	var turn atomic.Int64
	g := generator{Load: load, began: time.Now(), send: func(ctx context.Context, call *Call) error {
		err := clients[turn.Add(1)%int64(len(clients))].send(ctx, call)
		observe(*call)
		return err
	}}
	h := g.run(ctx)
	h.Billed = provider.bill()
	h.AuditErr = cmp.Or(err, a.audit(ctx, h, before))
	if g.began.UTC().Month() != time.Now().UTC().Month() {
		h.AuditErr = errors.New("the monthly budgets reset during the run: run the plan again")
	}
	h.Stopped = ctx.Err() != nil
	return h
}

// A generator starts calls on schedule and records their results.
type generator struct {
	Load
	began time.Time
	send  func(context.Context, *Call) error

	running  sync.WaitGroup
	inFlight [kinds]atomic.Int64

	mu      sync.Mutex
	history History // guarded by mu
}

// run sends the load and waits for its calls.
func (g *generator) run(ctx context.Context) *History {
	g.running.Go(func() { g.offer(ctx, Steady, 0, loadgen.Pacer{For: g.Duration, Schedule: loadgen.Even(g.Rate)}) })
	g.running.Go(func() { g.offer(ctx, Plain, 0, loadgen.Pacer{For: g.Duration, Schedule: loadgen.Even(plainRate)}) })
	if g.Burst > 0 {
		g.offer(ctx, Extra, g.At,
			loadgen.Pacer{For: RecoveryTime, Requests: int64(g.Burst), Schedule: func(int64) time.Duration { return 0 }})
	} else {
		g.offer(ctx, Extra, g.At, loadgen.Pacer{For: g.For, Schedule: loadgen.Even(max(1, g.Overload*g.probe(ctx)))})
	}
	g.running.Wait()
	h := &g.history
	h.Load = g.Load
	slices.SortFunc(h.Calls, func(a, b Call) int { return cmp.Compare(a.Began, b.Began) })
	return h
}

// probe saturates the gateways in a closed loop until the overload begins, and returns their
// capacity in calls per second.
func (g *generator) probe(ctx context.Context) int {
	clock.Pause(ctx, time.Until(g.began.Add(g.At-ProbeTime)))
	for client := range probeClients {
		g.running.Go(func() {
			for p := (loadgen.Pacer{Began: g.began, For: g.At, First: int64(client), Stride: probeClients}); p.Next(ctx); {
				g.call(ctx, Call{Kind: Extra, user: int(p.Number) % g.Users})
			}
		})
	}
	clock.Pause(ctx, time.Until(g.began.Add(g.At)))
	g.mu.Lock()
	defer g.mu.Unlock()
	g.history.Capacity = g.history.throughput(g.At-ProbeTime, ProbeTime)
	return g.history.Capacity
}

// offer starts calls in an open loop, from the given time on. It skips those that exceed the bound
// of their kind, and those that it is too slow to start before p ends.
func (g *generator) offer(ctx context.Context, kind Kind, from time.Duration, p loadgen.Pacer) {
	pick := rand.New(rand.NewPCG(g.Seed, uint64(kind))) //nolint:gosec // load is no secret
	bound := [kinds]int64{Steady: MaxStreams, Extra: MaxExtra, Plain: maxPlain}[kind]
	for p.Began = g.began.Add(from); p.Next(ctx) && time.Since(p.Began) < p.For; {
		call := Call{Kind: kind, user: pick.IntN(g.Users)}
		if kind == Plain {
			call.user = int(p.Number % plainUsers)
		} else if kind == Steady || g.Burst > 0 {
			call.stream = g.Stream/2 + time.Duration(pick.Int64N(int64(g.Stream)+1))
		}
		if g.inFlight[kind].Load() >= bound {
			g.mu.Lock()
			g.history.Skipped++
			g.mu.Unlock()
			continue
		}
		g.inFlight[kind].Add(1)
		g.running.Go(func() {
			defer g.inFlight[kind].Add(-1)
			g.call(ctx, call)
		})
	}
}

// call makes a call and records it, unless the run was stopped.
func (g *generator) call(ctx context.Context, call Call) {
	call.Began = time.Since(g.began)
	err := g.send(ctx, &call)
	if ctx.Err() != nil {
		return
	}
	if op := (*net.OpError)(nil); errors.As(err, &op) {
		err = op.Err // without the ports, errors of one kind have one text
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.history.Calls = append(g.history.Calls, call)
	if err != nil {
		g.history.Errors.Add(err.Error(), 1)
	}
}
