package reconnect

import (
	"net"

	"google.golang.org/grpc/credentials"
)

// Credentials wraps c, so that a gRPC server asks its clients to reconnect after membership changes. To limit the age
// of connections, use keepalive.ServerParameters.
func (a *Asker) Credentials(c credentials.TransportCredentials) credentials.TransportCredentials {
	return goAwayCredentials{c, a}
}

type goAwayCredentials struct {
	credentials.TransportCredentials
	balancer *Asker
}

// ServerHandshake implements credentials.TransportCredentials.
func (k goAwayCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	c, info, err := k.TransportCredentials.ServerHandshake(raw)
	if err != nil {
		return nil, nil, err
	}
	own, _ := c.(expiringConn)
	return &conn{Conn: c, balancer: k.balancer, life: k.balancer.newLife(), expiring: own}, info, nil
}

// Clone implements credentials.TransportCredentials.
func (k goAwayCredentials) Clone() credentials.TransportCredentials {
	return goAwayCredentials{k.TransportCredentials.Clone(), k.balancer}
}

// An expiringConn may need replacing for its own reasons, such as certificate expiry.
type expiringConn interface {
	// Leaving reports whether the client should reconnect. It is called on each write.
	Leaving() bool
}

// goAway is a graceful GOAWAY frame (RFC 9113, 6.8): NO_ERROR with last stream ID 2^31-1, so calls
// already sent are still accepted.
const goAway = "\x00\x00\x08" + "\x07" + "\x00" + "\x00\x00\x00\x00" + "\x7f\xff\xff\xff" + "\x00\x00\x00\x00"

// frameHeader is the HTTP/2 frame header size. Its first three bytes are the payload length.
const frameHeader = 9

// A conn injects a GOAWAY between frames, because gRPC can send one only to all clients. It
// precedes the next response or ping, so idle connections get none. Writes must come from one
// goroutine.
type conn struct {
	net.Conn
	balancer   *Asker
	life       connLife
	expiring   expiringConn // nil for none
	sentGoAway bool

	header [frameHeader]byte // of the current frame
	have   int               // header bytes written
	rest   int               // payload bytes remaining
	frames bool              // a frame was written; the first one has to be SETTINGS
}

// Write implements net.Conn.
func (c *conn) Write(b []byte) (int, error) {
	if c.sentGoAway {
		return c.Conn.Write(b)
	}
	if c.frames && c.have == 0 && c.rest == 0 && (c.balancer.isStale(&c.life) || c.expiring != nil && c.expiring.Leaving()) {
		c.sentGoAway = true
		if _, err := c.Conn.Write([]byte(goAway)); err != nil {
			return 0, err
		}
		return c.Conn.Write(b)
	}
	n, err := c.Conn.Write(b)
	c.trackFrames(b[:n])
	return n, err
}

// trackFrames finds the end of the current frame in the bytes written.
func (c *conn) trackFrames(b []byte) {
	for len(b) > 0 {
		if c.rest > 0 {
			n := min(c.rest, len(b))
			c.rest -= n
			b = b[n:]
			continue
		}
		n := copy(c.header[c.have:], b)
		c.have += n
		b = b[n:]
		if c.have == frameHeader {
			c.have, c.frames = 0, true
			c.rest = int(c.header[0])<<16 | int(c.header[1])<<8 | int(c.header[2])
		}
	}
}
