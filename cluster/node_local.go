package cluster

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/advice"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// localNode is the identity and environment that all parts of a node share.
type localNode struct {
	config Config
	name   ring.Member
	boot   uint64 // incarnation number; increases on restart
	log    *slog.Logger
	base   time.Time // wall time of Instant 0
	clock  *clock.Clock
	events *telemetry.Events
	ticker sharedTicker

	runQueue runQueueProbe

	ready   chan struct{} // closed when the node serves and the others know it
	leaving atomic.Bool

	isPromoted atomic.Bool // the node has RoleAuto, and its core has become a holder

	mu      sync.Mutex
	gossip  *gossip.Gossip // nil before Run has opened it; guarded by mu
	started time.Time      // when Run was called; guarded by mu
}

func (s *localNode) now() bucket.Instant { return bucket.Instant(s.clock.Now()) }

func (s *localNode) isGateway() bool { return s.config.Role != RoleHolder && !s.isPromoted.Load() }

func (s *localNode) advise(a advice.Advice) string { return a.For(s.config.Embedded) }

func (s *localNode) hello() protocol.Hello {
	oldest, newest := protocol.Supported()
	return protocol.Hello{Protocol: oldest, Newest: newest, Label: s.config.Label, Ring: s.config.Ring.String(), ID: s.name, Boot: s.boot}
}

// hasServed reports whether the node has ever been ready.
func (s *localNode) hasServed() bool {
	select {
	case <-s.ready:
		return true
	default:
		return false
	}
}

func (s *localNode) openGossip() *gossip.Gossip {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.gossip
}

func (s *localNode) startTime() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.started
}

// wallEpoch returns the wall time of Instant 0. isSure is false if the goroutine was preempted
// between clock readings.
func (s *localNode) wallEpoch() (at time.Time, isSure bool) {
	before := s.now()
	wall := time.Now().Round(0)
	return wall.Add(-time.Duration(before)), s.now().Sub(before) < clockStep/4
}
