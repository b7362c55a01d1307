// Package schedule orders calls that wait for shared limits, fairly across the nodes of a cluster.
// Most programs use it through a policy or package noria.
//
// This package is part of Noria's engine. Applications do not need it.
//
// A scheduler only gives turns, which permit one waiting call each to proceed. At its turn a call
// makes an ordinary check, so a lost or duplicated scheduler cannot exceed a limit, and nothing is
// replicated or saved. Waiters stay at their node and hold no tokens. Each node sends them to the
// holder of the scheduler's key, or orders them itself while that holder is unavailable.
package schedule

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
)

// Config configures a Service.
type Config struct {
	// CheckAll reads the levels of buckets, with requests that take nothing. It is required.
	CheckAll func(ctx context.Context, requests []bucket.Request) (bucket.Decisions, error)
	// Charge lowers a bucket to the level that an upstream reports. If it is nil, the scheduler
	// follows only the upstream's limits and pauses.
	Charge func(ctx context.Context, r bucket.Request) error
	// checkLimit returns an error if calls must not use l. It may be nil.
	checkLimit func(l *bucket.Limit) error

	Logger  *slog.Logger // nil discards
	Network Network      // nil orders only the calls of this process
}

// A Network connects the Services of a cluster. Package cluster implements it.
type Network interface {
	// Holder returns the node that holds key, or "" for this node. An error tells why there is none. It must not block.
	Holder(key string) (string, error)
	// Send passes body to the node's Service.Receive, and returns its result. It must time out within a second.
	Send(node string, body []byte) ([]byte, error)
	// Go runs f in a new goroutine.
	Go(f func())
}

// standalone is the Network of a process without a cluster.
type standalone struct{ Network }

func (standalone) Holder(string) (string, error) { return self, nil }
func (standalone) Go(f func())                   { go f() }

const (
	self      = "" // the name of this node
	tickEvery = 100 * time.Millisecond
)

// A Service runs the schedulers of one node. It is safe for concurrent use. It needs no Run or
// Close: its goroutines and timers end when it is idle.
type Service struct {
	config Config
	base   time.Time

	mu        sync.Mutex // guards the fields below, and all that they point to
	waiters   waiters
	host      host
	links     links
	counts    map[string]*Stats // by name
	lastID    uint64
	isTicking bool
}

// New returns a Service. It starts nothing.
func New(c Config) *Service {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.Network == nil {
		c.Network = standalone{}
	}
	s := &Service{config: c, base: time.Now(), counts: map[string]*Stats{}, lastID: rand.Uint64() >> 1}
	s.waiters = waiters{service: s, queues: map[string]*queue{}, pools: map[string]*pool{}}
	s.host = host{service: s, instances: map[string]*instance{}}
	s.links = links{service: s, byNode: map[string]*link{}}
	return s
}

func (s *Service) now() bucket.Instant { return bucket.Instant(time.Since(s.base)) }

// newID returns a positive number. The random start keeps it apart from those of the node's earlier runs.
func (s *Service) newID() uint64 {
	s.lastID++
	return s.lastID
}

// update runs change under the lock, and then steps the instances that it has affected.
func (s *Service) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	s.host.stepChanged()
	if !s.isTicking && len(s.waiters.queues)+len(s.links.byNode) > 0 {
		s.isTicking = true
		s.updateAfter(tickEvery, func() {
			s.isTicking = false
			s.waiters.tick()
			s.links.tick()
		})
	}
}

func (s *Service) updateAfter(d time.Duration, change func()) *time.Timer {
	return time.AfterFunc(d, func() { s.config.Network.Go(func() { s.update(change) }) })
}

// send queues m for another node, or delivers it to this one immediately.
func (s *Service) send(node string, m *message) {
	if node == self {
		s.deliver(self, m)
	} else {
		s.links.send(node, m)
	}
}

func (s *Service) deliver(from string, m *message) {
	switch m.kind {
	case kindJoin, kindLeave, kindChecked, kindObserve, kindMove, kindDone:
		s.host.onMessage(from, m)
	case kindTurn, kindQueued, kindRejected, kindPaused:
		s.waiters.onMessage(from, m)
	}
}
