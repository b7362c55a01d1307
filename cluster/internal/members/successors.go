package members

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/ring"
)

// The node that leaves last takes the buckets with it. It may only seem to be the last: while it was
// stalled, a successor may have started at a seed address, or may have tried to join it.

// MeetSuccessors joins the nodes at the seeds and discovered addresses, serves the joins that have
// reached this node, and waits for a view with them all. It stops waiting for silent addresses once
// hasSuccessor returns true. If ctx ends first, the error names them.
func (j *Joiner) MeetSuccessors(ctx context.Context, g *gossip.Gossip, hasSuccessor func() bool) error {
	s := newSurvey(g)
	ctx, cancel := context.WithCancel(ctx)
	defer s.tasks.Wait()
	defer cancel()
	finding, stop := context.WithTimeout(ctx, HandshakeWait)
	defer stop()
	found, _ := g.Find(finding) // gossip reports the error
	addrs := j.seedAddrs(ctx, found, g.Members())
	// A port accepts connections in order, so earlier joins have arrived when this node responds to itself.
	for _, addr := range append(addrs, g.Addr()) {
		s.start(ctx, addr, isAnyMember)
	}
	for polls := 0; len(s.awaited(polls < connectPolls)) > 0 && !hasSuccessor(); polls++ {
		silent := slices.DeleteFunc(s.awaited(false), func(addr string) bool { return addr == g.Addr() })
		switch {
		case clock.Pause(ctx, wait.PollTick):
		case len(silent) > 0:
			return fmt.Errorf("a successor may be running at %s: %w", listAddrs(silent), gossip.ErrSilent)
		default:
			return nil
		}
	}
	g.AwaitStreams(ctx)
	_ = wait.Poll(ctx, func() bool { return j.UnmetSuccessor(g) == nil }) // the caller checks before it exits
	return nil
}

// UnmetSuccessor returns an error that names a node that could take the buckets, and that gossip lists but
// no view has had. It returns nil if there is none.
func (j *Joiner) UnmetSuccessor(g *gossip.Gossip) error {
	known := j.Known()
	for _, m := range g.Members() {
		isSelf := m.ID == j.config.Self && m.Gossip == g.Addr()
		if !isSelf && !m.Draining && (!m.Gateway || m.Candidate) && known[m.ID].Boot != m.Boot {
			return fmt.Errorf("%s at %s has not finished joining", m.ID, m.Gossip)
		}
	}
	return nil
}

func isAnyMember(ring.Member) bool { return true }

func listAddrs(addrs []string) string {
	return strings.Join(addrs[:min(len(addrs), maxSilentListed)], ", ")
}
