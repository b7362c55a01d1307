package stream

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
)

var errClosed = errors.New("the stream was closed")

// Conn is the client end of a gRPC stream that has a connection to itself. One goroutine may call Send while another
// calls Receive. Any goroutine may call Abort.
type Conn struct {
	conn   *observedConn
	ctx    context.Context //nolint:containedctx // the stream's lifetime; its cause is that of the first Abort
	cancel context.CancelCauseFunc

	opened  chan struct{} // closed when stream or openErr is set
	stream  grpc.ClientStream
	openErr error

	sent, received []byte // fields, because gRPC takes their addresses
}

// Open calls method of the gRPC server at the other end of conn and returns the stream, which then
// owns conn. authority is the server's name. Open does not block.
func Open(conn net.Conn, authority, method string, config Config) *Conn {
	c := &Conn{conn: &observedConn{Conn: conn, closed: make(chan struct{})}, opened: make(chan struct{})}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	go func() {
		defer close(c.opened)
		c.stream, c.openErr = c.open(authority, method, config)
	}()
	return c
}

func (c *Conn) open(authority, method string, config Config) (grpc.ClientStream, error) {
	var isDialed atomic.Bool
	client, err := grpc.NewClient("passthrough:///stream",
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			if isDialed.Swap(true) {
				return nil, errClosed
			}
			return c.conn, nil
		}),
		grpc.WithTransportCredentials(insecure.NewCredentials()), // the caller has secured the connection
		grpc.WithAuthority(authority),
		grpc.WithUserAgent("noria"),
		grpc.WithStaticStreamWindowSize(window),
		grpc.WithStaticConnWindowSize(window),
		grpc.WithReadBufferSize(readBuffer),
		grpc.WithWriteBufferSize(writeBuffer),
		grpc.WithMaxHeaderListSize(maxHeaders),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: config.Idle, Timeout: config.Wait}),
		grpc.WithDisableRetry(),
		grpc.WithDisableServiceConfig(),
		grpc.WithIdleTimeout(0),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(Codec{}), grpc.MaxCallRecvMsgSize(config.MaxMessage)),
	)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(c.ctx, func() { _ = client.Close() })
	return client.NewStream(c.ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
}

// Send sends message without retaining it, blocking on flow control. After a failure, Receive may
// return a better error.
func (c *Conn) Send(message []byte) error {
	if err := c.waitOpen(); err != nil {
		return err
	}
	c.sent = message
	err := c.stream.SendMsg(&c.sent)
	c.sent = nil
	return c.reason(err)
}

// Receive blocks for the next message, which is valid until the next call.
//
// It returns io.EOF at a clean end, a gRPC status after a rejection or ping timeout, and otherwise
// Abort's argument or the connection's error.
func (c *Conn) Receive() ([]byte, error) {
	if err := c.waitOpen(); err != nil {
		return nil, err
	}
	if err := c.stream.RecvMsg(&c.received); err != nil {
		return nil, c.reason(err)
	}
	return c.received, nil
}

func (c *Conn) waitOpen() error {
	<-c.opened
	if c.openErr != nil {
		return c.reason(c.openErr)
	}
	return context.Cause(c.ctx)
}

// reason returns the root cause of err, which comes from gRPC and may be nil.
func (c *Conn) reason(err error) error {
	if err == nil {
		return nil
	}
	if cause := context.Cause(c.ctx); cause != nil {
		return cause
	}
	code, readErr := status.Code(err), c.conn.readErr.Load()
	switch {
	case readErr == nil || code != codes.Unavailable && code != codes.Canceled:
		return err
	case errors.Is(*readErr, io.EOF):
		return io.ErrUnexpectedEOF // the connection ended before the stream did
	}
	return *readErr
}

// Abort closes the connection. Send and Receive then return err. Abort does not wait for them.
func (c *Conn) Abort(err error) {
	c.cancel(err)
	_ = c.conn.Close()
}

// An observedConn keeps the read error, which gRPC flattens to text.
type observedConn struct {
	net.Conn
	readErr   atomic.Pointer[error] // the first error of Read before Close
	closed    chan struct{}
	closeOnce sync.Once
}

func (c *observedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil {
		c.recordReadErr(err)
	}
	return n, err
}

func (c *observedConn) recordReadErr(err error) {
	select {
	case <-c.closed:
	default:
		c.readErr.CompareAndSwap(nil, &err)
	}
}

// Write hides errors, because Read then fails with a better one, such as a TLS alert.
func (c *observedConn) Write(b []byte) (int, error) {
	_, _ = c.Conn.Write(b)
	return len(b), nil
}

func (c *observedConn) Close() error {
	c.closeOnce.Do(func() { close(c.closed) })
	return c.Conn.Close()
}
