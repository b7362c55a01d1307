package shed

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/grpctest"
)

func TestOnlyStalledConnectionsAreClosed(t *testing.T) {
	const piece, whole = 16 << 10, 1 << 20
	for name, c := range map[string]struct {
		size   int           // number of bytes written
		read   int64         // bytes that the client reads every 50 s
		closed time.Duration // time until it is closed; 0 for never
	}{
		"stopped": {whole, 0, time.Minute},
		"slow":    {whole, piece, 0},
		"idle":    {piece, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := clustertest.NewNet(1)
				inner, err := network.Listen("10.0.0.1:80")
				if err != nil {
					t.Fatal(err)
				}
				l := NewListener(inner, Conns{Stall: time.Minute})
				ctx, cancel := context.WithCancel(t.Context())
				ended := make(chan struct{})
				go func() { defer close(ended); _ = l.Run(ctx) }()
				defer func() { cancel(); <-ended; _ = l.Close() }()
				far, err := network.Dial(ctx, "10.0.0.2", "10.0.0.1:80")
				if err != nil {
					t.Fatal(err)
				}
				defer far.Close()
				near, err := l.Accept()
				if err != nil {
					t.Fatal(err)
				}
				defer near.Close()
				began, written := time.Now(), make(chan error, 1)
				go func() {
					var err error
					for sent := 0; sent < c.size && err == nil; sent += piece {
						_, err = near.Write(make([]byte, piece))
					}
					written <- err
				}()
				for left := int64(c.size); c.read > 0 && left > 0; left -= c.read {
					time.Sleep(50 * time.Second)
					if _, err := io.CopyN(io.Discard, far, c.read); err != nil {
						t.Fatalf("with %d bytes to read: %v", left, err)
					}
				}
				err, took := <-written, time.Since(began)
				if c.closed > 0 && (err == nil || took < c.closed || took > 2*c.closed) || c.closed == 0 && err != nil {
					t.Errorf("written with error %v after %v, want it closed after %v", err, took, c.closed)
				}
				time.Sleep(time.Hour)
				want := ConnStats{Open: 1}
				if c.closed > 0 {
					want = ConnStats{Stalled: 1}
				}
				if got := l.Stats(); got != want {
					t.Errorf("Stats = %+v, want %+v", got, want)
				}
			})
		})
	}
}

func TestOnlyStalledStreamsAreAborted(t *testing.T) {
	for name, c := range map[string]struct {
		pause   time.Duration // between reads; 0 for never
		writing bool
		ends    bool
	}{
		"stopped": {ends: true},
		"slow":    {pause: 20 * time.Second},
		"writing": {writing: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := NewGate(Config{Writing: func(net.Addr) bool { return c.writing }})
				handled := make(chan error, 1)
				conn := dialBubble(t, append(Options(g, func(string) Kind { return Kind{GRPC, Check} }),
					grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) (err error) {
						defer func() { handled <- err }()
						for err == nil {
							err = s.SendMsg(wrapperspb.Bytes(make([]byte, 10_000)))
						}
						return err
					})))
				ctx, cancel := context.WithCancel(t.Context())
				s, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/any.Service/Method")
				if err != nil {
					t.Fatal(err)
				}
				if err := s.SendMsg(wrapperspb.Bytes(nil)); err != nil {
					t.Fatal(err)
				}
				for range 50 {
					if c.pause == 0 {
						time.Sleep(7 * time.Minute)
						break
					}
					time.Sleep(c.pause)
					if err := s.RecvMsg(new(wrapperspb.BytesValue)); err != nil {
						t.Fatal(err)
					}
				}
				if got := g.Stats(); (got.Calls == 0) != c.ends || (got.Stalled == 1) != c.ends {
					t.Errorf("Stats = %+v, want the stream ended: %v", got, c.ends)
				}
				if c.ends {
					for err == nil {
						err = s.RecvMsg(new(wrapperspb.BytesValue))
					}
					if status.Code(err) != codes.Aborted {
						t.Errorf("a client that reads on gets %v, want ABORTED", err)
					}
				}
				cancel()
				if err := <-handled; err == nil {
					t.Error("the handler succeeded, want an error")
				}
			})
		})
	}
}

// A handler is in flight until it returns, even after an abort. Its panic reaches outer interceptors.
func TestStreamHandlers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, caught := NewGate(Config{}), make(chan any, 1)
		recovers := grpc.ChainStreamInterceptor(func(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
			defer func() { caught <- recover() }()
			return next(srv, s)
		})
		conn := dialBubble(t, append([]grpc.ServerOption{recovers, grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
			for s.SendMsg(wrapperspb.Bytes(make([]byte, 10_000))) == nil {
			}
			time.Sleep(time.Hour)
			panic("broken")
		})}, Options(g, func(string) Kind { return Kind{GRPC, Check} })...))
		s, err := conn.NewStream(t.Context(), &grpc.StreamDesc{ServerStreams: true}, "/any.Service/Method")
		if err == nil {
			err = s.SendMsg(wrapperspb.Bytes(nil))
		}
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(30 * time.Minute)
		if got := g.Stats(); got.Calls != 1 || got.Stalled != 1 {
			t.Errorf("Stats = %+v, want the stream ended and its handler in flight", got)
		}
		if got := <-caught; got != "broken" || g.Stats().Calls != 0 {
			t.Errorf("the interceptor outside catches %v, %d calls are in flight", got, g.Stats().Calls)
		}
	})
}

func dialBubble(t *testing.T, options []grpc.ServerOption) *grpc.ClientConn {
	t.Helper()
	return grpctest.Dial(t, grpc.NewServer(options...))
}
