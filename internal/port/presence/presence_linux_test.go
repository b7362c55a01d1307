package presence

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/http"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/port/socket"
)

// A stalledConn returns its first request, and then stalls before it reads on.
type stalledConn struct {
	net.Conn
	left int
}

func (c *stalledConn) NetConn() net.Conn { return c.Conn }

func (c *stalledConn) Read(b []byte) (int, error) {
	switch {
	case c.left > 0:
		b = b[:min(len(b), c.left)]
	case c.left == 0:
		time.Sleep(100 * time.Millisecond) // only makes a probe that does not wait fail reliably
	}
	n, err := c.Conn.Read(b)
	c.left -= n
	return n, err
}

// A stalledListener accepts a connection only once all that its client sends has arrived.
type stalledListener struct {
	net.Listener
	request, total int
	isClosed       bool
}

func (l stalledListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	for err == nil {
		if received, isClosed := socket.Received(c); received >= uint64(l.total) && isClosed == l.isClosed {
			return &stalledConn{c, l.request}, nil
		}
		time.Sleep(time.Millisecond)
	}
	return nil, err
}

func http2Request(t *testing.T) (request, cancellation []byte) {
	t.Helper()
	var headers, frames bytes.Buffer
	encoder, framer := hpack.NewEncoder(&headers), http2.NewFramer(&frames, nil)
	for _, h := range [][2]string{
		{":method", "POST"}, {":scheme", "http"}, {":authority", "a"}, {":path", "/a/b"}, {"content-type", "application/grpc"},
	} {
		_ = encoder.WriteField(hpack.HeaderField{Name: h[0], Value: h[1]})
	}
	frames.WriteString(http2.ClientPreface)
	err := errors.Join(framer.WriteSettings(),
		framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: headers.Bytes(), EndHeaders: true, EndStream: true}))
	size := frames.Len()
	if err := errors.Join(err, framer.WriteRSTStream(1, http2.ErrCodeCancel)); err != nil {
		t.Fatal(err)
	}
	return frames.Bytes()[:size], frames.Bytes()[size:]
}

func serveHTTP(t *testing.T, l net.Listener, handle func(context.Context)) {
	t.Helper()
	s := &http.Server{
		Handler:           http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { handle(OfHTTP(r)) }),
		Protocols:         new(http.Protocols),
		ReadHeaderTimeout: time.Minute,
	}
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetUnencryptedHTTP2(true)
	go func() { _ = s.Serve(l) }()
	t.Cleanup(func() { _ = s.Close() })
}

func serveGRPC(t *testing.T, l net.Listener, handle func(context.Context)) {
	t.Helper()
	s := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		handle(OfGRPC(stream.Context()))
		return nil
	}))
	go func() { _ = s.Serve(l) }()
	t.Cleanup(s.Stop)
}

func TestConfirmSeesWhatServerHasNotRead(t *testing.T) {
	http1 := []byte("GET / HTTP/1.1\r\nHost: a\r\n\r\n")
	request, cancellation := http2Request(t)
	for _, tt := range []struct {
		name          string
		serve         func(*testing.T, net.Listener, func(context.Context))
		request, rest []byte
		isClosed      bool
		want          error
	}{
		{"HTTP/1 waits", serveHTTP, http1, nil, false, nil},
		{"HTTP/1 pipelines", serveHTTP, http1, []byte("GET"), false, nil},
		{"HTTP/1 closes", serveHTTP, http1, nil, true, protocol.ErrCallerGone},
		{"HTTP/2 waits", serveHTTP, request, nil, false, nil},
		{"HTTP/2 cancels", serveHTTP, request, cancellation, false, context.Canceled},
		{"gRPC waits", serveGRPC, request, nil, false, nil},
		{"gRPC cancels", serveGRPC, request, cancellation, false, context.Canceled},
		{"gRPC closes", serveGRPC, request, nil, true, protocol.ErrCallerGone},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			confirmed := make(chan error, 1)
			stalled := stalledListener{l, len(tt.request), len(tt.request) + len(tt.rest), tt.isClosed}
			tt.serve(t, Listener(stalled), func(ctx context.Context) { confirmed <- protocol.ConfirmCaller(ctx) })
			c, err := net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr))
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if _, err = c.Write(bytes.Join([][]byte{tt.request, tt.rest}, nil)); err == nil && tt.isClosed {
				err = c.CloseWrite()
			}
			if err != nil {
				t.Fatal(err)
			}
			if got := <-confirmed; !errors.Is(got, tt.want) {
				t.Errorf("got %v, want %v", got, tt.want)
			}
		})
	}
}
