package reconnect

import (
	"net"

	"google.golang.org/grpc/credentials"
)

// Credentials wraps c, so that a gRPC server asks its clients to reconnect after membership changes. To limit the age
// of connections, use keepalive.ServerParameters.
func (a *Asker) Credentials(c credentials.TransportCredentials) credentials.TransportCredentials {
	return askingCredentials{c, a}
}

type askingCredentials struct {
	credentials.TransportCredentials
	asker *Asker
}

// ServerHandshake implements credentials.TransportCredentials.
func (k askingCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	c, info, err := k.TransportCredentials.ServerHandshake(raw)
	if err != nil {
		return nil, nil, err
	}
	own, _ := c.(leaver)
	return &conn{Conn: c, asker: k.asker, life: k.asker.newLife(), own: own}, info, nil
}

// Clone implements credentials.TransportCredentials.
func (k askingCredentials) Clone() credentials.TransportCredentials {
	return askingCredentials{k.TransportCredentials.Clone(), k.asker}
}

// A leaver is a connection with a reason of its own to be replaced, such as a client certificate that expires.
type leaver interface {
	// Leaving reports whether to ask the client to reconnect. It is called for each write.
	Leaving() bool
}

// goAway is the HTTP/2 frame by which a server announces that it wants to close a connection (RFC 9113, 6.8). Its error code is
// NO_ERROR and its last stream ID is 2^31-1, so the server still accepts every call that the client sends before it has read
// the frame.
const goAway = "\x00\x00\x08" + "\x07" + "\x00" + "\x00\x00\x00\x00" + "\x7f\xff\xff\xff" + "\x00\x00\x00\x00"

// frameHeader is the length of the header of an HTTP/2 frame. Its first three bytes are the length of the payload.
const frameHeader = 9

// A conn is a server's HTTP/2 connection that inserts a GOAWAY between two frames when its client should reconnect.
// gRPC can send a GOAWAY only to all clients of a server at once. The frame goes out before the next answer or ping.
// An idle connection gets none. Writes must come from one goroutine, as those of gRPC do.
type conn struct {
	net.Conn
	asker *Asker
	life  connLife
	own   leaver // nil for none
	asked bool

	header [frameHeader]byte // header of the frame that is being written
	have   int               // number of bytes of header written
	rest   int               // number of payload bytes of the frame still to come
	frames bool              // a frame was written; the first one has to be SETTINGS
}

// Write implements net.Conn.
func (c *conn) Write(b []byte) (int, error) {
	if c.asked {
		return c.Conn.Write(b)
	}
	if c.frames && c.have == 0 && c.rest == 0 && (c.asker.isStale(&c.life) || c.own != nil && c.own.Leaving()) {
		c.asked = true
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
