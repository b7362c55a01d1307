package stream

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/transport/peer/internal/rawcodec"
)

// Accept checks which kind of client has connected. If the client uses Open, Accept returns the
// stream, which then owns conn. For any other client it returns a connection that replaces conn and
// from which nothing has been read. It blocks until the client has called a method, or until conn's
// deadline. After an error, conn is closed.
func Accept(conn net.Conn, config Config) (*Conn, net.Conn, error) {
	var peeked bytes.Buffer
	isOpen := isOpenClient(io.TeeReader(conn, &peeked))
	conn = &replayConn{Conn: conn, r: io.MultiReader(&peeked, conn)}
	if !isOpen {
		return nil, conn, nil
	}
	c := newConn(fixedDeadlineConn{conn})
	c.result, c.endWait = make(chan error, 1), config.Wait
	c.serve(config)
	select {
	case <-c.opened:
		return c, nil, nil
	case <-c.conn.closed:
		err := c.reason(status.Error(codes.Unavailable, "the connection ended before the client called a method"))
		c.Abort(err)
		return nil, nil, err
	}
}

// legacyOpenSetting is the HTTP/2 setting by which earlier releases of Open identify themselves.
const legacyOpenSetting http2.SettingID = 0xf0a1

// isOpenClient reads a client's HTTP/2 settings from r, and reports whether they are those of Open.
func isOpenClient(r io.Reader) bool {
	preface := make([]byte, len(http2.ClientPreface))
	if _, err := io.ReadFull(r, preface); err != nil || string(preface) != http2.ClientPreface {
		return false
	}
	framer := http2.NewFramer(nil, r)
	framer.SetMaxReadFrameSize(readBuffer)
	frame, err := framer.ReadFrame()
	settings, ok := frame.(*http2.SettingsFrame)
	if err != nil || !ok {
		return false
	}
	headers, _ := settings.Value(http2.SettingMaxHeaderListSize)
	_, isLegacy := settings.Value(legacyOpenSetting)
	return headers == maxHeaders || isLegacy
}

// serve starts a gRPC server for the connection of c. Its first call becomes the stream of c.
func (c *Conn) serve(config Config) {
	var isCalled atomic.Bool
	server := grpc.NewServer(
		grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
			if isCalled.Swap(true) {
				return status.Error(codes.Unimplemented, "this connection carries only one stream")
			}
			c.stream = stream
			c.method, _ = grpc.MethodFromServerStream(stream)
			close(c.opened)
			select {
			case err := <-c.result:
				return err
			case <-c.ctx.Done():
				return status.Error(codes.Unavailable, errClosed.Error())
			}
		}),
		grpc.ForceServerCodecV2(rawcodec.Codec{}),
		grpc.MaxRecvMsgSize(config.MaxMessage),
		grpc.MaxConcurrentStreams(2), // the stream and a nudge
		grpc.MaxHeaderListSize(maxHeaders),
		grpc.StaticStreamWindowSize(window),
		grpc.StaticConnWindowSize(window),
		grpc.ReadBufferSize(readBuffer),
		grpc.WriteBufferSize(writeBuffer),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: config.Idle, Timeout: config.Wait}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second}),
	)
	_ = server.Serve(&oneConnListener{conn: c.conn}) // returns at once, and keeps serving the connection
	context.AfterFunc(c.ctx, server.Stop)
}

// Method returns the full name of the called method, such as /noria.peer.v1.Peer/Talk. It is set
// only at the end that Accept returned.
func (c *Conn) Method() string { return c.method }

// maxStatusText limits the message that End sends, in bytes, so that it fits into maxHeaders.
const maxStatusText = 1 << 10

// End sends err's gRPC status to the client as the end of the stream. It closes the connection when
// the client has closed it, or after Config.Wait. Only the end that Accept returned may call it,
// after the last Send. Messages that arrive meanwhile are lost.
func (c *Conn) End(err error) {
	defer c.Abort(errClosed)
	st := status.Convert(err)
	text := st.Message()
	select {
	case c.result <- status.Error(st.Code(), text[:min(len(text), maxStatusText)]):
	default:
	}
	// If the connection were closed with unread data, the client might never receive the status.
	select {
	case <-c.conn.closed:
	case <-time.After(c.endWait):
	}
}

// A replayConn is a connection whose first bytes were already read, and are read again from r.
type replayConn struct {
	net.Conn
	r io.Reader
}

func (c *replayConn) Read(b []byte) (int, error) { return c.r.Read(b) }

// A fixedDeadlineConn keeps the caller's deadline, which gRPC's server would replace.
type fixedDeadlineConn struct{ net.Conn }

func (fixedDeadlineConn) SetDeadline(time.Time) error { return nil }

// A oneConnListener accepts one connection, and then reports that it is closed.
type oneConnListener struct {
	conn       net.Conn
	isAccepted bool
}

func (l *oneConnListener) Accept() (net.Conn, error) {
	if l.isAccepted {
		return nil, net.ErrClosed
	}
	l.isAccepted = true
	return l.conn, nil
}

func (l *oneConnListener) Addr() net.Addr { return l.conn.LocalAddr() }
func (*oneConnListener) Close() error     { return nil }
