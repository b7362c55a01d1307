package door

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"sync/atomic"
	"time"
)

// A patient is a listener for an http.Server. Its connections may wait as long for their first request as for later ones.
//
// Some clients, such as that of net/http, open connections in advance and keep them for a minute or two. The server would close a
// connection on which nothing arrives within ReadHeaderTimeout. If the client sends a POST at that moment, it cannot know whether
// the POST was served, and fails.
type patient struct {
	net.Listener
	idle time.Duration
	tls  bool
}

// Accept implements net.Listener.
func (p patient) Accept() (net.Conn, error) {
	c, err := p.Listener.Accept()
	if err != nil {
		return nil, err
	}
	w := &waiting{Conn: c, idle: p.idle}
	if !p.tls {
		w.stage.Store(opened)
	}
	return w, nil
}

// A waiting connection may be silent before its first request, for the duration in its field idle. The deadline for the header
// starts with its first byte. If the rest does not arrive in time, the client gets the status 408, where net/http would close the
// connection without an answer.
type waiting struct {
	net.Conn
	idle   time.Duration
	then   time.Duration // time to read the first header, from its first byte on
	secure *tls.Conn     // the TLS connection on top of this one, for answers; nil without TLS
	stage  atomic.Int32  // atomic because the server's and the handlers' goroutines set deadlines
}

// The stages of a connection. The server sets a deadline at the start of each stage except the stage answering. In that stage,
// handlers may set any number of deadlines.
const (
	handshake int32 = iota // of TLS
	opened                 // the server has not waited for a header yet
	silent                 // no byte of the first header has arrived
	header                 // a part of a header has arrived
	answering              // a header is complete, and its request is being served
	idle                   // a request was answered
	begun                  // the server waits for the first bytes of the next request
	refused                // the client got the status 408
)

// SetReadDeadline implements net.Conn.
func (w *waiting) SetReadDeadline(t time.Time) error {
	stage := w.stage.Load()
	if t.IsZero() {
		if stage == silent || stage == header { // with TLS, the header may have been buffered already
			w.stage.Store(answering)
		}
		return w.Conn.SetReadDeadline(t)
	}
	switch stage {
	case handshake: // keeps its deadline
		w.stage.Store(opened)
	case opened:
		w.then = time.Until(t)
		t = time.Now().Add(max(w.idle, w.then))
		w.stage.Store(silent)
	case idle:
		w.stage.Store(begun)
	case begun:
		w.stage.Store(header)
	}
	return w.Conn.SetReadDeadline(t)
}

// note is called for each change of c's state. c is w, or the TLS connection on top of w.
func (w *waiting) note(c net.Conn, state http.ConnState) {
	switch {
	case state == http.StateNew:
		w.secure, _ = c.(*tls.Conn)
	case state == http.StateIdle && w.idle > 0:
		w.stage.Store(idle)
	case state == http.StateIdle:
		w.stage.Store(begun) // the server sets no deadline for idle connections
	}
}

// Read implements io.Reader.
func (w *waiting) Read(b []byte) (int, error) {
	n, err := w.Conn.Read(b)
	switch {
	case n > 0 && w.stage.Load() == silent:
		w.stage.Store(header)
		late := w.Conn.SetReadDeadline(time.Now().Add(w.then))
		if err == nil {
			err = late
		}
	case err != nil && w.stage.Load() == header && errors.Is(err, os.ErrDeadlineExceeded):
		w.refuse()
		w.stage.Store(refused)
	}
	return n, err
}

// Write implements io.Writer.
func (w *waiting) Write(b []byte) (int, error) {
	if w.stage.Load() == refused && w.secure == nil { // the server would answer half a header with 400 Bad Request
		return 0, net.ErrClosed
	}
	return w.Conn.Write(b)
}

// slowHeader is the answer to a client whose header did not arrive in time.
const slowHeader = "408 Request Timeout: the request headers did not arrive in time; retry on a new connection\n"

// refuse answers a request whose header is incomplete.
func (w *waiting) refuse() {
	answer := "HTTP/1.1 408 Request Timeout\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n" +
		"Content-Length: " + strconv.Itoa(len(slowHeader)) + "\r\n\r\n" + slowHeader
	_ = w.SetWriteDeadline(time.Now().Add(time.Second)) // the connection is closed next, even if this fails
	if w.secure == nil {
		_, _ = io.WriteString(w.Conn, answer)
		return
	}
	_, _ = io.WriteString(w.secure, answer) // a tls.Conn allows a write during a read
	_ = w.secure.CloseWrite()
}

// Packages http and socket detect these methods by type assertion.
var _ interface {
	CloseWrite() error
	NetConn() net.Conn
} = (*waiting)(nil)

// NetConn returns the connection below w.
func (w *waiting) NetConn() net.Conn { return w.Conn }

// CloseWrite ends the sending direction of the connection.
func (w *waiting) CloseWrite() error {
	if c, ok := w.Conn.(interface{ CloseWrite() error }); ok {
		return c.CloseWrite()
	}
	return http.ErrNotSupported
}

// waitingOf returns c as a waiting connection, after unwrapping TLS if necessary. It returns nil if c does not come from a patient
// listener.
func waitingOf(c net.Conn) *waiting {
	if secure, ok := c.(*tls.Conn); ok {
		c = secure.NetConn()
	}
	w, _ := c.(*waiting)
	return w
}
