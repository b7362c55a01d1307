package members

import (
	"context"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/internal/wait"
)

// maxProbeLateness is how long after its timeout a probe may end. A later end means that this node
// was stalled or short of CPU, and may have missed the response.
const maxProbeLateness = 50 * time.Millisecond

// silences bounds the time for which an unreachable holder stays in the view. Gossip alone has no
// such bound: it probes in random order, and a node that has just joined may miss the report of a death.
//
// Silence is no evidence of an exit, so the core still counts the holder and waits for its fence.
type silences struct {
	probes  *probes
	tasks   *tasks
	changed chan<- struct{}
	mayRun  func(*gossip.Member) bool // the core hears it, a relay reaches it, or it may only be busy

	mu    sync.Mutex
	byRun map[core.Run]*silence // each has a goroutine in watch; guarded by mu
}

type silence struct {
	isOngoing  bool // a request has failed, and the holder has not responded since
	isExcluded bool // only while isOngoing
}

// onError watches m, if it is a holder that gossip still lists.
func (s *silences) onError(m *gossip.Member) {
	run := runOf(m)
	s.mu.Lock()
	defer s.mu.Unlock()
	switch e := s.byRun[run]; {
	case m.Gateway || s.probes.byRun(run) == nil:
	case e != nil:
		e.isOngoing = true
	case s.tasks.start(func(ctx context.Context) { s.watch(ctx, run) }):
		s.byRun[run] = &silence{isOngoing: true}
	}
}

func (s *silences) onResponse(m *gossip.Member) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.byRun[runOf(m)]; e != nil {
		if e.isExcluded {
			wait.Signal(s.changed)
		}
		*e = silence{}
	}
}

// watch probes run whenever nothing else shows that it is running, until its silence ends.
func (s *silences) watch(ctx context.Context, run core.Run) {
	for sleep(ctx, s.probes.scale(suspectPause)) && !s.removeIfEnded(run) {
		m := s.probes.byRun(run)
		// Without a relay, only gossip's indirect probes can tell a lost host from a broken link.
		if m == nil || s.mayRun(m) || len(s.probes.pickRelays(m)) == 0 {
			continue
		}
		timeout, began := s.probeTimeout(), time.Now()
		switch {
		case s.respondsWithin(ctx, m, timeout):
			s.onResponse(m)
			sleep(ctx, s.probes.scale(brokenInterval)) // its requests may keep failing
		case ctx.Err() == nil && time.Since(began) <= timeout+maxProbeLateness && !s.mayRun(m):
			s.exclude(run)
		}
	}
}

// probeTimeout returns what remains of timing.MaxSilence when the core stops hearing a holder.
func (s *silences) probeTimeout() time.Duration {
	if s.probes.isHolder() {
		return timing.MaxSilence - timing.Fence - timing.Fence/timing.HeartbeatsPerFence
	}
	return timing.MaxSilence - timing.Fence - timing.GatewayHeartbeat
}

// respondsWithin probes m's gossip port. Heartbeats cover its peer port, and the link monitor tries relays.
func (s *silences) respondsWithin(ctx context.Context, m *gossip.Member, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for !s.probes.gossip.Probe(ctx, *m) {
		if !sleep(ctx, suspectPause) {
			return false
		}
	}
	return true
}

func (s *silences) removeIfEnded(run core.Run) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	hasEnded := !s.byRun[run].isOngoing
	if hasEnded {
		delete(s.byRun, run)
	}
	return hasEnded
}

func (s *silences) exclude(run core.Run) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.byRun[run]; e.isOngoing {
		e.isExcluded = true
		wait.Signal(s.changed)
	}
}

// addTo adds the silent holders to excluded. It ends the silences of those that gossip has dropped or
// that are excluded already, so that their return is not delayed.
func (s *silences) addTo(excluded Runs) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for run, e := range s.byRun {
		if _, isOut := excluded[run]; isOut || s.probes.byRun(run) == nil {
			*e = silence{}
		} else if e.isExcluded {
			excluded[run] = struct{}{}
		}
	}
}
