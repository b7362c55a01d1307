package cluster

import (
	"context"
	"runtime"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/holds"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// runCore ticks the core, the partition ownership state machine, every timing.Tick while there is
// work, and otherwise for each heartbeat. On exit it waits for Guard.Go's goroutines.
func (n *Node) runCore(ctx context.Context) error {
	defer n.guard.Close()
	hasAnnounced := false
	n.driver.RunTicks(ctx, clock.NewTimer(n.self.config.GossipTransport == nil), func(began time.Time, lateBy time.Duration) time.Duration {
		n.self.runQueue.onTick(lateBy)
		untilNext := n.tickCore(&hasAnnounced)
		n.self.ticker.onTick(began, untilNext)
		return untilNext
	})
	return ctx.Err()
}

// tickCore returns the time until the next tick. hasAnnounced records whether AllHeld (each
// partition has had a holder) was gossiped.
func (n *Node) tickCore(hasAnnounced *bool) (untilNext time.Duration) {
	health := core.Health{DiskFailed: n.journal.IsFailing() || n.voterFile.IsFailing(), Unreachable: n.detector.Unreachable()}
	untilNext, isAllHeld := n.driver.Tick(health, n.denials.OnStall)
	*hasAnnounced = *hasAnnounced || isAllHeld
	if g := n.self.openGossip(); g != nil {
		if n.self.config.Fence == 0 {
			g.SetSlowRoundTrip(n.peers.ExpectedRoundTrip())
		}
		if isAllHeld {
			g.SetAllHeld() // gossip passes it on to members that join later
		}
	}
	n.borrower.RenewDue()
	isFlushed := n.self.events.Flush(n.self.isGateway() || n.driver.Outage().IsJoining() || n.driver.IsDeciding(n.self.now()))
	if !isFlushed || n.borrower.Count() > 0 || !*hasAnnounced && !n.self.isGateway() {
		return min(untilNext, timing.Tick)
	}
	return untilNext
}

func (n *Node) probeRunQueue(ctx context.Context) error {
	return n.self.runQueue.run(ctx, n.self.ticker.next, runtime.Gosched)
}

const (
	sweepTick = 250 * time.Millisecond
	sweepTime = 30 * time.Second // for one pass over all partitions

	// clockStep is the wall clock drift at which limit windows are adjusted.
	clockStep = 20 * time.Millisecond
)

// runSweeps sweeps every sweepTick, or on the shared ticker while there are no buckets.
func (n *Node) runSweeps(ctx context.Context) error {
	tick := time.NewTimer(sweepTick)
	defer tick.Stop()
	var fired <-chan struct{} // nil while the timer runs
	var holdClock holds.Clock
	for epoch := n.self.base; ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		case <-fired:
		}
		n.sweep(n.self.now(), &holdClock)
		epoch = n.followWallClock(epoch)
		fired = nil
		if n.store.Stats().Keys+n.replicas.Stats().Keys > 0 {
			tick.Reset(sweepTick)
		} else {
			fired = n.self.ticker.next()
		}
	}
}

// sweep incrementally frees full buckets and expired state.
func (n *Node) sweep(now bucket.Instant, holdClock *holds.Clock) {
	_, isOut := n.driver.Outage().Start()
	holdTime := holdClock.Advance(now, !isOut, n.peers.SlowRoundTrip() > 0)
	each := n.driver.Partitions()/int(sweepTime/sweepTick) + 1
	n.store.Sweep(now, each)
	if n.store.Expire(holdTime) > 0 {
		n.driver.Wake()
	}
	n.replicas.Expire(holdTime)
	n.replicas.Sweep(now, each)
	n.fallback.shares.Sweep(now, func(p ring.Partition) bucket.Instant { return n.driver.LostSince(now, p) })
	n.holder.grants.Sweep(holdTime)
	n.refunds.Review(now, n.peers.LastSilence())
	n.hot.Update(now, n.store)
	n.traffic.Update(now)
	n.checker.watches.Sweep(now)
	n.capacity.report(now, &n.self, n.store)
}

// followWallClock adjusts limit windows after a wall clock step, and returns the current epoch.
func (n *Node) followWallClock(epoch time.Time) time.Time {
	is, isSure := n.self.wallEpoch()
	step := is.Sub(epoch.Round(0))
	if !isSure || step.Abs() <= clockStep {
		return epoch
	}
	n.store.SetEpoch(is)
	n.replicas.SetEpoch(is)
	n.fallback.shares.SetEpoch(is)
	n.self.log.Info("wall clock changed", "step", step)
	return is
}

const sharedTickInterval = time.Second

// A sharedTicker wakes light periodic tasks about once a second, on a core tick. Separate timers
// would each wake an idle process, which costs more than their work.
type sharedTicker struct {
	mu      sync.Mutex
	waiting chan struct{} // nil without waiters; guarded by mu
	last    time.Time     // guarded by mu
}

// next returns a channel that runCore closes within sharedTickInterval plus one timing.Tick.
func (p *sharedTicker) next() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.waiting == nil {
		p.waiting = make(chan struct{})
	}
	return p.waiting
}

// onTick fires p if the next core tick would be too late.
func (p *sharedTicker) onTick(now time.Time, untilNext time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if now.Sub(p.last) <= sharedTickInterval+timing.Tick-untilNext {
		return
	}
	p.last = now
	if p.waiting != nil {
		close(p.waiting)
		p.waiting = nil
	}
}
