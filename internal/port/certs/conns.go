package certs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/credentials"
)

const (
	// drainBefore is how long before its certificate expires a client is told to reconnect with its
	// next one. Idle gRPC connections get the signal with the next ping, within a minute.
	drainBefore = 90 * time.Second

	// caRemovalGrace is how long a connection outlives the removal of its CA.
	caRemovalGrace = 5 * time.Second

	sweepInterval = time.Second
)

// A connTracker closes connections whose peer certificate has become invalid.
type connTracker struct {
	mu           sync.Mutex
	all          map[net.Conn]*trackedConn // guarded by mu
	roots        *x509.CertPool            // current CAs; guarded by mu
	ignoreExpiry bool                      // keep connections with expired certificates; constant
	changed      time.Time                 // when roots last changed; guarded by mu
}

// A trackedConn is drained before it is closed.
type trackedConn struct {
	conn     net.Conn
	first    sync.Once   // guards the call of setCertificates
	hasCert  atomic.Bool // chain and opened are set
	draining atomic.Bool // the peer should reconnect
	expired  atomic.Bool // requests must be aborted

	chain    []*x509.Certificate // immutable once hasCert is set
	opened   time.Time           // immutable once hasCert is set
	deadline time.Time           // guarded by connTracker.mu
}

func (ct *connTracker) add(conn net.Conn) *trackedConn {
	v := &trackedConn{conn: conn}
	ct.mu.Lock()
	defer ct.mu.Unlock()
	if ct.all == nil {
		ct.all = map[net.Conn]*trackedConn{}
	}
	ct.all[conn] = v
	return v
}

// setCertificates records the peer's chains and verifies them again, because their CA may have been
// removed since the handshake.
func (ct *connTracker) setCertificates(v *trackedConn, certificates []*x509.Certificate, chains [][]*x509.Certificate, now time.Time) {
	ct.mu.Lock()
	v.chain, v.opened, v.deadline = certificates, now, ct.deadlineFor(chains)
	v.hasCert.Store(true) // from here on setRoots verifies v too
	ct.mu.Unlock()
	ct.updateDeadline(v, now)
}

func (ct *connTracker) remove(conn net.Conn) {
	ct.mu.Lock()
	defer ct.mu.Unlock()
	delete(ct.all, conn)
}

func (ct *connTracker) deadlineFor(chains [][]*x509.Certificate) time.Time {
	if ct.ignoreExpiry {
		return time.Unix(1<<40, 0)
	}
	return chainsExpiry(chains)
}

// chainsExpiry returns when the last of chains expires. There must be one.
func chainsExpiry(chains [][]*x509.Certificate) (end time.Time) {
	for _, chain := range chains {
		first := chain[0].NotAfter
		for _, c := range chain[1:] {
			if c.NotAfter.Before(first) {
				first = c.NotAfter
			}
		}
		if first.After(end) {
			end = first
		}
	}
	return end
}

// setRoots replaces the CAs. Connections that they reject close after caRemovalGrace, unless their
// CA returns in time.
func (ct *connTracker) setRoots(roots *x509.CertPool, now time.Time) {
	ct.mu.Lock()
	ct.roots, ct.changed = roots, now
	all := slices.Collect(maps.Values(ct.all))
	ct.mu.Unlock()
	for _, v := range all {
		if v.hasCert.Load() {
			ct.updateDeadline(v, now)
		}
	}
}

// updateDeadline verifies v against the current CAs.
func (ct *connTracker) updateDeadline(v *trackedConn, now time.Time) {
	ct.mu.Lock()
	roots := ct.roots
	ct.mu.Unlock()
	at := now
	if ct.ignoreExpiry {
		at = v.opened
	}
	// without the lock: verifying thousands of connections takes a second
	chains, err := verifyChain(v.chain, roots, x509.ExtKeyUsageClientAuth, at)
	ct.mu.Lock()
	defer ct.mu.Unlock()
	if ct.roots != roots {
		return // setRoots verifies v with the new CAs
	}
	if err == nil {
		v.deadline = ct.deadlineFor(chains)
	} else if last := ct.changed.Add(caRemovalGrace); last.Before(v.deadline) {
		v.deadline = last
	}
	v.expired.Store(now.After(v.deadline))
}

