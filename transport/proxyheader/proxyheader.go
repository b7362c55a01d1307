// Package proxyheader accepts connections that begin with a header of the PROXY protocol, version 1 or 2. TCP load
// balancers open such connections. The header has the address of the client.
//
// This package is for building servers. Applications use transport/noria.
package proxyheader

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/pires/go-proxyproto"
)

// headerWait is how long a connection may take for its header.
const headerWait = 5 * time.Second

// Config configures the load balancers that a listener trusts.
type Config struct {
	// From has the addresses of the load balancers, and networks of them such as 10.0.0.0/8. Their connections have
	// to begin with a header. All other connections come from clients, and must not have one. Default: none.
	From []string

	// Flag is the name of the setting that provides From. It appears in the log.
	Flag string

	// Wait is how long a connection may take for its header. Some load balancers, such as those of AWS, send it
	// together with the client's first bytes. Default: 5s.
	Wait time.Duration

	// Log receives the errors of refused connections, at most one in ten seconds. Default: none are logged.
	Log *slog.Logger
}

// Listen returns l with connections whose RemoteAddr is the address of the client. RemoteAddr and the first Read may
// block until the header is there. A listener that counts connections by their address therefore has to be wrapped by
// this one, and must not wrap it. An error means that Config.From is not valid.
func Listen(l net.Listener, c Config) (net.Listener, error) {
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	told := &warner{Config: c}
	if len(c.From) == 0 {
		return &listener{l, told}, nil
	}
	policy, err := proxyproto.PolicyFromRanges(c.From, proxyproto.REQUIRE, proxyproto.REJECT)
	if err != nil {
		return nil, err
	}
	return &listener{&proxyproto.Listener{Listener: l, ConnPolicy: policy, ReadHeaderTimeout: cmp.Or(c.Wait, headerWait)}, told}, nil
}

type listener struct {
	net.Listener
	warner *warner
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &conn{Conn: c, warner: l.warner}, nil
}

// A conn is a connection that logs the reason if it is refused.
type conn struct {
	net.Conn
	warner *warner
	begun  bool // a Read has returned; one goroutine reads at a time
}

// Read implements net.Conn.
func (c *conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if !c.begun && (n > 0 || err != nil) {
		c.begun = true
		c.warner.checkFirst(c.Conn, b[:n], err)
	}
	return n, err
}

// Packages http and socket detect these methods by type assertion.
var _ interface {
	CloseWrite() error
	NetConn() net.Conn
} = (*conn)(nil)

// CloseWrite closes the sending side, if the connection supports that. A client that is refused in the middle of a
// request can then read the answer.
func (c *conn) CloseWrite() error {
	if closer, ok := c.NetConn().(interface{ CloseWrite() error }); ok {
		return closer.CloseWrite()
	}
	return nil
}

// NetConn returns the connection of the load balancer.
func (c *conn) NetConn() net.Conn {
	if p, ok := c.Conn.(*proxyproto.Conn); ok {
		return p.Raw()
	}
	return c.Conn
}

// A warner logs errors in the first bytes of connections.
type warner struct {
	Config
	last atomic.Int64 // Unix time of the last line
}

// checkFirst logs the error of c, if there is one. b and err are the results of the first Read.
func (w *warner) checkFirst(c net.Conn, b []byte, err error) {
	var wrong string
	switch {
	case errors.Is(err, proxyproto.ErrNoProxyProtocol):
		wrong = "the connection is from a load balancer but has no PROXY protocol header"
	case errors.Is(err, proxyproto.ErrSuperfluousProxyHeader), isHeader(b):
		wrong = "the connection has a PROXY protocol header, but its sender is not trusted"
	case err != nil && !isPlain(err):
		wrong = "the PROXY protocol header is not valid: " + err.Error()
	default:
		return
	}
	now := time.Now().Unix()
	if last := w.last.Load(); now-last >= 10 && w.last.CompareAndSwap(last, now) {
		w.Log.Warn("connection refused", "peer", peerOf(c), "err", wrong, "setting", w.Flag)
	}
}

// isPlain reports whether err is an error of the connection, and not of its header.
func isPlain(err error) bool {
	var network net.Error
	return errors.Is(err, io.EOF) || errors.As(err, &network)
}

// isHeader reports whether b begins like a header.
func isHeader(b []byte) bool {
	return bytes.HasPrefix(b, proxyproto.SIGV1) && bytes.HasPrefix(b[len(proxyproto.SIGV1):], []byte(" ")) || bytes.HasPrefix(b, proxyproto.SIGV2)
}

// peerOf returns the address of the other end of c, ignoring the header.
func peerOf(c net.Conn) string {
	if p, ok := c.(*proxyproto.Conn); ok {
		c = p.Raw()
	}
	return c.RemoteAddr().String()
}
