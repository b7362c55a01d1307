package peer

import (
	"fmt"
	"net"
	"sync"
	"time"
)

// minCapacity, the smallest default limit, leaves room for members not yet discovered.
const minCapacity = 4096

// capacity returns the effective inbound connection or stream limit; 0 selects the default.
//
// Peers open at most one connection per local link. The default doubles that, for unary calls and
// replacements of half-open streams. A limit that fits at least half of the links is raised to fit
// all of them.
func (t *Transport) capacity(configured int) int {
	links := len(*t.links.Load())
	switch {
	case configured == 0:
		return max(minCapacity, 2*links)
	case 2*configured >= links:
		return max(configured, links)
	}
	return configured
}

// limitListener closes excess connections immediately, so that idle clients cannot block others
// forever. Close also closes open connections, because gRPC would wait for silent clients.
type limitListener struct {
	net.Listener
	t *Transport

	mu    sync.Mutex
	conns map[*limitedConn]bool // guarded by mu; nil once closed
}

func newLimitListener(l net.Listener, t *Transport) *limitListener {
	return &limitListener{Listener: l, t: t, conns: map[*limitedConn]bool{}}
}

// Accept returns the next connection within the limit.
func (d *limitListener) Accept() (net.Conn, error) {
	for {
		conn, err := d.Listener.Accept()
		if err != nil {
			return nil, err
		}
		most := d.t.capacity(d.t.cfg.MaxConns)
		if g := d.track(conn, most); g != nil {
			return g, nil
		}
		if d.isClosed() {
			conn.Close()
			return nil, net.ErrClosed
		}
		d.t.count.rejected.Add(1)
		d.t.logPeerError("rejected a peer connection",
			conn.RemoteAddr().String(), fmt.Errorf("too many connections: at most %d may be open", most))
		conn.Close()
	}
}

func (d *limitListener) isClosed() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.conns == nil
}

// track wraps conn, or returns nil if closed or full.
func (d *limitListener) track(conn net.Conn, most int) *limitedConn {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.conns == nil || len(d.conns) >= most {
		return nil
	}
	g := &limitedConn{Conn: direct(conn), d: d}
	d.conns[g] = true
	return g
}

// Close closes the listener and all connections.
func (d *limitListener) Close() error {
	d.mu.Lock()
	conns := d.conns
	d.conns = nil
	d.mu.Unlock()
	err := d.Listener.Close()
	for g := range conns {
		g.Conn.Close()
	}
	return err
}

type limitedConn struct {
	net.Conn
	d *limitListener
}

// SetDeadline extends the deadline of gRPC's handshake, its only caller, in a starved process.
func (g *limitedConn) SetDeadline(t time.Time) error {
	if !t.IsZero() {
		t = t.Add(g.d.t.alarm.starvation.allowance())
	}
	return g.Conn.SetDeadline(t)
}

// Close releases the connection's slot.
func (g *limitedConn) Close() error {
	g.d.mu.Lock()
	delete(g.d.conns, g)
	g.d.mu.Unlock()
	return g.Conn.Close()
}
