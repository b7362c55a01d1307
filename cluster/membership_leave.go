package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/internal/wait"
)

// A leaving node passes on its partitions, its replicas and its ledger (the replicated overrides
// and API keys). Then it resigns from the voters, the holders that count toward the quorum.

// Leave removes the node gracefully. It blocks until its partitions are handed off, its replicas
// and ledger exist on remaining members, its refunds and charges have arrived (at most 10 s each), and
// gossip has announced the departure. If the handoff cannot finish in time, the node stops deciding
// and sends its buckets to any staying member that responds. If ctx ends first, the others fail over
// as after a crash.
//
// With Config.StateDir the node first waits 1.25 s, in case the whole cluster is stopping, and saves.
// Finally it stops deciding, so that the files miss nothing, and saves the remaining buckets.
//
// If no other member stays, the node first looks for a successor among its seeds and pending joins.
//
// Status immediately reports not ready, but the node serves until Run's context ends. Leave returns
// ErrNotReady before Run has opened the ports, ErrNotSaved if the last save failed, and
// ErrBucketsLost if a member or successor may stay but none is known to have some of the buckets.
func (n *Node) Leave(ctx context.Context) (err error) {
	defer n.guard.Catch(&err)
	if err := n.HandOver(ctx); err != nil {
		return err
	}
	defer func() { //nolint:contextcheck // the rest is saved even if ctx has ended
		err = errors.Join(n.evacuator.Err(), n.saver.SaveLast(), n.ledger.Flush(), err)
	}()
	refunding, cancel := withHalfOfTime(ctx, timing.RefundFor)
	defer cancel()
	_ = wait.Poll(refunding, func() bool { return n.refunds.AreDone() && !n.charger.hasDeliverable() })
	wasLast, silentErr := n.meetSuccessors(ctx)
	resigning, cancel := withHalfOfTime(ctx, maxResignTime)
	defer cancel()
	_ = wait.Poll(resigning, func() (mayExit bool) {
		n.driver.Step(func(c *core.Core, now bucket.Instant) { mayExit = c.Resign(now) })
		return mayExit || n.evacuator.HasBegun()
	})
	n.evacuator.SendResignation(n.guard.Context(ctx))
	if !n.evacuator.HasBegun() { // buckets may have come back meanwhile, if every holder in the view is leaving
		n.evacuator.SendCopies(n.guard.Context(ctx))
	}
	if err = n.self.openGossip().Leave(ctx); err != nil {
		err = fmt.Errorf("announce the departure: %w", err)
	}
	if wasLast {
		n.serveLateSuccessor(ctx, silentErr)
	}
	return err
}

// maxSuccessorWait bounds each search for a successor.
const maxSuccessorWait = 10 * time.Second

// meetSuccessors looks for a successor if this node is the last: it has buckets, and no other member
// stays. The error names the silent addresses where one may be running.
func (n *Node) meetSuccessors(ctx context.Context) (wasLast bool, err error) {
	hasSuccessor := func() bool { return n.peers.Followed().HasOtherHolder() }
	if n.peers.View() == nil || hasSuccessor() || !n.evacuator.HasCopies() {
		return false, nil
	}
	ctx, cancel := withHalfOfTime(n.guard.Context(ctx), maxSuccessorWait)
	defer cancel()
	return true, n.membership.joiner.MeetSuccessors(ctx, n.self.openGossip(), hasSuccessor)
}

// serveLateSuccessor runs when no node can join anymore. It sends the buckets to a successor that joined
// at the last moment, and reports them as lost if one is silent or still joining.
func (n *Node) serveLateSuccessor(ctx context.Context, silentErr error) {
	err := cmp.Or(n.membership.joiner.UnmetSuccessor(n.self.openGossip()), silentErr)
	if n.peers.Followed().HasOtherHolder() && !n.evacuator.HasBegun() {
		n.evacuator.SendCopies(n.guard.Context(ctx))
	}
	if err != nil && n.evacuator.HasCopies() {
		n.evacuator.Abandon(err)
	}
}

// withHalfOfTime returns a context that ends after timeout, or after half of ctx's remaining time.
//
//nolint:unparam // its callers' bounds are independent, although equal
func withHalfOfTime(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if end, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(end)/2)
	}
	return context.WithTimeout(ctx, timeout)
}

// maxResignTime bounds the wait for removal from the voters.
const maxResignTime = 10 * time.Second

