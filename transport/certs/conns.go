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
	// askBefore is how long before its certificate expires a client is asked to reconnect. The client then uses its
	// next certificate, if it has one. An idle gRPC connection is asked with the server's next ping, within a minute.
	askBefore = 90 * time.Second

	// removedGrace is how long a connection may continue after the CA of its certificate was removed.
	removedGrace = 5 * time.Second

	sweepEvery = time.Second
)

// A connTracker closes connections when the certificate of the other end is no longer valid.
type connTracker struct {
	mu      sync.Mutex
	all     map[net.Conn]*trackedConn // guarded by mu
	roots   *x509.CertPool            // current CAs; guarded by mu
	outlast bool                      // keep connections whose certificate has expired; constant
	changed time.Time                 // time of the last change of roots; guarded by mu
}

// A trackedConn is one connection. Its other end is asked to reconnect before it is closed.
type trackedConn struct {
	conn    net.Conn
	first   sync.Once   // guards the call of setCertificates
	shown   atomic.Bool // chain and opened are set
	leaving atomic.Bool // the other end should be asked to reconnect
	over    atomic.Bool // requests should no longer be answered

	chain  []*x509.Certificate // set before shown, and then never changed
	opened time.Time           // set before shown, and then never changed
	ends   time.Time           // guarded by the mu of connTracker
}

// add tracks conn, whose other end has not sent a certificate yet.
func (vs *connTracker) add(conn net.Conn) *trackedConn {
	v := &trackedConn{conn: conn}
	vs.mu.Lock()
	defer vs.mu.Unlock()
	if vs.all == nil {
		vs.all = map[net.Conn]*trackedConn{}
	}
	vs.all[conn] = v
	return v
}

// setCertificates records the certificates of v's other end, and the chains that were verified in the handshake.
// Their CA may have been removed since, so it verifies them again with the current CAs.
func (vs *connTracker) setCertificates(v *trackedConn, certificates []*x509.Certificate, chains [][]*x509.Certificate, now time.Time) {
	vs.mu.Lock()
	v.chain, v.opened, v.ends = certificates, now, vs.endOf(chains)
	v.shown.Store(true) // from here on setRoots verifies v too
	vs.mu.Unlock()
	vs.updateEnd(v, now)
}

// remove removes a connection that was closed.
func (vs *connTracker) remove(conn net.Conn) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	delete(vs.all, conn)
}

// endOf returns the time at which a connection must end because its client's certificate expires. There must be at
// least one chain. If vs keeps connections whose certificates have expired, the result is thousands of years away.
func (vs *connTracker) endOf(chains [][]*x509.Certificate) time.Time {
	if vs.outlast {
		return time.Unix(1<<40, 0)
	}
	return chainsEnd(chains)
}

// chainsEnd returns the time until which at least one of chains is valid. chains must not be empty.
func chainsEnd(chains [][]*x509.Certificate) (end time.Time) {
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

// setRoots replaces the CAs. Connections that the new CAs would refuse end after removedGrace, unless their CA is added
// back in that time.
func (vs *connTracker) setRoots(roots *x509.CertPool, now time.Time) {
	vs.mu.Lock()
	vs.roots, vs.changed = roots, now
	all := slices.Collect(maps.Values(vs.all))
	vs.mu.Unlock()
	for _, v := range all {
		if v.shown.Load() {
			vs.updateEnd(v, now)
		}
	}
}

// updateEnd verifies v with the current CAs, and sets the time at which v must be closed.
func (vs *connTracker) updateEnd(v *trackedConn, now time.Time) {
	vs.mu.Lock()
	roots := vs.roots
	vs.mu.Unlock()
	at := now
	if vs.outlast {
		at = v.opened
	}
	chains, err := verifyChain(v.chain, roots, x509.ExtKeyUsageClientAuth, at) // without the lock: verifying thousands of connections takes a second
	vs.mu.Lock()
	defer vs.mu.Unlock()
	if vs.roots != roots {
		return // setRoots verifies v with the new CAs
	}
	if err == nil {
		v.ends = vs.endOf(chains)
	} else if last := vs.changed.Add(removedGrace); last.Before(v.ends) {
		v.ends = last
	}
	v.over.Store(now.After(v.ends))
}

// sweep closes the connections whose deadline has passed, and marks as leaving those whose deadline is near. A
// connection that was opened shortly before its deadline is marked only halfway to it. Otherwise a client without a new
// certificate would be asked to reconnect with every answer. Closing takes a few seconds if the client does not read,
// so sweep closes each connection in a goroutine, which it adds to the given WaitGroup.
func (vs *connTracker) sweep(now time.Time, closing *sync.WaitGroup) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	for conn, v := range vs.all {
		if !v.shown.Load() {
			continue
		}
		if now.After(v.ends) {
			delete(vs.all, conn)
			closing.Go(func() { _ = v.conn.Close() })
			continue
		}
		if v.ends.Sub(now) <= min(askBefore, v.ends.Sub(v.opened)/2) {
			v.leaving.Store(true)
		}
	}
}

// run calls sweep every sweepEvery until ctx ends.
func (vs *connTracker) run(ctx context.Context, now func() time.Time) {
	var closing sync.WaitGroup
	defer closing.Wait()
	ticker := time.NewTicker(sweepEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			vs.sweep(now(), &closing)
		case <-ctx.Done():
			return
		}
	}
}

// Credentials wraps c, so that a gRPC server closes a connection within seconds after the client's certificate has
// expired, or its CA was removed from r. Before that, the connection's Leaving method returns true, so that a client
// that has a new certificate can be asked to reconnect with it. A nil r returns c.
func (r *Roots) Credentials(c credentials.TransportCredentials) credentials.TransportCredentials {
	if r == nil {
		return c
	}
	return trackingCredentials{c, &r.conns, time.Now}
}

// trackingCredentials track the connections of a server in conns.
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

// Conn tracks c, whose handshake is complete, in the same way as Credentials tracks connections of gRPC. A nil r
// returns c.
func (r *Roots) Conn(c *tls.Conn) net.Conn {
	state := c.ConnectionState()
	if r == nil || len(state.VerifiedChains) == 0 {
		return c
	}
	v := r.conns.add(c)
	r.conns.setCertificates(v, state.PeerCertificates, state.VerifiedChains, time.Now())
	return &trackedNetConn{c, &r.conns, v}
}

// A trackedNetConn is a net.Conn that conns tracks.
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

// Leaving reports whether the other end should reconnect, because this connection will be closed.
func (v *trackedNetConn) Leaving() bool { return v.tracked.leaving.Load() }

// connKey is the key of a connection's *trackedConn in the contexts of its requests.
type connKey struct{}

// HTTP makes s close connections in the same way as Credentials does for gRPC. It asks a client to reconnect with
// "Connection: close", or with GOAWAY over HTTP/2. Call HTTP before s serves, after s.Handler, s.ConnContext and
// s.ConnState are set. A nil r does nothing.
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
			if v.over.Load() {
				panic(http.ErrAbortHandler) // the connection will be closed within a second
			}
			if v.leaving.Load() {
				w.Header().Set("Connection", "close") // over HTTP/2, net/http sends a GOAWAY in its place
			}
		}
		next.ServeHTTP(w, q)
	})
}
