// Package reconnect asks clients to open new connections. A load balancer that distributes connections, such as a
// Kubernetes Service, can then distribute them again.
//
// This package is for building servers. Applications use transport/noria.
//
// Otherwise a node that joins would get no clients, and one that restarts would get none back, because the clients
// stay connected to the other nodes. No call fails: calls and streams under way complete, and the client sends its
// next ones over the new connection.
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
	settleTime = 5 * time.Second  // from a change of the members until load balancers have noticed it
	spread     = 10 * time.Second // period over which the clients of one node are asked
	merged     = 3                // at most this many further changes extend the wait, so a rollout cannot extend it forever
)

// An Asker decides when the clients of one node are asked to reconnect. Its methods are safe for concurrent use.
type Asker struct {
	age     time.Duration // maximum age of HTTP connections; 0 for no limit
	spread  time.Duration // period over which clients are asked after a change
	start   time.Time
	before  atomic.Int64  // connections opened before this time are replaced; nanoseconds since start, 0 for none
	changed chan struct{} // has a value if Run has not seen the last change
}

// New returns an Asker. It asks an HTTP client to reconnect when its connection reaches about the given age. If age is
// 0, it asks only after membership changes.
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

// Run makes the Asker ask clients to reconnect after membership changes, until ctx ends. It returns nil.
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

// awaitQuiet waits until there was no change for settleTime. It returns early if ctx ends, or if there are too many
// changes.
func (a *Asker) awaitQuiet(ctx context.Context) {
	for range 1 + merged {
		select {
		case <-a.changed:
		case <-time.After(settleTime):
			return
		case <-ctx.Done():
			return
		}
	}
}

// now returns the time since the Asker was created.
func (a *Asker) now() time.Duration { return time.Since(a.start) }

// A connLife has the times of one connection, relative to the start of the Asker.
type connLife struct {
	opened time.Duration
	delay  time.Duration // from the change until this client is asked
	ends   time.Duration // when it reaches its maximum age; 0 for never
}

// newLife returns the connLife of a connection that is opened now.
func (a *Asker) newLife() connLife {
	s := connLife{opened: a.now(), delay: rand.N(a.spread)}
	if a.age > 0 {
		s.ends = s.opened + a.age*9/10 + rand.N(a.age/5+1)
	}
	return s
}

// isStale reports whether a member has joined since s was opened, and this client should be asked now.
func (a *Asker) isStale(s *connLife) bool {
	before := time.Duration(a.before.Load())
	return s.opened < before && a.now() >= before+s.delay
}

// lifeKey is the key of a connection's *connLife in the contexts of its requests.
type lifeKey struct{}

// HTTP makes s ask its clients to reconnect, with "Connection: close" over HTTP/1.1 and with GOAWAY over HTTP/2. Call
// it before s serves, after s.Handler and s.ConnContext are set.
//
// An HTTP/2 client has to repeat calls that it sends before it reads the GOAWAY, and some clients cannot. Therefore
// HTTP/2 connections are only replaced because of their age, and not after changes of the members.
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
		if life, ok := r.Context().Value(lifeKey{}).(*connLife); ok && a.shouldAsk(life, r) {
			w.Header().Set("Connection", "close") // over HTTP/2, net/http sends a GOAWAY in its place
		}
		next.ServeHTTP(w, r)
	})
}

// shouldAsk reports whether the answer to r should ask its client to reconnect. A connection that becomes a WebSocket
// is left alone.
func (a *Asker) shouldAsk(life *connLife, r *http.Request) bool {
	if len(r.Header["Upgrade"]) > 0 {
		return false
	}
	return life.ends > 0 && a.now() >= life.ends || r.ProtoMajor == 1 && a.isStale(life)
}
