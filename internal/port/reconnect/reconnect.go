// Package reconnect asks clients to reconnect, so that a connection-level load balancer, such as a
// Kubernetes Service, sends some to new or restarted nodes. In-flight calls and streams complete.
package reconnect

import (
	"context"
	"math/rand/v2"
	"net"
	"net/http"
	"sync/atomic"
	"time"
)

const (
	settleTime    = 5 * time.Second  // for load balancers to notice a membership change
	spread        = 10 * time.Second // period over which reconnects are spread
	maxExtensions = 3                // caps the debounce during a rollout
)

// An Asker rebalances a node's connections by asking clients to reconnect. It is safe for concurrent use.
type Asker struct {
	age     time.Duration // maximum age of HTTP connections; 0 for no limit
	spread  time.Duration
	start   time.Time
	before  atomic.Int64  // connections opened before this time are replaced; nanoseconds since start, 0 for none
	changed chan struct{} // has a value if Run has not seen the last change
}

// New returns an Asker that limits HTTP connections to about age. With age 0, only membership
// changes trigger reconnects.
func New(age time.Duration) *Asker {
	return &Asker{age: age, spread: spread, start: time.Now(), changed: make(chan struct{}, 1)}
}

// Changed records that a member has joined or restarted. It does not block.
func (a *Asker) Changed() {
	select {
	case a.changed <- struct{}{}:
	default:
	}
}

// Run handles membership changes until ctx ends. It returns nil.
func (a *Asker) Run(ctx context.Context) error {
	for {
		select {
		case <-a.changed:
		case <-ctx.Done():
			return nil
		}
		a.awaitQuiet(ctx)
		a.before.Store(int64(a.now()))
		select {
		case <-time.After(a.spread):
		case <-ctx.Done():
			return nil
		}
	}
}

// awaitQuiet debounces changes for settleTime.
func (a *Asker) awaitQuiet(ctx context.Context) {
	for range 1 + maxExtensions {
		select {
		case <-a.changed:
		case <-time.After(settleTime):
			return
		case <-ctx.Done():
			return
		}
	}
}

func (a *Asker) now() time.Duration { return time.Since(a.start) }

// A connLife has a connection's times, relative to Asker.start.
type connLife struct {
	opened time.Duration
	delay  time.Duration // jitter after a change
	ends   time.Duration // when it reaches its maximum age; 0 for never
}

func (a *Asker) newLife() connLife {
	s := connLife{opened: a.now(), delay: rand.N(a.spread)}
	if a.age > 0 {
		s.ends = s.opened + a.age*9/10 + rand.N(a.age/5+1)
	}
	return s
}

// isStale reports whether s predates a membership change and its jitter has elapsed.
func (a *Asker) isStale(s *connLife) bool {
	before := time.Duration(a.before.Load())
	return s.opened < before && a.now() >= before+s.delay
}

type lifeKey struct{}

// HTTP makes s request reconnects, with "Connection: close" or GOAWAY. Call it before serving,
// after setting s.Handler and s.ConnContext.
//
// HTTP/2 connections are replaced only by age, because some clients cannot retry calls that race
// with the GOAWAY.
func (a *Asker) HTTP(s *http.Server) {
	inner, next := s.ConnContext, s.Handler
	s.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		if inner != nil {
			ctx = inner(ctx, c)
		}
		life := a.newLife()
		return context.WithValue(ctx, lifeKey{}, &life)
	}
	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if life, ok := r.Context().Value(lifeKey{}).(*connLife); ok && a.shouldClose(life, r) {
			w.Header().Set("Connection", "close") // over HTTP/2, net/http sends a GOAWAY in its place
		}
		next.ServeHTTP(w, r)
	})
}

// shouldClose exempts WebSocket upgrades.
func (a *Asker) shouldClose(life *connLife, r *http.Request) bool {
	if len(r.Header["Upgrade"]) > 0 {
		return false
	}
	return life.ends > 0 && a.now() >= life.ends || r.ProtoMajor == 1 && a.isStale(life)
}
