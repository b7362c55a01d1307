// Package presence lets protocol.ConfirmCaller see a disconnect or a cancellation that the kernel has received,
// but the server has not read yet. After a stall, it is queued right behind its request.
//
// Wrap a port with Listener, and pass the result of OfHTTP or OfGRPC to operations that can undo others.
// On other listeners, and on systems other than Linux, only the request's context counts.
package presence

import (
	"context"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/peer"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/port/socket"
)

// OfHTTP returns r's context with a probe of its connection.
func OfHTTP(r *http.Request) context.Context {
	at, ok := r.Context().Value(http.LocalAddrContextKey).(localAddr)
	switch {
	case !ok:
		return r.Context()
	case r.ProtoMajor == 1:
		return OfConn(r.Context(), at.conn)
	}
	return protocol.WithCallerProbe(r.Context(), at.conn.awaitReader)
}

// OfGRPC returns ctx with a probe of its connection, or unchanged if it is not that of a gRPC call.
func OfGRPC(ctx context.Context) context.Context {
	if p, ok := peer.FromContext(ctx); ok {
		if at, ok := p.LocalAddr.(localAddr); ok {
			return protocol.WithCallerProbe(ctx, at.conn.awaitReader)
		}
	}
	return ctx
}

// OfConn returns ctx with a probe of c, whose client can cancel a request only by closing it. c need not
// come from a Listener.
func OfConn(ctx context.Context, c net.Conn) context.Context {
	return protocol.WithCallerProbe(ctx, func(context.Context) error {
		if _, isClosed := socket.Received(c); isClosed {
			return protocol.ErrCallerGone
		}
		return nil
	})
}

// Listener returns l with connections that OfHTTP and OfGRPC can probe. Nothing may have read from them.
func Listener(l net.Listener) net.Listener { return listener{l} }

type listener struct{ net.Listener }

// Accept implements net.Listener.
func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	if _, isTCP := c.LocalAddr().(*net.TCPAddr); !isTCP {
		return c, nil
	}
	return &conn{Conn: c}, nil
}

// A conn counts the bytes that its server has processed. An HTTP/2 server reads again only once it has
// acted on all complete frames.
type conn struct {
	net.Conn
	read      atomic.Uint64
	processed atomic.Uint64 // read, as of the start of the last Read
}

// Read implements net.Conn.
func (c *conn) Read(b []byte) (int, error) {
	c.processed.Store(c.read.Load())
	n, err := c.Conn.Read(b)
	c.read.Add(uint64(n))
	return n, err
}

// How often and how long awaitReader polls. Usually the reader has caught up already.
const (
	minPoll = 50 * time.Microsecond
	maxPoll = 10 * time.Millisecond
	maxWait = 5 * time.Second // a server stops reading if its client does
)

// awaitReader waits until the server has processed what has arrived. If that cancels a request, its
// context has ended by then.
func (c *conn) awaitReader(ctx context.Context) error {
	received, isClosed := socket.Received(c.Conn)
	if isClosed {
		return protocol.ErrCallerGone
	}
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	for poll := minPoll; c.processed.Load() < received; poll = min(2*poll, maxPoll) {
		if err := clock.Sleep(ctx, poll); err != nil {
			return err
		}
	}
	return nil
}

// A localAddr leads from a request to its connection. It is all that net/http and gRPC show of that.
type localAddr struct {
	net.Addr
	conn *conn
}

// LocalAddr implements net.Conn. The result is not a *net.TCPAddr.
func (c *conn) LocalAddr() net.Addr { return localAddr{c.Conn.LocalAddr(), c} }

// Packages http and socket detect these methods by type assertion.
var _ interface {
	CloseWrite() error
	NetConn() net.Conn
} = (*conn)(nil)

// CloseWrite half-closes the connection, if it supports that.
func (c *conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// NetConn returns the underlying connection.
func (c *conn) NetConn() net.Conn { return c.Conn }
