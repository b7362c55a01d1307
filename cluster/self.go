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

// self is this node: its configuration, name, clock and log. All parts of a node share it.
type self struct {
	config Config
	name   ring.Member
	boot   uint64 // distinguishes the runs of the node; a later run has a larger number
	log    *slog.Logger
	base   time.Time // wall time of Instant 0
	clock  *clock.Clock
	events *telemetry.Events
	pulse  pulse

	ready   chan struct{} // closed when the node serves and the others know it
	leaving atomic.Bool

	isPromoted atomic.Bool // the node has RoleAuto, and its core has become a holder

	mu      sync.Mutex
	gossip  *gossip.Gossip // nil before Run has opened it; guarded by mu
	started time.Time      // when Run was called; guarded by mu
}

// now reads the node's clock.
func (s *self) now() bucket.Instant { return bucket.Instant(s.clock.Now()) }

// isGateway reports whether this node is a gateway at the moment.
func (s *self) isGateway() bool { return s.config.Role != RoleHolder && !s.isPromoted.Load() }

// advise returns a in the terms of the program that runs this node.
func (s *self) advise(a advice.Advice) string { return a.For(s.config.Embedded) }

// hello returns this node's introduction to peers.
func (s *self) hello() Hello {
	oldest, newest := protocol.Supported()
	return Hello{Protocol: oldest, Newest: newest, Label: s.config.Label, Ring: s.config.Ring.String(), ID: s.name, Boot: s.boot}
}

// hasServed reports whether this run of the node has been ready.
func (s *self) hasServed() bool {
	select {
	case <-s.ready:
		return true
	default:
		return false
	}
}

// openGossip returns the node's gossip, or nil before Run has opened it.
func (s *self) openGossip() *gossip.Gossip {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.gossip
}

// startTime returns the time at which Run was called, or the zero Time.
func (s *self) startTime() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.started
}

// wallEpoch returns the wall time of Instant 0. isSure is false if reading both clocks took too
// long, because this goroutine had to wait for a CPU.
func (s *self) wallEpoch() (at time.Time, isSure bool) {
	before := s.now()
	wall := time.Now().Round(0)
	return wall.Add(-time.Duration(before)), s.now().Sub(before) < clockStep/4
}
