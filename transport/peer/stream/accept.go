//go:build !purego

package stream

import (
	"bufio"
	"encoding/binary"
	"errors"
	"net"

	"golang.org/x/net/http2"
)

// Accept checks which kind of client has connected. If the client uses Open, Accept returns the stream, which then owns
// conn. For any other client it returns a connection that replaces conn and from which nothing has been read. It blocks
// until the client has called a method, or until conn's deadline. After an error the caller still owns conn.
func Accept(conn net.Conn, config Config) (*Conn, net.Conn, error) {
	r := bufio.NewReaderSize(conn, ahead)
	if !isAlone(r) {
		return nil, &unread{conn, r}, nil
	}
	c, err := accept(conn, r, config)
	return c, nil, err
}

// accept returns the stream of a client that uses Open. r reads from conn.
func accept(conn net.Conn, r *bufio.Reader, config Config) (*Conn, error) {
	_, _ = r.Discard(len(http2.ClientPreface)) // isAlone has checked it
	c := newConn(conn, r, config)
	c.serves = true
	c.pending.add(func(w *http2.Framer) error {
		_ = w.WriteSettings(settings()...)
		return w.WriteWindowUpdate(0, largestWindow-firstWindow)
	})
	for c.method == "" {
		if err := c.read(); err != nil {
			return nil, err
		}
		if c.method == "" && (c.over != nil || len(c.rest) > 0) {
			return nil, errors.New("the client sent data before calling a method")
		}
	}
	c.startWatch()
	return c, nil
}

// isAlone reports whether the client has begun as Open does. It consumes nothing from r.
func isAlone(r *bufio.Reader) bool {
	start := len(http2.ClientPreface) + header
	b, err := r.Peek(start)
	if err != nil || string(b[:len(http2.ClientPreface)]) != http2.ClientPreface {
		return false
	}
	frame := b[len(http2.ClientPreface):]
	size := int(frame[0])<<16 | int(frame[1])<<8 | int(frame[2])
	if http2.FrameType(frame[3]) != http2.FrameSettings || start+size > r.Size() {
		return false
	}
	if b, err = r.Peek(start + size); err != nil {
		return false
	}
	for b = b[start:]; len(b) >= 6; b = b[6:] {
		if http2.SettingID(binary.BigEndian.Uint16(b)) == alone {
			return true
		}
	}
	return false
}

// unread is a connection whose first bytes are already in r.
type unread struct {
	net.Conn
	r *bufio.Reader
}

func (u *unread) Read(b []byte) (int, error) { return u.r.Read(b) }
