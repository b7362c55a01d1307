package cluster

import (
	"context"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/ring"
)

// runCore makes the core tick until ctx ends, and then waits for the goroutines of spawn. It ticks every coreTick while there is
// work, and otherwise when the next beat is due.
func (n *Node) runCore(ctx context.Context) error {
	defer n.awaitSpawned()
	tick := time.NewTimer(coreTick)
	defer tick.Stop()
	hasTold := false
	for next := time.Now().Add(coreTick); ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-n.woken:
			if soon := time.Now().Add(coreTick); soon.Before(next) {
				next = soon
				tick.Reset(coreTick)
			}
		case <-tick.C:
			began := time.Now()
			rest := n.tickCore(&hasTold)
			n.pulse.onTick(began, rest)
			next = began.Add(rest)
			tick.Reset(time.Until(next))
		}
	}
}

// tickCore does the core's periodic work, and returns the time until the next call. hasTold records whether this node has told
// the others that each partition has had a holder.
func (n *Node) tickCore(hasTold *bool) (rest time.Duration) {
	isAllHeld := false
	n.stepCore(func(c *core.Core, now bucket.Instant) {
		if c.IsLate(now) {
			n.denials.onPause(now)
		}
		c.Tick(now)
		n.stepDown.update(c, now, core.Health{DiskFailed: n.journal.isFailing() || n.voterFile.isFailing.Load(), Unreachable: n.detector.Unreachable()})
		n.updateOutage(c, now)
		isAllHeld = !n.isGateway() && c.AllHeld()
		rest = c.Rest(now)
	})
	if isAllHeld && !*hasTold {
		*hasTold = true
		if g := n.openGossip(); g != nil {
			g.SetAllHeld() // gossip passes it on to members that join later
		}
	}
	n.borrower.RenewDue()
	isFlushed := n.events.Flush(n.isGateway() || n.outage.isJoining.Load() || n.core.IsDeciding(n.now()))
	if !isFlushed || n.borrower.Count() > 0 || !*hasTold && !n.isGateway() {
		return min(rest, coreTick)
	}
	return rest
}

const (
	sweepTick = 250 * time.Millisecond
	sweepTime = 30 * time.Second // the time in which each partition is swept once

	// clockStep is how far the wall clock may move against the monotonic clock before the windows of limits are adjusted.
	clockStep = 20 * time.Millisecond
)

// runSweeps calls sweep until ctx ends: every sweepTick, or with the pulse while the node has no buckets. If the wall
// clock was set, it adjusts the windows of limits.
func (n *Node) runSweeps(ctx context.Context) error {
	tick := time.NewTimer(sweepTick)
	defer tick.Stop()
	var fired <-chan struct{} // nil while the timer runs
	for epoch := n.base; ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		case <-fired:
		}
		n.sweep(n.now())
		epoch = n.followWallClock(epoch)
		if fired = nil; n.store.Stats().Keys+n.replicas.Stats().Keys > 0 {
			tick.Reset(sweepTick)
		} else {
			fired = n.pulse.next()
		}
	}
}

// sweep drops some full buckets, expired reservations and other memory that is not needed any more.
func (n *Node) sweep(now bucket.Instant) {
	each := n.core.Partitions/int(sweepTime/sweepTick) + 1
	n.store.Sweep(now, each)
	if n.store.Expire(now) > 0 {
		n.core.Stir()
	}
	n.replicas.Expire(now)
	n.replicas.Sweep(now, each)
	n.fallback.shares.Sweep(now, func(p ring.Partition) bucket.Instant { return n.lostSince(now, p) })
	n.holder.taken.sweep(now)
	n.holder.held.sweep(now)
	n.refunds.review(now, bucket.Instant(n.silence.Load()), n.core.Route)
	n.hot.Update(now, n.store)
	n.traffic.Update(now)
	n.watches.Sweep(now)
	n.logFullStore(now)
}

// followWallClock adjusts the windows of limits if the wall time of Instant 0 is not the given one any more. It returns the wall
// time that the stores use from then on.
func (n *Node) followWallClock(epoch time.Time) time.Time {
	is, isSure := n.wallEpoch()
	step := is.Sub(epoch.Round(0))
	if !isSure || step.Abs() <= clockStep {
		return epoch
	}
	n.store.SetEpoch(is)
	n.replicas.SetEpoch(is)
	n.fallback.shares.SetEpoch(is)
	n.log.Info("wall clock was set", "step", step, "took", step)
	return is
}

// wallEpoch returns the wall time of Instant 0. isSure is false if reading both clocks took too long, because this goroutine had
// to wait for a processor.
func (n *Node) wallEpoch() (at time.Time, isSure bool) {
	before := n.now()
	wall := time.Now().Round(0)
	return wall.Add(-time.Duration(before)), n.now().Sub(before) < clockStep/4
}
