package cluster

import (
	"context"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// runCore makes the core tick until ctx ends, and then waits for the goroutines of Guard.Go. It
// ticks every timing.Tick while there is work, and otherwise when the next beat is due.
func (n *Node) runCore(ctx context.Context) error {
	defer n.guard.Close()
	tick := time.NewTimer(timing.Tick)
	defer tick.Stop()
	hasTold := false
	for next := time.Now().Add(timing.Tick); ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-n.driver.Woken():
			if soon := time.Now().Add(timing.Tick); soon.Before(next) {
				next = soon
				tick.Reset(timing.Tick)
			}
		case <-tick.C:
			began := time.Now()
			rest := n.tickCore(&hasTold)
			n.self.pulse.onTick(began, rest)
			next = began.Add(rest)
			tick.Reset(time.Until(next))
		}
	}
}

// tickCore does the core's periodic work, and returns the time until the next call. hasTold records
// whether this node has told the others that each partition has had a holder.
func (n *Node) tickCore(hasTold *bool) (rest time.Duration) {
	health := core.Health{DiskFailed: n.journal.IsFailing() || n.voterFile.IsFailing(), Unreachable: n.detector.Unreachable()}
	rest, isAllHeld := n.driver.Tick(health, n.denials.OnPause)
	if isAllHeld && !*hasTold {
		*hasTold = true
		if g := n.self.openGossip(); g != nil {
			g.SetAllHeld() // gossip passes it on to members that join later
		}
	}
	n.borrower.RenewDue()
	isFlushed := n.self.events.Flush(n.self.isGateway() || n.driver.Outage().IsJoining() || n.driver.IsDeciding(n.self.now()))
	if !isFlushed || n.borrower.Count() > 0 || !*hasTold && !n.self.isGateway() {
		return min(rest, timing.Tick)
	}
	return rest
}

const (
	sweepTick = 250 * time.Millisecond
	sweepTime = 30 * time.Second // the time in which each partition is swept once

	// clockStep is how far the wall clock may move against the monotonic clock before the windows
	// of limits are adjusted.
	clockStep = 20 * time.Millisecond
)

// runSweeps calls sweep until ctx ends: every sweepTick, or with the pulse while the node has no
// buckets. If the wall clock was set, it adjusts the windows of limits.
func (n *Node) runSweeps(ctx context.Context) error {
	tick := time.NewTimer(sweepTick)
	defer tick.Stop()
	var fired <-chan struct{} // nil while the timer runs
	for epoch := n.self.base; ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		case <-fired:
		}
		n.sweep(n.self.now())
		epoch = n.followWallClock(epoch)
		fired = nil
		if n.store.Stats().Keys+n.replicas.Stats().Keys > 0 {
			tick.Reset(sweepTick)
		} else {
			fired = n.self.pulse.next()
		}
	}
}

// sweep drops some full buckets, expired reservations and other memory that is not needed any more.
func (n *Node) sweep(now bucket.Instant) {
	each := n.driver.Partitions()/int(sweepTime/sweepTick) + 1
	n.store.Sweep(now, each)
	if n.store.Expire(now) > 0 {
		n.driver.Stir()
	}
	n.replicas.Expire(now)
	n.replicas.Sweep(now, each)
	n.fallback.shares.Sweep(now, func(p ring.Partition) bucket.Instant { return n.driver.LostSince(now, p) })
	n.holder.grants.Sweep(now)
	n.refunds.Review(now, n.peers.LastSilence())
	n.hot.Update(now, n.store)
	n.traffic.Update(now)
	n.checker.watches.Sweep(now)
	n.fullStore.report(now, &n.self, n.store)
}

// followWallClock adjusts the windows of limits if the wall time of Instant 0 is not the given one
// any more. It returns the wall time that the stores use from then on.
func (n *Node) followWallClock(epoch time.Time) time.Time {
	is, isSure := n.self.wallEpoch()
	step := is.Sub(epoch.Round(0))
	if !isSure || step.Abs() <= clockStep {
		return epoch
	}
	n.store.SetEpoch(is)
	n.replicas.SetEpoch(is)
	n.fallback.shares.SetEpoch(is)
	n.self.log.Info("wall clock changed", "step", step, "took", step)
	return is
}