// sweep closes overdue connections and drains those near their deadline. Recent ones drain only
// halfway to it, or a client without a new certificate would reconnect on every response. Close can
// block for seconds, so each runs in a goroutine.
func (ct *connTracker) sweep(now time.Time, closing *sync.WaitGroup) {
	ct.mu.Lock()
	defer ct.mu.Unlock()
	for conn, v := range ct.all {
		if !v.hasCert.Load() {
			continue
		}
		if now.After(v.deadline) {
			delete(ct.all, conn)
			closing.Go(func() { _ = v.conn.Close() })
			continue
		}
		if v.deadline.Sub(now) <= min(drainBefore, v.deadline.Sub(v.opened)/2) {
			v.draining.Store(true)
		}
	}
}

func (ct *connTracker) run(ctx context.Context, now func() time.Time) {
	var closing sync.WaitGroup
	defer closing.Wait()
	ticker := time.NewTicker(sweepInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			ct.sweep(now(), &closing)
		case <-ctx.Done():
			return
		}
	}
}

// Credentials wraps c so that a gRPC server closes a connection within seconds of the client
// certificate's expiry or its CA's removal. Beforehand, the connection's Leaving method returns
// true, so the client can be told to reconnect. A nil r returns c.
func (r *Roots) Credentials(c credentials.TransportCredentials) credentials.TransportCredentials {
	if r == nil {
		return c
	}
	return trackingCredentials{c, &r.conns, time.Now}
}

type trackingCredentials struct {
	credentials.TransportCredentials
	conns *connTracker
	now   func() time.Time
}

// ServerHandshake implements credentials.TransportCredentials.
func (c trackingCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := c.TransportCredentials.ServerHandshake(raw)
	if shown, ok := info.(credentials.TLSInfo); ok && err == nil && len(shown.State.VerifiedChains) > 0 {
		v := c.conns.add(conn)
		c.conns.setCertificates(v, shown.State.PeerCertificates, shown.State.VerifiedChains, c.now())
		conn = &trackedNetConn{conn, c.conns, v}
	}
	return conn, info, err
}

// Clone implements credentials.TransportCredentials.
func (c trackingCredentials) Clone() credentials.TransportCredentials {
	return trackingCredentials{c.TransportCredentials.Clone(), c.conns, c.now}
}

// Conn tracks c, after its handshake, as Credentials does. A nil r returns c.
func (r *Roots) Conn(c *tls.Conn) net.Conn {
	state := c.ConnectionState()
	if r == nil || len(state.VerifiedChains) == 0 {
		return c
	}
	v := r.conns.add(c)
	r.conns.setCertificates(v, state.PeerCertificates, state.VerifiedChains, time.Now())
	return &trackedNetConn{c, &r.conns, v}
}

type trackedNetConn struct {
	net.Conn
	conns   *connTracker
	tracked *trackedConn
}

// Close implements net.Conn.
func (v *trackedNetConn) Close() error {
	v.conns.remove(v.Conn)
	return v.Conn.Close()
}

// Package reconnect detects this method by type assertion.
var _ interface{ Leaving() bool } = (*trackedNetConn)(nil)

// Leaving reports whether the connection is draining, so the peer should reconnect.
func (v *trackedNetConn) Leaving() bool { return v.tracked.draining.Load() }

// connKey is the request context key for the *trackedConn.
type connKey struct{}

// HTTP makes s close connections as Credentials does, draining with "Connection: close" or GOAWAY.
// Call it before serving, after setting s.Handler, s.ConnContext and s.ConnState. A nil r does
// nothing.
func (r *Roots) HTTP(s *http.Server) {
	if r == nil {
		return
	}
	connContext, connState, next := s.ConnContext, s.ConnState, s.Handler
	s.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		if connContext != nil {
			ctx = connContext(ctx, c)
		}
		return context.WithValue(ctx, connKey{}, r.conns.add(c))
	}
	s.ConnState = func(c net.Conn, state http.ConnState) {
		if connState != nil {
			connState(c, state)
		}
		if state == http.StateClosed || state == http.StateHijacked {
			r.conns.remove(c)
		}
	}
	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if v, ok := q.Context().Value(connKey{}).(*trackedConn); ok && q.TLS != nil && len(q.TLS.VerifiedChains) > 0 {
			v.first.Do(func() { r.conns.setCertificates(v, q.TLS.PeerCertificates, q.TLS.VerifiedChains, time.Now()) })
			if v.expired.Load() {
				panic(http.ErrAbortHandler) // the connection will be closed within a second
			}
			if v.draining.Load() {
				w.Header().Set("Connection", "close") // over HTTP/2, net/http sends a GOAWAY in its place
			}
		}
		next.ServeHTTP(w, q)
	})
}
