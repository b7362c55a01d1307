package members

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/internal/wait"
)

// maxProbeLateness is how long after its timeout a probe may end. A later end means that this node
// was stalled or short of CPU, and may have missed the response.
const maxProbeLateness = 50 * time.Millisecond

// silences bounds the time for which an unreachable holder stays in the view. Gossip alone has no
// such bound: it probes in random order, and a node that has just joined may miss the report of a death.
//
// Silence is no evidence of an exit, so the core still counts the holder and waits for its fence. A
// response on any route ends the exclusion.
type silences struct {
	probes  *probes
	links   *links
	tasks   *tasks
	core    Core
	changed chan<- struct{}

	mu            sync.Mutex
	byIncarnation map[core.Incarnation]*silence // each has a goroutine in watch; guarded by mu
}

// A silence is the state of a holder whose requests have failed recently.
type silence struct {
	isOngoing  bool      // it has not responded since the last failure
	isExcluded bool      // only while isOngoing
	endedAt    time.Time // when it last responded after a failure, or zero
}

// onError watches m, if it is a holder that gossip still lists.
func (s *silences) onError(m *gossip.Member) {
	inc := incarnationOf(m)
	s.mu.Lock()
	defer s.mu.Unlock()
	switch e := s.byIncarnation[inc]; {
	case m.Gateway || s.probes.byIncarnation(inc) == nil:
	case e != nil:
		e.isOngoing = true
	case s.tasks.start(func(ctx context.Context) { s.watch(ctx, inc) }):
		s.byIncarnation[inc] = &silence{isOngoing: true}
	}
}

func (s *silences) onResponse(m *gossip.Member) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.byIncarnation[incarnationOf(m)]; e != nil {
		if e.isExcluded {
			wait.Signal(s.changed)
		}
		*e = silence{endedAt: time.Now()}
	}
}

// watch probes inc whenever nothing else shows that it is running, until its requests have stopped
// failing.
//
// A frozen process and an overloaded one both accept connections without responding. Only a holder
// that responded promptly until it fell silent counts as frozen. The others are left to gossip.
func (s *silences) watch(ctx context.Context, inc core.Incarnation) {
	wasHeard := s.core.IsResponsive(inc.ID)
	for clock.Pause(ctx, s.probes.scale(suspectPause)) {
		e, isOver := s.review(inc)
		switch m := s.probes.byIncarnation(inc); {
		case isOver:
			return
		case m == nil || !e.isOngoing:
		case e.isExcluded:
			if s.probes.respondsDirectly(ctx, m) {
				s.onResponse(m)
			}
		case !s.mayRun(m) && s.hasRelay():
			s.probe(ctx, m, !wasHeard || !e.endedAt.IsZero())
		}
	}
}

// review returns the state of inc, and removes it once no request has failed for timing.MaxSilence.
func (s *silences) review(inc core.Incarnation) (e silence, isOver bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e = *s.byIncarnation[inc]
	isOver = !e.isOngoing && time.Since(e.endedAt) > timing.MaxSilence
	if isOver {
		delete(s.byIncarnation, inc)
	}
	return e, isOver
}

func (s *silences) mayRun(m *gossip.Member) bool {
	return s.core.IsResponsive(m.ID) || s.links.state(incarnationOf(m)).last == foundRelay || s.links.isSlow(m.ID)
}

// hasRelay reports whether another holder responds and can relay. Otherwise the fault may be in this
// node's own links, which only gossip's indirect probes can show.
func (s *silences) hasRelay() bool {
	return s.probes.relayer != nil && slices.ContainsFunc(s.probes.all(), func(m gossip.Member) bool {
		return !m.Gateway && m.ID != s.probes.self && s.core.IsResponsive(m.ID)
	})
}

// probe excludes m from the view unless it responds in what remains of timing.MaxSilence.
func (s *silences) probe(ctx context.Context, m *gossip.Member, mayBeBusy bool) {
	heartbeat := timing.GatewayHeartbeat
	if s.probes.isHolder() {
		heartbeat = timing.Fence / timing.HeartbeatsPerFence
	}
	deadline := time.Now().Add(timing.MaxSilence - heartbeat - timing.Fence) // see Core.IsResponsive
	switch {
	case s.respondsBy(ctx, m, deadline, mayBeBusy):
		s.onResponse(m)
		clock.Pause(ctx, s.probes.scale(brokenInterval)) // its requests may keep failing
	case time.Since(deadline) <= maxProbeLateness && !s.mayRun(m):
		s.exclude(m)
	}
}

// respondsBy probes m's gossip port. Heartbeats cover its peer port, and the link monitor tries
// relays. If m may be busy, an accepted connection counts as a response.
func (s *silences) respondsBy(ctx context.Context, m *gossip.Member, deadline time.Time, mayBeBusy bool) bool {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	var connecting sync.WaitGroup
	var hasAccepted, responds bool
	if mayBeBusy {
		crash.Go(ctx, &connecting, func() {
			s.probes.keepsConnection(ctx, m, func() {
				hasAccepted = true
				cancel()
			})
		})
	}
	for {
		if responds = s.probes.gossip.Probe(ctx, *m); responds || !clock.Pause(ctx, suspectPause) {
			break
		}
	}
	cancel()
	connecting.Wait()
	return responds || hasAccepted
}

func (s *silences) exclude(m *gossip.Member) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.byIncarnation[incarnationOf(m)]; e.isOngoing {
		e.isExcluded = true
		wait.Signal(s.changed)
	}
}

// addTo adds the silent holders to excluded. It ends the silences of those that gossip has dropped or
// that are excluded already, so that their return is not delayed.
func (s *silences) addTo(excluded Incarnations) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for inc, e := range s.byIncarnation {
		if _, isOut := excluded[inc]; isOut || s.probes.byIncarnation(inc) == nil {
			e.isOngoing, e.isExcluded = false, false
		} else if e.isExcluded {
			excluded[inc] = struct{}{}
		}
	}
}
