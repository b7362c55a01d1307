package gossip

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/internal/crash"
)

// directPeers is the number of members to which this node sends its news over a stream if gossip packets did not carry
// it.
const directPeers = 3

// A change of role is gossiped again roleRepeats times, rolePause apart. Roles change when holders have died, and memberlist spends
// its retransmissions on dead members too. With seven of ten dead, one election in twenty would stall until the next push-pull.
const (
	roleRepeats = 4
	rolePause   = time.Second
)

// announceChanges sends changes of this node's metadata to the others until ctx ends.
func (g *Gossip) announceChanges(ctx context.Context, list memberList) {
	announced, repeats := g.Standing(), 0
	for {
		var again <-chan time.Time
		if repeats > 0 && !g.draining.Load() {
			again = time.After(rolePause)
		}
		select {
		case <-ctx.Done():
			return
		case <-again:
			repeats--
			_ = list.UpdateNode(time.Nanosecond) // queues the news, and does not wait until it is sent
		case <-g.metaChanged:
			if s := g.Standing(); s.Candidate != announced.Candidate || s.Stranded != announced.Stranded {
				announced, repeats = s, roleRepeats
			}
			draining := g.draining.Load()
			_ = g.broadcast(ctx, list.UpdateNode, drainIntervals) // if this fails, the next push-pull informs the others
			if draining && g.drainSentAt.IsZero() {
				g.drainSentAt = time.Now()
				close(g.drainSent)
			}
		}
	}
}

// broadcast calls the function news, which makes memberlist gossip a change of this node. That call times out after the given
// number of gossip intervals. If memberlist does not deliver the change in that time, broadcast sends it to some members over
// streams. This happens when several nodes have changes at once, for example when all are stopped. The reason is that memberlist
// 0.7.0 restarts its message numbers whenever its queue is empty. So it may confuse two messages with the same length and number,
// and drop one.
func (g *Gossip) broadcast(ctx context.Context, news func(timeout time.Duration) error, intervals int) error {
	err := news(time.Duration(intervals) * g.config.GossipInterval)
	if err == nil || g.pushDirectly(ctx) {
		return nil
	}
	return err
}

// pushDirectly exchanges the full state with up to directPeers members. It reports whether one exchange succeeded or
// there is no other member. Each network step takes at most Config.StreamTimeout.
func (g *Gossip) pushDirectly(ctx context.Context) bool {
	members := slices.DeleteFunc(g.View().Members, func(m Member) bool { return m.ID == g.config.ID })
	rand.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	told := make(chan bool, directPeers)
	var tasks sync.WaitGroup
	for _, m := range members[:min(len(members), directPeers)] {
		crash.Go(ctx, &tasks, func() {
			if g.joinAddr(ctx, m.Gossip) == nil {
				told <- true
			}
		})
	}
	tasks.Wait()
	return len(told) > 0 || len(members) == 0
}

// Leaving has two steps, each limited to a number of gossip intervals. First the node announces that it drains, so that
// others can distinguish leaving from a death; then it announces that it left. A cluster of 30 nodes needs four intervals for
// each step, and one of 1,000 nodes needs seven. The rest is a reserve for busy machines.
const (
	drainIntervals = 10
	leaveIntervals = 20
)

// Leave announces to the others that this node leaves, and ends Run. It takes 3 to 25 gossip intervals, fewer after SetDraining.
// If it returns an error, the others may not know that this node has left. The error is ErrClosed if Run had ended already. If ctx
// ends first, Leave returns its error and the leaving continues. If Run was never called, Leave is the same as Close.
func (g *Gossip) Leave(ctx context.Context) error {
	g.mu.Lock()
	running, first := g.running, !g.leaving
	g.leaving = true
	g.mu.Unlock()
	if !running {
		return g.Close()
	}
	if first {
		close(g.leave)
	}
	select {
	case <-g.done:
		return g.left
	case <-ctx.Done():
		return ctx.Err()
	}
}

// leaveCluster announces to the others that this node leaves. If they do not know yet that it drains, it announces that first. It
// waits until their member sets have that flag. Otherwise they would treat the node as missing.
func (g *Gossip) leaveCluster(ctx context.Context, list memberList) error {
	g.SetDraining(true)
	if len(g.View().Members) > 1 {
		select {
		case <-g.drainSent:
			g.awaitSettledElsewhere(ctx, g.drainSentAt)
		case <-g.stop:
		case <-ctx.Done():
		}
	}
	if err := g.broadcast(ctx, list.Leave, leaveIntervals); err != nil {
		return fmt.Errorf("other nodes may not know that this node left: %w", err)
	}
	return nil
}

// awaitSettledElsewhere returns when the others have published news that reached them at the given time. They hear of the same
// changes as this node, and hold their sets back while these go on.
func (g *Gossip) awaitSettledElsewhere(ctx context.Context, sent time.Time) {
	for {
		heldFor := min(max(g.roster.lastChange().Sub(sent), 0), settleMost)
		left := time.Until(sent.Add(heldFor + 2*g.config.Settle))
		if left <= 0 {
			return
		}
		select {
		case <-time.After(left):
		case <-g.stop:
			return
		case <-ctx.Done():
			return
		}
	}
}
