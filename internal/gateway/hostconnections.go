package gateway

import (
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/internal/admit/feedback"
)

// minConnectionAge bounds how often timeouts can force new connections.
const minConnectionAge = 2 * time.Second

// hostConnections has the connections to one upstream host. It implements upstream.Transport.
type hostConnections struct {
	newLane func(isHTTP1Only bool) *lane
	maxAge  time.Duration              // see intervals.connectionAge
	timeout time.Duration              // the route's
	isHTTP1 atomic.Bool                // the host is known not to speak HTTP/2
	current atomic.Pointer[generation] // nil before the first request
}

// A generation has the connections that are retired together. Retiring cuts no request: a connection
// closes once it is idle.
type generation struct {
	host     *hostConnections
	began    time.Time
	lifetime time.Duration
	shared   atomic.Pointer[lane] // changed under mu

	mu       sync.Mutex
	spare    []*lane // guarded by mu; those without large bodies, except shared
	upgrades *lane   // guarded by mu; nil before the first
}

// A lane is a set of connections. Many HTTP/2 servers stop reading a whole connection while one large
// body is unread, so a lane that carries one gets no further requests.
type lane struct {
	*http.Transport
	largeBodies int // guarded by generation.mu
}

// largeBody is the size in bytes of HTTP/2's default connection window.
const largeBody = 1<<16 - 1

// maxSpareLanes bounds the idle HTTP/2 connections of a generation, as maxIdleConns does for HTTP/1.
const maxSpareLanes = maxIdleConns

func (h *hostConnections) generation() *generation {
	for {
		g := h.current.Load()
		if g != nil && time.Since(g.began) < g.lifetime {
			return g
		}
		h.retire(g)
	}
}

// retire replaces old, unless that has happened already.
func (h *hostConnections) retire(old *generation) {
	next := &generation{host: h, began: time.Now(), lifetime: h.maxAge + rand.N(h.maxAge/4)}
	next.shared.Store(h.newLane(false))
	if h.current.CompareAndSwap(old, next) && old != nil {
		old.closeIdleConnections()
	}
}

// CloseIdleConnections implements upstream.Transport.
func (h *hostConnections) CloseIdleConnections() {
	if g := h.current.Load(); g != nil {
		g.closeIdleConnections()
	}
}

func (g *generation) closeIdleConnections() {
	g.mu.Lock()
	lanes := append(slices.Clone(g.spare), g.shared.Load(), g.upgrades)
	g.mu.Unlock()
	for _, l := range lanes {
		if l != nil {
			l.CloseIdleConnections()
		}
	}
}

// upgradeLane returns the lane for upgrades, which HTTP/2 does not have.
func (g *generation) upgradeLane() *lane {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.upgrades == nil {
		g.upgrades = g.host.newLane(true)
	}
	return g.upgrades
}

// reserve keeps new requests away from l until release is called. If l is nil, it returns another lane than the shared one.
func (g *generation) reserve(l *lane) *lane {
	g.mu.Lock()
	defer g.mu.Unlock()
	if l == nil {
		l = g.takeSpare()
	} else if l == g.shared.Load() {
		g.shared.Store(g.takeSpare())
	} else {
		g.spare = slices.DeleteFunc(g.spare, func(other *lane) bool { return other == l })
	}
	l.largeBodies++
	return l
}

func (g *generation) release(l *lane) {
	g.mu.Lock()
	defer g.mu.Unlock()
	l.largeBodies--
	if l.largeBodies == 0 && len(g.spare) < maxSpareLanes {
		g.spare = append(g.spare, l)
	}
}

// takeSpare requires g.mu.
func (g *generation) takeSpare() *lane {
	if len(g.spare) == 0 {
		return g.host.newLane(false)
	}
	l := g.spare[len(g.spare)-1]
	g.spare = g.spare[:len(g.spare)-1]
	return l
}

// RoundTrip implements http.RoundTripper. It also supports the scheme h2c. Its error is an
// *feedback.UnsentError if the request provably did not run.
func (h *hostConnections) RoundTrip(r *http.Request) (*http.Response, error) {
	g := h.generation()
	t := newRoundTrip(g, r)
	res, err := t.run()
	if err != nil && t.isHTTP2.Load() && feedback.OutcomeOfError(err) == feedback.TimedOut && time.Since(g.began) >= minConnectionAge {
		h.retire(g) // an HTTP/1 connection closes with its request
	}
	return res, err
}
