package members

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/clock"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/ring"
)

// An address is silent if it accepts a connection and keeps it open without responding. It may be a
// paused or overloaded member, and a cluster that is bootstrapped next to that one would admit every
// limit again.

const (
	// maxSilentWait bounds the wait for silent addresses, which may belong to another program.
	// JoinerConfig.Alone prefers availability, and so shortens it to maxSilentWaitAlone.
	maxSilentWait      = time.Minute
	maxSilentWaitAlone = 10 * time.Second

	// connectPolls is how many polls an address has to accept a connection, so that one that drops packets
	// hardly delays a first start. Unlike a timeout, polls slow down with an overloaded process.
	connectPolls = 20

	// maxMeetings bounds the concurrent joins (Gossip.Meet). After the first ones, most addresses
	// are members.
	maxMeetings = 4

	maxSilentListed = 8 // in an error
)

// AwaitSilent blocks while this node must not bootstrap a cluster, because a seed, a discovered
// address or a former peer is silent. It joins those that respond. It returns as soon as gossip lists
// a holder of a running cluster, and at the latest after a minute. Err explains the wait.
func (j *Joiner) AwaitSilent(ctx context.Context, g Gossip) {
	if !j.config.MayBootstrap || j.attempts.servesAlone.Load() || hasRunningCluster(g.Members()) {
		return
	}
	s := newSurvey(g)
	ctx, cancel := context.WithCancel(ctx)
	defer s.tasks.Wait()
	defer cancel()
	for addr, isWanted := range j.possibleMembers(ctx, g) {
		s.start(ctx, addr, isWanted)
	}
	j.awaitSurvey(ctx, s)
}

// possibleMembers returns the addresses where a cluster may be running, each with a filter for the
// node IDs to join there.
func (j *Joiner) possibleMembers(ctx context.Context, g Gossip) map[string]func(ring.Member) bool {
	byAddr := map[string]func(ring.Member) bool{}
	for _, m := range j.known.all() { // another cluster may have reused the address
		byAddr[m.Gossip] = func(id ring.Member) bool { return id == m.ID }
	}
	found, _ := g.Find(ctx) // Join reports the error
	for _, addr := range j.seedAddrs(ctx, found, nil) {
		byAddr[addr] = isAnyMember
	}
	for _, m := range g.Members() {
		delete(byAddr, m.Gossip)
	}
	return byAddr
}

// seedAddrs returns the distinct IP:ports of the seeds and of found, less those of members.
func (j *Joiner) seedAddrs(ctx context.Context, found []string, members []gossip.Member) []string {
	ctx, cancel := context.WithTimeout(ctx, HandshakeWait)
	defer cancel()
	addrs := resolveSeeds(ctx, slices.Concat(j.config.Seeds, found[:min(len(found), maxSweep)]))
	slices.Sort(addrs)
	return slices.DeleteFunc(slices.Compact(addrs), func(addr string) bool {
		return slices.ContainsFunc(members, func(m gossip.Member) bool { return m.Gossip == addr })
	})
}

func (j *Joiner) awaitSurvey(ctx context.Context, s *survey) {
	defer j.attempts.silentErr.Store(nil)
	timeout := maxSilentWait
	if j.config.Alone {
		timeout = maxSilentWaitAlone
	}
	began := time.Now()
	for polls := 0; ; polls++ {
		addrs, waited := s.awaited(polls < connectPolls), time.Since(began)
		switch {
		case len(addrs) == 0, hasRunningCluster(s.gossip.Members()):
			return
		case waited >= timeout:
			j.log.Warn("addresses stay silent; assuming that they are not members",
				"address", addrs[0], "address_count", len(addrs), "waited", waited,
				"help", "if they belong to another program, remove them from the seeds; otherwise the clusters merge once they respond")
			return
		case waited >= HandshakeWait:
			err := fmt.Errorf("%w: %s: %w; a slow cluster may be running there, so this node waits up to %v before it starts one",
				ErrNoSeed, listAddrs(addrs), gossip.ErrSilent, timeout)
			if j.attempts.silentErr.Swap(&err) == nil {
				j.log.Warn("waiting for silent addresses before starting a cluster", "address_count", len(addrs), "err", err)
			}
		}
		if !clock.Pause(ctx, wait.PollTick) {
			return
		}
	}
}

// hasRunningCluster ignores gateways, which may outlive all holders.
func hasRunningCluster(members []gossip.Member) bool {
	return slices.ContainsFunc(members, func(m gossip.Member) bool { return m.AllHeld && !m.Gateway })
}

// A survey probes addresses concurrently and joins the nodes there, retrying the silent ones.
type survey struct {
	gossip   Gossip
	tasks    sync.WaitGroup
	meetings chan struct{} // a semaphore

	mu      sync.Mutex
	pending map[string]bool // by address, whether it has accepted a connection; guarded by mu
}

func newSurvey(g Gossip) *survey {
	return &survey{gossip: g, meetings: make(chan struct{}, maxMeetings), pending: map[string]bool{}}
}

// start tries addr in the background, and joins the node there if that is wanted.
func (s *survey) start(ctx context.Context, addr string, isWanted func(ring.Member) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending[addr] = false
	crash.Go(ctx, &s.tasks, func() {
		for isDone := false; !isDone && ctx.Err() == nil; {
			isDone = s.try(ctx, addr, isWanted)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.pending, addr)
	})
}

// try returns false if addr is silent, or has a node that is too slow to join.
func (s *survey) try(ctx context.Context, addr string, isWanted func(ring.Member) bool) (isDone bool) {
	id, boot, err := s.gossip.Identify(ctx, addr, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.pending[addr] = true
	})
	if err != nil || !isWanted(id) {
		return !errors.Is(err, gossip.ErrSilent)
	}
	s.meetings <- struct{}{}
	defer func() { <-s.meetings }()
	if slices.ContainsFunc(s.gossip.Members(), func(m gossip.Member) bool { return m.ID == id && m.Boot == boot }) {
		return true
	}
	began := time.Now()
	return s.gossip.Meet(ctx, addr) == nil || time.Since(began) < HandshakeWait // a prompt failure is a rejection
}

// awaited returns the pending addresses that have accepted a connection, or may yet, sorted.
func (s *survey) awaited(mayYetAccept bool) (addrs []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for addr, hasAccepted := range s.pending {
		if hasAccepted || mayYetAccept {
			addrs = append(addrs, addr)
		}
	}
	slices.Sort(addrs)
	return addrs
}
