// Package backlog bounds the sync checks that a node has in flight. Further checks wait in a queue,
// where they hold no tokens and cost no CPU. So a burst is served in order, and a lasting overload
// is shed before any holder works on it.
//
// Each committed check suggests a bound by Little's law, and the bound is their moving average.
// Overload slows most checks, and lowers it. A failed holder or heir slows only some, and the
// others raise it. The package touches no other part of the node.
package backlog

import (
	"container/list"
	"context"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/internal/timing"
)

const (
	minInFlight = 64
	maxInFlight = 1 << 13
	burstQueued = 1 << 10 // the queue's bound, unless it empties within timing.MoveWait
	maxQueued   = 1 << 14

	// smoothing is about the number of recent checks that determine the bound. Even under overload,
	// a few checks are fast.
	smoothing = 32

	// busyYield is the wait for a CPU from which the process counts as overloaded.
	busyYield = 2 * time.Millisecond

	logEvery = 10 * time.Second
)

// A Gate admits checks in the order of their arrival. It is safe for concurrent use.
type Gate struct {
	log      *slog.Logger
	yield    func() // waits behind all runnable goroutines
	shed     atomic.Uint64
	loggedAt atomic.Int64 // Unix nanoseconds

	mu          sync.Mutex // guards the fields below
	inFlight    int
	limit       int
	average     float64 // of the suggested limits
	fastest     minLatency
	congestedAt time.Time   // when a commit that load had delayed last left checks in the queue
	stalledAt   time.Time   // when no check had been admitted for a while, as during a failover
	progressAt  time.Time   // when a check was last admitted
	queue       list.List   // of chan Slot
	queuedSince time.Time   // when the queue was last empty
	shedUntil   time.Time   // the queue stays short until then, because a check was shed on arrival
	watchdog    *time.Timer // calls widenIfStalled while checks are queued
}

// A Slot is the admission of one check.
type Slot struct {
	WasQueued bool

	began    time.Time
	inFlight int // at that time, including this check
}

// New returns an idle Gate, which logs when it sheds.
func New(log *slog.Logger) *Gate {
	return &Gate{log: log, yield: runtime.Gosched, limit: minInFlight, average: minInFlight}
}

// Enter waits at most maxWait for a Slot, which the caller passes to Leave. It returns false if the
// check is shed, or if ctx ends.
func (g *Gate) Enter(ctx context.Context, maxWait time.Duration) (Slot, bool) {
	slot, place, ok := g.arrive(time.Now())
	if place != nil {
		slot, ok = g.await(ctx, place, maxWait)
		slot.WasQueued = true
	}
	if !ok && ctx.Err() == nil {
		g.countShed()
	}
	return slot, ok
}

// arrive admits, queues or sheds a check. A queue that has outlasted a burst only adds latency, so it is kept short.
func (g *Gate) arrive(now time.Time) (_ Slot, place *list.Element, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch queued := g.queue.Len(); {
	case g.inFlight < g.limit:
		return g.take(now), nil, true
	case queued == 0:
		g.queuedSince = now
		if g.watchdog == nil {
			g.watchdog = time.AfterFunc(timing.SyncLatency, g.widenIfStalled)
		}
	case queued >= maxQueued, queued >= g.limit && !g.isBurst(now):
		g.shedUntil = now.Add(timing.MinLostRetry)
		return Slot{}, nil, false
	}
	return Slot{}, g.queue.PushBack(make(chan Slot, 1)), false
}

// isBurst reports whether the queue may still drain by itself. After a stall it gets that time again,
// whatever its length. The caller holds mu.
func (g *Gate) isBurst(now time.Time) bool {
	age := now.Sub(g.queuedSince)
	switch {
	case now.Before(g.shedUntil):
		return false
	case g.stalledAt.After(g.queuedSince):
		return now.Sub(g.stalledAt) <= timing.MaxBurst
	default:
		return age <= timing.MaxBurst && (g.queue.Len() < burstQueued || age <= timing.MoveWait)
	}
}

