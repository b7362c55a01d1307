package peer

import (
	"fmt"
	"net"
	"sync"
)

// minCapacity is the lowest default of Config.MaxConns and Config.MaxStreams. It has room for members that connect before this
// node has learned of them.
const minCapacity = 4096

// capacity returns how many connections, or streams, peers may have open. The argument is their limit in Config, or 0.
//
// A member opens up to as many streams to this node as this node has links to it, each on a connection of its own. The default is twice
// that, for single calls such as Greet, and for streams that replace broken ones whose end this node has not noticed yet.
//
// Release fa8e2f1a had two lanes, and documented two connections per member. A limit with room for those grows to fit all lanes.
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

// door is a listener that limits the number of open connections. It closes further ones at once, so that idle clients cannot
// make others wait forever. Close closes all connections, because gRPC's server would wait for clients that have not sent
// anything.
type door struct {
	net.Listener
	t *Transport

	mu     sync.Mutex
	guests map[*guest]bool // guarded by mu; nil once closed
}

func newDoor(l net.Listener, t *Transport) *door {
	return &door{Listener: l, t: t, guests: map[*guest]bool{}}
}

// Accept returns the next connection within the limit.
func (d *door) Accept() (net.Conn, error) {
	for {
		conn, err := d.Listener.Accept()
		if err != nil {
			return nil, err
		}
		most := d.t.capacity(d.t.cfg.MaxConns)
		if g := d.letIn(conn, most); g != nil {
			return g, nil
		}
		if d.isClosed() {
			conn.Close()
			return nil, net.ErrClosed
		}
		d.t.count.refused.Add(1)
		d.t.complain("rejected a peer connection", conn.RemoteAddr().String(), fmt.Errorf("too many connections: at most %d may be open", most))
		conn.Close()
	}
}

// isClosed reports whether Close was called.
func (d *door) isClosed() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.guests == nil
}

// letIn returns conn as a guest, or nil if the door is closed or has the given number of guests already.
func (d *door) letIn(conn net.Conn, most int) *guest {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.guests == nil || len(d.guests) >= most {
		return nil
	}
	g := &guest{Conn: direct(conn), d: d}
	d.guests[g] = true
	return g
}

// Close closes the listener and all connections.
func (d *door) Close() error {
	d.mu.Lock()
	guests := d.guests
	d.guests = nil
	d.mu.Unlock()
	err := d.Listener.Close()
	for g := range guests {
		g.Conn.Close()
	}
	return err
}

// guest is a connection that counts toward the limit.
type guest struct {
	net.Conn
	d *door
}

// Close closes the connection and makes room for another one.
func (g *guest) Close() error {
	g.d.mu.Lock()
	delete(g.d.guests, g)
	g.d.mu.Unlock()
	return g.Conn.Close()
}
