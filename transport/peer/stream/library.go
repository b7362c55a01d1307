//go:build purego

package stream

import (
	"context"
	"errors"
	"io"
	"math"
	"net"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/mem"
)

// Conn is a gRPC stream that has a connection to itself. One goroutine may call Send while another calls Receive. Any
// goroutine may call Abort.
type Conn struct {
	conn   net.Conn
	ctx    context.Context
	cancel context.CancelCauseFunc

	opened chan struct{} // closed when the next two fields are set
	stream grpc.ClientStream
	err    error

	last []byte // the message that Receive returned
}

// Open calls method of the gRPC server at the other end of conn and returns the stream, which then owns conn. authority is
// the server's name. Open does not block.
func Open(conn net.Conn, authority, method string, config Config) *Conn {
	c := &Conn{conn: conn, opened: make(chan struct{})}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	go func() {
		defer close(c.opened)
		c.stream, c.err = c.open(authority, method, config)
	}()
	return c
}

// staticWindow is the flow control window in bytes. Without it gRPC estimates the bandwidth with pings, which double the packets.
const staticWindow = 4 << 20

func (c *Conn) open(authority, method string, config Config) (grpc.ClientStream, error) {
	var isUsed atomic.Bool
	client, err := grpc.NewClient("passthrough:///"+authority,
		grpc.WithTransportCredentials(insecure.NewCredentials()), // if conn uses TLS, it is encrypted already
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			if isUsed.Swap(true) {
				return nil, errGone
			}
			return c.conn, nil
		}),
		grpc.WithStaticStreamWindowSize(staticWindow), grpc.WithStaticConnWindowSize(staticWindow),
		grpc.WithDisableRetry(), grpc.WithDisableServiceConfig(), grpc.WithIdleTimeout(0), grpc.WithUserAgent("noria"),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: config.Idle, Timeout: config.Wait}),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(encoded{}), grpc.MaxCallRecvMsgSize(config.MaxMessage), grpc.MaxCallSendMsgSize(math.MaxInt32)),
	)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(c.ctx, func() { _ = client.Close() })
	return client.NewStream(c.ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
}

// Accept returns conn for each client, so that a server of package grpc answers it.
func Accept(conn net.Conn, _ Config) (*Conn, net.Conn, error) { return nil, conn, nil }

var errGone = errors.New("the stream was closed")

// Send sends a message. It does not keep message. If it fails, Receive may return a better reason.
func (c *Conn) Send(message []byte) error {
	if <-c.opened; c.err != nil {
		return c.reason(c.err)
	}
	return c.reason(c.stream.SendMsg(&message))
}

// Receive returns the next message, which is valid until the next call. It blocks until a message has arrived.
//
// The error is io.EOF if the peer has ended the stream without an error. It has a gRPC status if either end has rejected
// something. Otherwise it is the argument of Abort, or the error of the connection.
func (c *Conn) Receive() ([]byte, error) {
	if <-c.opened; c.err != nil {
		return nil, c.reason(c.err)
	}
	if err := c.stream.RecvMsg(&c.last); err != nil {
		return nil, c.reason(err)
	}
	return c.last, nil
}

// reason returns the argument of the first Abort, or err if Abort was not called.
func (c *Conn) reason(err error) error {
	if cause := context.Cause(c.ctx); err != nil && !errors.Is(err, io.EOF) && cause != nil {
		return cause
	}
	return err
}

// Abort closes the connection. Receive then returns err, unless the stream has already ended. Abort does not wait for calls
// of Send or Receive.
func (c *Conn) Abort(err error) {
	c.cancel(err)
	_ = c.conn.Close()
}

// Nudge does nothing: package grpc sends pings itself.
func (c *Conn) Nudge() {}

// Method returns "": there is no Conn at a server.
func (c *Conn) Method() string { return "" }

// End closes the connection.
func (c *Conn) End(err error) { c.Abort(err) }

// encoded is a codec whose messages are of type *[]byte.
type encoded struct{}

func (encoded) Name() string { return "proto" }

func (encoded) Marshal(v any) (mem.BufferSlice, error) {
	message, ok := v.(*[]byte)
	if !ok {
		return nil, errGone
	}
	return mem.BufferSlice{mem.Copy(*message, mem.DefaultBufferPool())}, nil
}

func (encoded) Unmarshal(data mem.BufferSlice, v any) error {
	message, ok := v.(*[]byte)
	if !ok {
		return errGone
	}
	*message = data.Materialize()
	return nil
}
