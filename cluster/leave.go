package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/wait"
)

// Leave takes the node out of the cluster. It blocks until three things are done. The other nodes
// have all its partitions with their buckets. They also have copies of the replicas that it keeps;
// for that it waits at most 10 s. And gossip has told them that the node leaves. If ctx ends before
// that, the others continue with replicas, as after a crash. The node also waits until a member
// that stays has all of its ledger, for at most 10 s.
//
// With Config.State the node first waits 1.25 s, in case the whole cluster is being stopped, and
// then saves its buckets. At the end it stops deciding, so that the files miss no admission, and
// saves the buckets that the others have not taken over.
//
// The node serves peers and callers until Run's context ends. Status reports immediately that it is
// not ready. Leave returns ErrNotReady before Run has opened the ports, and ErrNotSaved if the last
// save failed.
func (n *Node) Leave(ctx context.Context) (err error) {
	defer n.guard.Catch(&err)
	if err := n.HandOver(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.saver.SaveLast(), n.ledger.Flush()) }() //nolint:contextcheck // the rest is saved even if ctx has ended
	_ = wait.Poll(ctx, n.refunds.AreDone)                                           // refunds end by themselves
	resigning, cancel := context.WithTimeout(ctx, maxResignTime)
	defer cancel()
	_ = wait.Poll(resigning, func() (mayExit bool) { // after that time the others remove it without its vote
		n.driver.Step(func(c *core.Core, now bucket.Instant) { mayExit = c.Resign(now) })
		return mayExit
	})
	return n.self.openGossip().Leave(ctx)
}

// maxResignTime is how long a node that leaves waits for its removal from the voters.
const maxResignTime = 10 * time.Second

// HandOver is the first and longest part of Leave: the node hands over its ledger and all that it
// holds, and stays. It rejects Amend from then on. It still serves its callers by forwarding, so
// that long calls can end in the meantime. If ctx ends first, it logs what is left. It returns
// ErrNotReady before Run has opened the ports.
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
	if isFirst {
		n.self.log.Info("leaving")
		if awaitOtherLeavers(ctx, n.driver) {
			g.SetDraining(true) // or the others would hand their partitions to this node while it saves
		}
		n.saver.SaveFirst(ctx)
	}
	n.borrower.ReturnAll(n.guard.Context(ctx))
	n.membership.election.AwaitSuccessor(ctx, n.peers.View(), n.self.isGateway())
	g.SetDraining(true)                     // so that the others claim its partitions, and do not count it as missing later
	n.ledger.HandOver(n.guard.Context(ctx)) // first, because the partitions may take all the time; they move meanwhile
	err = wait.Poll(ctx, n.hasNothingToHandOver)
	n.membership.election.EndRetirement()
	if err != nil {
		n.self.log.Warn("leaving before the handoff is complete", "err", err)
	} else if err := n.awaitReplicas(ctx); err != nil {
		kept := driver.Read(n.driver, (*core.Core).Kept)
		n.self.log.Warn("leaving before the other nodes have rebuilt all replicas", "replica_count", kept, "replicas", kept)
	}
	return nil
}

// awaitOtherLeavers waits until the node may drain, for at most half of the time until ctx ends. It
// reports whether all holders stop together.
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
		if mayDrain || wait.Sleep(ctx, wait.PollTick) != nil { // wait.Poll slows down, and a late node would claim all partitions
			return isTogether
		}
	}
}

// maxKeepTime is how long a node that leaves waits for the others to replace the replicas that it
// keeps. If a replica were missing when its holder crashed, buckets would be lost.
const maxKeepTime = 10 * time.Second

// awaitReplicas waits until each replica on this node also exists elsewhere, or until all members
// are leaving. It waits at most for maxKeepTime, and at most for half of the time until ctx ends.
func (n *Node) awaitReplicas(ctx context.Context) error {
	most := maxKeepTime
	if end, ok := ctx.Deadline(); ok {
		most = min(most, time.Until(end)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	return wait.Poll(ctx, func() bool { return !driver.Read(n.driver, (*core.Core).Keeps) || !n.peers.View().HasOtherHolder() })
}

// hasNothingToHandOver reports whether this node has no partition that another member could take.
func (n *Node) hasNothingToHandOver() bool {
	if n.peers.View() == nil || driver.Read(n.driver, (*core.Core).Drained) {
		return true
	}
	return !n.peers.View().HasOtherHolder()
}
