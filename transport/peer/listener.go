package peer

import (
	"fmt"
	"net"
	"sync"
)

// minCapacity is the lowest default of Config.MaxConns and Config.MaxStreams. It has room for
// members that connect before this node has learned of them.
const minCapacity = 4096

// capacity returns how many connections, or streams, peers may have open. is their limit in Config,
// or 0.
//
// A member opens up to as many streams to this node as this node has links to it, each on a
// connection of its own. The default is twice that, for single calls such as Greet, and for streams
// that replace broken ones whose end this node has not noticed yet.
//
// Release fa8e2f1a had two lanes, and documented two connections per member. A limit with room for
// those grows to fit all lanes.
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

// limitListener limits the number of open connections. It closes excess ones immediately, so that
// idle clients cannot make others wait forever. Close closes all connections, because gRPC's server
// would wait for clients that have sent nothing.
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
		d.t.count.refused.Add(1)
		d.t.logPeerError("rejected a peer connection", conn.RemoteAddr().String(), fmt.Errorf("too many connections: at most %d may be open", most))
		conn.Close()
	}
}

// isClosed reports whether Close was called.
func (d *limitListener) isClosed() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.conns == nil
}

// track wraps conn, or returns nil if the listener is closed or has most connections already.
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

// limitedConn is a connection that counts toward the limit.
type limitedConn struct {
	net.Conn
	d *limitListener
}

// Close closes the connection and makes room for another one.
func (g *limitedConn) Close() error {
	g.d.mu.Lock()
	delete(g.d.conns, g)
	g.d.mu.Unlock()
	return g.Conn.Close()
}
