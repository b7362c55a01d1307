// Package proxyheader reads client addresses from the PROXY protocol (v1 and v2) of TCP load balancers.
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

const defaultHeaderTimeout = 5 * time.Second

// Config configures the load balancers that a listener trusts.
type Config struct {
	// From lists the load balancers' addresses or CIDR networks. Their connections must have a
	// header, and all others must not.
	From []string

	// Flag names the setting behind From, for logs.
	Flag string

	// Wait is the header timeout. Some load balancers, such as AWS's, send it only with the
	// client's first bytes. Default: 5s.
	Wait time.Duration

	// Log receives rejected connections, at most one per ten seconds. Default: discard.
	Log *slog.Logger
}

// Listen wraps l so that RemoteAddr is the client's address. RemoteAddr and the first Read may
// block for the header, so a listener that counts connections by address must be inside this one.
// An error means that Config.From is invalid.
func Listen(l net.Listener, c Config) (net.Listener, error) {
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	warn := &warner{Config: c}
	if len(c.From) == 0 {
		return &listener{l, warn}, nil
	}
	policy, err := proxyproto.PolicyFromRanges(c.From, proxyproto.REQUIRE, proxyproto.REJECT)
	if err != nil {
		return nil, err
	}
	return &listener{
		&proxyproto.Listener{Listener: l, ConnPolicy: policy, ReadHeaderTimeout: cmp.Or(c.Wait, defaultHeaderTimeout)}, warn,
	}, nil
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

// A conn logs why it was rejected.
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

// CloseWrite half-closes if supported, so a client rejected mid-request can read the response.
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

// checkFirst logs any header error in the result of c's first Read.
func (w *warner) checkFirst(c net.Conn, b []byte, err error) {
	var wrong string
	switch {
	case errors.Is(err, proxyproto.ErrNoProxyProtocol):
		wrong = "the connection is from a load balancer but has no PROXY protocol header"
	case errors.Is(err, proxyproto.ErrSuperfluousProxyHeader), isHeader(b):
		wrong = "the connection has a PROXY protocol header, but its sender is not trusted"
	case err != nil && !isNetworkError(err):
		wrong = "the PROXY protocol header is not valid: " + err.Error()
	default:
		return
	}
	now := time.Now().Unix()
	if last := w.last.Load(); now-last >= 10 && w.last.CompareAndSwap(last, now) {
		w.Log.Warn("connection refused", "peer", peerOf(c), "err", wrong, "setting", w.Flag)
	}
}

func isNetworkError(err error) bool {
	var network net.Error
	return errors.Is(err, io.EOF) || errors.As(err, &network)
}

func isHeader(b []byte) bool {
	return bytes.HasPrefix(b, proxyproto.SIGV1) && bytes.HasPrefix(b[len(proxyproto.SIGV1):], []byte(" ")) ||
		bytes.HasPrefix(b, proxyproto.SIGV2)
}

// peerOf returns c's TCP peer, ignoring the header.
func peerOf(c net.Conn) string {
	if p, ok := c.(*proxyproto.Conn); ok {
		c = p.Raw()
	}
	return c.RemoteAddr().String()
}
