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

// directPeers is the fan-out of pushDirectly.
const directPeers = 3

// Election changes are gossiped repeatedly, with a doubling pause. They often coincide, so
// memberlist may drop them (see broadcast), or follow failures, when it wastes retransmissions on
// dead members. With seven of ten dead, 5% of elections would stall until the next push-pull.
const (
	electionRepeats = 5
	electionPause   = 150 * time.Millisecond
)

// repeatsOf returns how often s is gossiped again. The replacement of a retiring holder gets only
// the last repeat. It is not urgent, and the repeats of a whole rollout batch would take the CPU
// time that its handoffs need.
func repeatsOf(s ElectionState) int {
	if s.Retiring || s.Seat != "" {
		return 1
	}
	return electionRepeats
}

// announceChanges broadcasts local metadata changes, including the ElectionState, until ctx ends.
func (g *Gossip) announceChanges(ctx context.Context, list memberList) {
	announced, repeats := g.ElectionState(), 0
	for {
		var again <-chan time.Time
		if repeats > 0 && !g.draining.Load() {
			again = time.After(electionPause << (electionRepeats - repeats))
		}
		select {
		case <-ctx.Done():
			return
		case <-again:
			repeats--
			_ = list.UpdateNode(time.Nanosecond) // queues the update without waiting
		case <-g.metaChanged:
			s, draining := g.ElectionState(), g.draining.Load()
			if s != announced && !draining { // a broadcast could delay the election's next step by seconds
				announced, repeats = s, repeatsOf(s)
				_ = list.UpdateNode(time.Nanosecond)
				continue
			}
			_ = g.broadcast(ctx, list.UpdateNode, drainIntervals) // the next push-pull covers a failure
			if draining && g.drainSentAt.IsZero() {
				g.drainSentAt = time.Now()
				close(g.drainSent)
			}
		}
	}
}

// broadcast gossips a local change, and falls back to streams after the given number of gossip
// intervals. Concurrent changes need that fallback: memberlist 0.7.0 resets its message numbers
// whenever its queue empties, and may drop one of two messages with equal length and number.
func (g *Gossip) broadcast(ctx context.Context, announce func(timeout time.Duration) error, intervals int) error {
	err := announce(time.Duration(intervals) * g.config.GossipInterval)
	if err == nil || g.pushDirectly(ctx) {
		return nil
	}
	return err
}

// pushDirectly exchanges the full state with up to directPeers members. It reports whether one exchange succeeded or
// there is no other member. Each network step takes at most Config.streamTimeout.
func (g *Gossip) pushDirectly(ctx context.Context) bool {
	members := slices.DeleteFunc(g.View().Members, func(m Member) bool { return m.ID == g.config.ID })
	rand.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	notified := make(chan bool, directPeers)
	var tasks sync.WaitGroup
	for _, m := range members[:min(len(members), directPeers)] {
		crash.Go(ctx, &tasks, func() {
			if g.joinAddr(ctx, m.Gossip) == nil {
				notified <- true
			}
		})
	}
	tasks.Wait()
	return len(notified) > 0 || len(members) == 0
}

// Timeouts, in gossip intervals, of the two steps of leaving: announcing the drain, which
// distinguishes leaving from a crash, and then the departure. Each takes four intervals with 30
// nodes and seven with 1,000; the rest is headroom.
const (
	drainIntervals = 10
	leaveIntervals = 20
)

// Leave announces this node's departure and ends Run. It takes 3 to 25 gossip intervals, fewer
// after SetDraining. After an error, peers may be unaware of the departure. It returns ErrClosed if
// Run has ended. If ctx ends first, it returns ctx's error while leaving continues. Without Run, it
// is equivalent to Close.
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
		return g.leaveErr
	case <-ctx.Done():
		return ctx.Err()
	}
}

// leaveCluster announces the departure once peers have published the draining flag. Otherwise they
// would consider this node missing.
func (g *Gossip) leaveCluster(ctx context.Context, list memberList) error {
	g.SetDraining(true)
	if len(g.View().Members) > 1 {
		select {
		case <-g.drainSent:
			g.awaitPeersSettled(ctx, g.drainSentAt)
		case <-g.stop:
		case <-ctx.Done():
		}
	}
	if err := g.broadcast(ctx, list.Leave, leaveIntervals); err != nil {
		return fmt.Errorf("other nodes may not know that this node left: %w", err)
	}
	return nil
}

// awaitPeersSettled waits until peers have published an update that they received at sent. They
// debounce the same changes as this node.
func (g *Gossip) awaitPeersSettled(ctx context.Context, sent time.Time) {
	for {
		heldFor := min(max(g.roster.lastChange().Sub(sent), 0), maxSettle)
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
