package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peer/internal/stream"
)

// A relay is a tunnel, like HTTP's CONNECT: it copies bytes between a stream and a new connection
// to the target. TLS and the hellos are end to end, so a relay cannot impersonate a node. Each
// tunnel has its own connections, so a dead target blocks nothing else.

const (
	tunnelChunk = 32 << 10 // maximum bytes per frame
	tunnelShare = 4        // one in this many of a node's streams may be a tunnel
)

var _ protocol.Relayer = (*Transport)(nil)

// Probe implements protocol.Relayer.
func (t *Transport) Probe(ctx context.Context, to, via protocol.Endpoint) (protocol.Hello, error) {
	conn, err := t.dial(ctx, to, via)
	if err != nil {
		return protocol.Hello{}, requestError(err)
	}
	talk, hello, err := t.openStream(ctx, conn, to, "")
	switch {
	case err == nil:
		talk.Abort(net.ErrClosed)
		return hello, nil
	case ctx.Err() != nil, errors.Is(err, context.DeadlineExceeded), errors.Is(err, errNoHello):
		return protocol.Hello{}, protocol.ErrPeerSilent
	}
	return protocol.Hello{}, requestError(err)
}

// Route implements protocol.Relayer.
func (t *Transport) Route(id ring.Member, via protocol.Endpoint) {
	for _, l := range *t.links.Load() {
		if l.id == id {
			l.reroute(via)
		}
	}
}

// A route is the path on which a link opens its streams.
type route struct {
	mu     sync.Mutex
	via    protocol.Endpoint // guarded by mu
	cancel func()            // guarded by mu; cancels the last connection attempt, if any
}

// begin returns the relay for an attempt to open a stream. A change of the route calls cancel.
func (r *route) begin(cancel func()) protocol.Endpoint {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cancel = cancel
	return r.via
}

func (r *route) relay() protocol.Endpoint {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.via
}

// change sets the relay and reports whether it changed.
func (r *route) change(via protocol.Endpoint) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.via == via {
		return false
	}
	r.via = via
	if r.cancel != nil {
		r.cancel()
	}
	return true
}

// reroute moves l to via, after draining a working stream.
func (l *link) reroute(via protocol.Endpoint) {
	if !l.route.change(via) {
		return
	}
	signal(l.renew)
	l.retry()
}

// discardOnClose drops unsent bytes on close. Otherwise a healed link could deliver requests that
// were already retried elsewhere.
func discardOnClose(conn net.Conn) {
	if t, ok := conn.(*tunnelConn); ok {
		conn = t.Conn
	}
	if c, ok := conn.(interface{ SetLinger(seconds int) error }); ok {
		_ = c.SetLinger(0) // it fails only on a closed connection
	}
}

// dial returns a connection to a peer, without TLS.
func (t *Transport) dial(ctx context.Context, to, via protocol.Endpoint) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, t.cfg.ConnectTimeout+t.alarm.starvation.allowance())
	defer cancel()
	if via.ID == "" {
		conn, err := t.cfg.Dialer(ctx, to.Addr)
		if err != nil {
			return nil, err
		}
		return direct(conn), nil
	}
	conn, err := t.openTunnel(ctx, to.ID, via)
	switch {
	case err == nil:
		return conn, nil
	case status.Code(err) == codes.Aborted:
		return nil, fmt.Errorf("relay %s: %w", via.ID, syscall.ECONNREFUSED)
	}
	return nil, &relayError{via.ID, err}
}

// A relayError is the failure of a relay. It does not unwrap, because its cause says nothing about
// the target.
type relayError struct {
	via   ring.Member
	cause error
}

func (e *relayError) Error() string { return fmt.Sprintf("relay %s: %v", e.via, e.cause) }

// openTunnel returns once via has connected to the target.
func (t *Transport) openTunnel(ctx context.Context, target ring.Member, via protocol.Endpoint) (net.Conn, error) {
	conn, err := t.dial(ctx, via, protocol.Endpoint{})
	if err != nil {
		return nil, err
	}
	talk, _, err := t.openStream(ctx, conn, via, target)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { talk.Abort(context.Cause(ctx)) })()
	if _, err := talk.Receive(); err != nil {
		talk.Abort(err)
		return nil, err
	}
	return &tunnelConn{Conn: conn, via: via.ID, talk: talk, tunnel: tunnel{frameStream: talk}}, nil
}

