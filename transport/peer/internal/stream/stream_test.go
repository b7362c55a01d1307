package stream

import (
	"bytes"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
)

const (
	method     = "/test.Test/Talk"
	maxMessage = 1 << 20
	idle       = 10 * time.Second
	wait       = 3 * time.Second
)

func config() Config { return Config{MaxMessage: maxMessage, Idle: idle, Wait: wait} }

func pipe(t *testing.T) (client, server net.Conn) {
	t.Helper()
	l := bufconn.Listen(1 << 16)
	defer l.Close()
	dialed := make(chan net.Conn)
	go func() {
		conn, _ := l.Dial()
		dialed <- conn
	}()
	server, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	return <-dialed, server
}

// connect opens a stream over client, to a gRPC server that runs handle on the other end.
func connect(t *testing.T, client, server net.Conn, handle func(grpc.ServerStream) error) *Conn {
	t.Helper()
	s := grpc.NewServer(
		grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error { return handle(stream) }),
		grpc.ForceServerCodecV2(Codec{}),
		grpc.StaticStreamWindowSize(window),
		grpc.StaticConnWindowSize(window),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second}),
	)
	s.Serve(&oneConnListener{conn: server}) // returns immediately but keeps serving
	c := Open(client, "[fe80::1%eth0]:7947", method, config())
	t.Cleanup(func() { c.Abort(errClosed); s.Stop() })
	synctest.Wait()
	return c
}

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

// echo returns every message to its sender.
func echo(s grpc.ServerStream) error {
	for {
		var b []byte
		if err := s.RecvMsg(&b); err != nil {
			return err
		}
		if err := s.SendMsg(&b); err != nil {
			return err
		}
	}
}

// stall neither sends nor receives.
func stall(s grpc.ServerStream) error {
	<-s.Context().Done()
	return nil
}

// Messages up to MaxMessage survive idle periods. Longer ones end the stream.
func TestRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := pipe(t)
		c := connect(t, client, server, echo)
		for _, size := range []int{0, 1, 1000, 0, 100_000, maxMessage, 7} {
			time.Sleep(10 * idle)
			want := bytes.Repeat([]byte{byte(size), 1, 2}, size/3+1)[:size]
			if err := c.Send(want); err != nil {
				t.Fatalf("Send of %d bytes: %v", size, err)
			}
			if got, err := c.Receive(); err != nil || !bytes.Equal(got, want) {
				t.Fatalf("%d bytes came back as %d, %v", size, len(got), err)
			}
		}
		if cap(c.received) >= maxMessage {
			t.Errorf("%d bytes are kept after a small message", cap(c.received))
		}
		c.Send(make([]byte, maxMessage+1))
		if _, err := c.Receive(); status.Code(err) != codes.ResourceExhausted {
			t.Errorf("after an oversized message: %v, want ResourceExhausted", err)
		}
	})
}

// The client receives the status with which the server ends the stream.
func TestEnd(t *testing.T) {
	busy := status.Error(codes.Unavailable, "busy")
	for _, test := range []struct{ err, want error }{{nil, io.EOF}, {busy, busy}} {
		synctest.Test(t, func(t *testing.T) {
			client, server := pipe(t)
			c := connect(t, client, server, func(grpc.ServerStream) error { return test.err })
			for range 2 {
				if _, err := c.Receive(); !errors.Is(err, test.want) {
					t.Errorf("the client receives %v, want %v", err, test.want)
				}
			}
		})
	}
}

// blockingCalls returns calls that block while the other end neither sends nor receives.
func blockingCalls() map[string]func(*Conn) error {
	return map[string]func(*Conn) error{
		"Receive": func(c *Conn) error {
			_, err := c.Receive()
			return err
		},
		"Send": func(c *Conn) error {
			for sent := 0; sent < 2*window; sent += 1000 {
				if err := c.Send(make([]byte, 1000)); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

// forBlockingCalls runs test for each blocking call. freeze makes the server's connection stall.
func forBlockingCalls(t *testing.T, test func(t *testing.T, c *Conn, call func(*Conn) error, freeze func())) {
	for name, call := range blockingCalls() {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client, server := pipe(t)
				frozen := make(chan struct{})
				test(t, connect(t, client, freezingConn{server, frozen, t.Context().Done()}, stall), call, func() { close(frozen) })
			})
		})
	}
}

// A freezingConn neither writes nor closes between frozen and thawed.
type freezingConn struct {
	net.Conn
	frozen, thawed <-chan struct{}
}

func (c freezingConn) waitThawed() {
	select {
	case <-c.frozen:
		<-c.thawed
	default:
	}
}

func (c freezingConn) Write(b []byte) (int, error) {
	c.waitThawed()
	return c.Conn.Write(b)
}

func (c freezingConn) Close() error {
	c.waitThawed()
	return c.Conn.Close()
}

// Abort ends present and later calls with the argument of its first call.
func TestAbort(t *testing.T) {
	forBlockingCalls(t, func(t *testing.T, c *Conn, call func(*Conn) error, _ func()) {
		why := errors.New("enough")
		time.AfterFunc(time.Minute, func() {
			c.Abort(why)
			c.Abort(errClosed)
		})
		for range 2 {
			if err := call(c); !errors.Is(err, why) {
				t.Errorf("it ended with %v, want %v", err, why)
			}
		}
	})
}

// A stream to a stalled peer ends after Idle and Wait.
func TestStalledPeer(t *testing.T) {
	forBlockingCalls(t, func(t *testing.T, c *Conn, call func(*Conn) error, freeze func()) {
		freeze()
		began := time.Now()
		if err := call(c); err == nil || time.Since(began) != idle+wait {
			t.Errorf("it ended with %v after %v, want an error after %v", err, time.Since(began), idle+wait)
		}
	})
}

// A rejectedConn is a connection whose server has sent an error and closed it.
type rejectedConn struct {
	net.Conn
	err error
}

func (c rejectedConn) Read([]byte) (int, error) { return 0, c.err }
func (rejectedConn) Write([]byte) (int, error)  { return 0, io.ErrClosedPipe }

// Receive returns the read error of a broken connection, which callers inspect.
func TestConnectionError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, _ := pipe(t)
		alert := errors.New("remote error: tls: bad certificate")
		c := Open(rejectedConn{client, alert}, "b", method, config())
		defer c.Abort(errClosed)
		if _, err := c.Receive(); !errors.Is(err, alert) {
			t.Errorf("while the stream opens: %v, want %v", err, alert)
		}

		client, server := pipe(t)
		open := connect(t, client, server, stall)
		server.Close()
		if _, err := open.Receive(); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("on an open stream: %v, want %v", err, io.ErrUnexpectedEOF)
		}
	})
}
