package peer

import (
	"net"
	"sync"
)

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
		if g := d.letIn(conn); g != nil {
			return g, nil
		}
		d.t.count.refused.Add(1)
		d.t.complain("connection of a peer refused", conn.RemoteAddr().String(), errConns)
		conn.Close()
	}
}

// letIn returns conn as a guest, or nil if the limit is reached or the door is closed.
func (d *door) letIn(conn net.Conn) *guest {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.guests == nil || len(d.guests) >= d.t.cfg.MaxConns {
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