// HandOver is the first and longest part of Leave: it hands off the ledger and all partitions. The
// node then rejects Amend, but keeps forwarding, so that long calls can finish. If ctx ends first,
// it logs what is left. It returns ErrNotReady before Run has opened the ports.
func (n *Node) HandOver(ctx context.Context) (err error) {
	defer n.guard.Catch(&err)
	if first := n.guard.Err(); first != nil {
		return first
	}
	isFirst := !n.self.leaving.Swap(true)
	g := n.self.openGossip()
	if g == nil {
		return ErrNotReady
	}
	if n.evacuator.HasBegun() {
		return nil
	}
	began := time.Now()
	if isFirst {
		n.self.log.Info("leaving")
		n.evacuator.Begin()
		_, _ = n.meetSuccessors(ctx) // Leave looks again, and reports the error
		if awaitOtherLeavers(ctx, n.driver) {
			g.SetDraining(true) // or the others would hand their partitions to this node while it saves
		}
		n.saver.SaveFirst(ctx)
	}
	n.borrower.ReturnAll(n.guard.Context(ctx))
	n.membership.election.AwaitSuccessor(ctx, n.peers.View(), n.self.isGateway(), func() time.Duration { return n.evacuator.TimeLeft(ctx, began) })
	g.SetDraining(true) // so that the others claim its partitions, and do not count it as missing later
	var ledger sync.WaitGroup
	guarded := n.guard.Context(ctx)
	crash.Go(guarded, &ledger, func() { n.ledger.HandOver(guarded) })
	isDone := n.evacuator.AwaitHandoff(ctx, began)
	n.membership.election.EndRetirement()
	if !isDone {
		n.self.log.Warn("leaving before the handoff is complete", "err", cmp.Or(ctx.Err(), errTooSlow))
	} else if err := n.awaitReplicas(ctx); err != nil {
		kept := driver.Read(n.driver, (*core.Core).Kept)
		n.self.log.Warn("leaving before the other nodes have rebuilt all replicas", "replica_count", kept)
	}
	n.evacuator.SendCopies(guarded)
	ledger.Wait()
	n.ledger.HandOver(guarded) // a silent member may have returned
	return nil
}

var errTooSlow = errors.New("it would not finish before the drain deadline")

// awaitOtherLeavers waits until the node may drain, for at most half of ctx's time. It reports
// whether all holders stop together.
func awaitOtherLeavers(ctx context.Context, d *driver.Driver) (isTogether bool) {
	if end, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(end)/2)
		defer cancel()
	}
	shutdown := driver.Read(d, core.NewShutdown)
	for {
		mayDrain := true // after a panic Step does nothing
		d.Step(func(_ *core.Core, now bucket.Instant) { mayDrain, isTogether = shutdown.MayDrain(now) })
		if mayDrain || clock.Sleep(ctx, wait.PollTick) != nil { // wait.Poll slows down, and a late node would claim all partitions
			return isTogether
		}
	}
}

// maxReplicaWait bounds the wait for others to rebuild this node's replicas, without which a
// holder's crash would lose buckets.
const maxReplicaWait = 10 * time.Second

// awaitReplicas waits until this node's replicas exist elsewhere, or all members are leaving.
func (n *Node) awaitReplicas(ctx context.Context) error {
	ctx, cancel := withHalfOfTime(ctx, maxReplicaWait)
	defer cancel()
	return wait.Poll(ctx, func() bool { return !driver.Read(n.driver, (*core.Core).MustStay) || !n.peers.View().HasOtherHolder() })
}

// gatewayNotice is how long the last holders wait to learn of gateways that are also stopping.
const gatewayNotice = time.Second

// Finishing is the phase between HandOver and Leave in which a node completes long requests. The
// node keeps its vote if the cluster would otherwise tolerate one failure less. Its methods are
// safe for concurrent use, and do not block.
type Finishing struct {
	node  *Node
	began time.Time
}

// BeginFinishing announces that n has requests to complete and settle, until Done. Call it before
// HandOver.
func BeginFinishing(n *Node) *Finishing {
	f := &Finishing{node: n, began: time.Now()}
	f.announce(true)
	return f
}

// Done announces that the node's own requests are settled.
func (f *Finishing) Done() { f.announce(false) }

func (f *Finishing) announce(is bool) {
	if g := f.node.self.openGossip(); g != nil {
		g.SetFinishing(is)
	}
}

// IsNeeded reports whether the node should delay Leave: all holders are leaving, and another member
// still needs them to settle its requests.
func (f *Finishing) IsNeeded() bool {
	v := f.node.peers.View()
	if v == nil || f.node.self.isGateway() || f.node.peers.View().HasOtherHolder() {
		return false
	}
	isEarly := time.Since(f.began) < gatewayNotice
	return slices.ContainsFunc(v.Members, func(m *peers.Member) bool { return m.Conn != nil && (m.Finishing || isEarly && !m.Draining) })
}