// A tunnel carries bytes in stream frames. One goroutine may read while another writes.
type tunnel struct {
	frameStream
	in  frame // in.tunnel holds unread bytes
	out []byte
}

// Read implements io.Reader.
func (t *tunnel) Read(b []byte) (int, error) {
	if len(t.in.tunnel) == 0 {
		message, err := t.Receive()
		if err != nil {
			return 0, err
		}
		if err := t.in.split(message); err != nil {
			return 0, err
		}
		if len(t.in.tunnel) == 0 {
			return 0, io.EOF
		}
	}
	n := copy(b, t.in.tunnel)
	t.in.tunnel = t.in.tunnel[n:]
	return n, nil
}

// Write implements io.Writer.
func (t *tunnel) Write(b []byte) (n int, err error) {
	for chunk := range slices.Chunk(b, tunnelChunk) {
		t.out = appendBytes(t.out[:0], 6, chunk)
		if err := t.Send(t.out); err != nil {
			return n, err
		}
		n += len(chunk)
	}
	return n, nil
}

// sendEmpty sends a frame without bytes. The relay's first one opens the tunnel, and its second one
// closes it.
func (t *tunnel) sendEmpty() error { return t.Send(end(begin(nil, 6))) }

// A tunnelConn is the calling end of a tunnel. Its addresses and deadlines are those of the
// connection to the relay.
type tunnelConn struct {
	net.Conn
	via    ring.Member
	talk   *stream.Conn
	tunnel tunnel
}

func (c *tunnelConn) Read(b []byte) (int, error) {
	n, err := c.tunnel.Read(b)
	return n, c.opError("read", err)
}

func (c *tunnelConn) Write(b []byte) (int, error) {
	n, err := c.tunnel.Write(b)
	return n, c.opError("write", err)
}

func (c *tunnelConn) Close() error {
	c.talk.Abort(net.ErrClosed)
	return nil
}

func (c *tunnelConn) opError(op string, err error) error {
	if err == nil {
		return nil
	}
	return &net.OpError{Op: op, Net: "tunnel", Err: &relayError{c.via, err}}
}

// relay copies bytes between inbound and the target until one of them ends. It returns a status if
// it does not reach the target.
func (t *Transport) relay(inbound frameStream, target ring.Member) error {
	defer t.count.tunnels.Add(-1)
	if most := t.capacity(t.cfg.MaxStreams) / tunnelShare; t.count.tunnels.Add(1) > int64(most) {
		return status.Errorf(codes.ResourceExhausted, "too many relayed streams: at most %d may be open", most)
	}
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	tasks.Go(func() {
		select {
		case <-t.done:
			cancel()
		case <-ctx.Done():
		}
	})
	conn, err := t.dialMember(ctx, target)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	sender := &tunnel{frameStream: inbound}
	tasks.Go(func() { // after an error in either direction, the sender sees its connection break
		_ = sender.sendEmpty()
		_, _ = io.Copy(sender, conn)
		_ = sender.sendEmpty()
	})
	_, _ = io.Copy(timedWriter{conn}, sender)
	return nil
}

// dialMember connects directly to one of this node's own peers. Errors have a gRPC status.
func (t *Transport) dialMember(ctx context.Context, id ring.Member) (net.Conn, error) {
	for _, l := range slices.Backward(*t.links.Load()) {
		if l.id != id || l.route.relay().ID != "" {
			continue
		}
		conn, err := t.dial(ctx, l.endpoint(), protocol.Endpoint{})
		switch {
		case errors.Is(err, syscall.ECONNREFUSED):
			return nil, status.Error(codes.Aborted, err.Error())
		case err != nil:
			return nil, status.Error(codes.Unavailable, err.Error())
		}
		return conn, nil
	}
	return nil, status.Error(codes.NotFound, "it has no direct link to that member")
}

// A timedWriter gives up on a connection whose other end does not read.
type timedWriter struct{ conn net.Conn }

func (w timedWriter) Write(b []byte) (int, error) {
	if err := w.conn.SetWriteDeadline(time.Now().Add(keepaliveTimeout)); err != nil {
		return 0, err
	}
	return w.conn.Write(b)
}