func (g *Gate) await(ctx context.Context, place *list.Element, maxWait time.Duration) (Slot, bool) {
	admitted := place.Value.(chan Slot)
	select {
	case slot := <-admitted:
		return slot, true
	case <-ctx.Done():
	case <-time.After(maxWait):
	}
	mayRun := ctx.Err() == nil && !g.isStarved()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.queue.Remove(place)
	switch now := time.Now(); {
	case len(admitted) > 0:
		return <-admitted, true
	case mayRun && g.queue.Len() < g.limit && !now.Before(g.shedUntil):
		// A short queue is no overload. The slots may be waiting for one slow node, which this check may not need.
		return g.take(now), true
	}
	return Slot{}, false
}

// widenIfStalled admits all queued checks if none completes although the CPUs are idle. That
// suggests a failover, which may not affect them. A stall after congestion suggests an overloaded
// holder instead, so checks stay queued, unshed, for timing.Fence.
func (g *Gate) widenIfStalled() {
	isStarved := g.isStarved()
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	isOverloaded := isStarved || now.Before(g.shedUntil) || now.Sub(g.congestedAt) < timing.Fence
	isStalled := now.Sub(g.progressAt) >= timing.SyncLatency
	if isStalled && now.Sub(g.queuedSince) <= 2*timing.MaxBurst { // a queue that outlasts a burst and a failover is an overload
		g.stalledAt = now
	}
	if isStalled && !isOverloaded {
		g.limit = min(max(g.limit, g.inFlight+g.queue.Len()), maxInFlight)
		g.admitQueued(now)
	}
	if g.queue.Len() == 0 {
		g.watchdog = nil
	} else {
		g.watchdog.Reset(timing.SyncLatency / 4)
	}
}

// isStarved reports whether this process is short of CPU. It waits for one, so the caller must not hold mu.
func (g *Gate) isStarved() bool {
	began := time.Now()
	g.yield()
	return time.Since(began) >= busyYield
}

// Leave frees a Slot. isCommitted is true if the check has waited for its replicas, so that its latency shows the load.
func (g *Gate) Leave(s Slot, isCommitted bool) {
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inFlight--
	if isCommitted {
		took := max(now.Sub(s.began), timing.SyncLatency/2) // the limit at most doubles per round trip
		suggested := float64(s.inFlight) * float64(timing.SyncLatency) / float64(took)
		g.average = min(max(g.average+(suggested-g.average)/smoothing, minInFlight), maxInFlight)
		g.limit = int(g.average)
		// A slow disk or a long round trip delays all checks alike, however few there are.
		isDelayed := took > min(timing.SyncLatency, g.fastest.observe(now, now.Sub(s.began))+timing.SyncLatency/2)
		if isDelayed && g.inFlight+g.queue.Len() > g.limit {
			g.congestedAt = now
		}
	}
	g.admitQueued(now)
}

// A minLatency is the minimum over about timing.Fence.
type minLatency struct {
	took time.Duration
	at   time.Time
}

func (m *minLatency) observe(now time.Time, took time.Duration) time.Duration {
	if took <= m.took || now.Sub(m.at) > timing.Fence {
		m.took, m.at = took, now
	}
	return m.took
}

// The caller holds mu.
func (g *Gate) admitQueued(now time.Time) {
	for g.inFlight < g.limit && g.queue.Len() > 0 {
		g.queue.Remove(g.queue.Front()).(chan Slot) <- g.take(now)
	}
}

// The caller holds mu.
func (g *Gate) take(now time.Time) Slot {
	g.inFlight++
	g.progressAt = now
	return Slot{began: now, inFlight: g.inFlight}
}

func (g *Gate) countShed() {
	total, now, last := g.shed.Add(1), time.Now().UnixNano(), g.loggedAt.Load()
	if now-last >= int64(logEvery) && g.loggedAt.CompareAndSwap(last, now) {
		g.log.Warn("sync checks arrive faster than the cluster commits them, so some are shed; check CPU, disks and round trips",
			"shed_total", total)
	}
}

// Shed returns the number of checks that were shed.
func (g *Gate) Shed() uint64 { return g.shed.Load() }

// Queued returns the number of checks that wait for a Slot.
func (g *Gate) Queued() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.queue.Len()
}
