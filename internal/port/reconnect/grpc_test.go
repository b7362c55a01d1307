package reconnect

import (
	"bytes"
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"
)

func TestGRPCReconnectLosesNoCalls(t *testing.T) {
	a, listener := newWithoutJitter(0), bufconn.Listen(64<<10)
	s := grpc.NewServer(grpc.Creds(a.Credentials(insecure.NewCredentials()).Clone()))
	states := health.NewServer()
	grpc_health_v1.RegisterHealthServer(s, states)
	served := make(chan error, 1)
	go func() { served <- s.Serve(listener) }()
	defer func() {
		s.Stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
	}()
	var opened atomic.Int64
	cc, err := grpc.NewClient("passthrough:///x", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			opened.Add(1)
			return listener.DialContext(ctx)
		}))
	if err != nil {
		t.Fatal(err)
	}
	defer cc.Close()
	client := grpc_health_v1.NewHealthClient(cc)
	watch, err := client.Watch(t.Context(), &grpc_health_v1.HealthCheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	expectStatus := func(want grpc_health_v1.HealthCheckResponse_ServingStatus) {
		t.Helper()
		if m, err := watch.Recv(); err != nil || m.GetStatus() != want {
			t.Fatalf("the stream says %v, %v; want %v", m.GetStatus(), err, want)
		}
	}
	expectStatus(grpc_health_v1.HealthCheckResponse_SERVING)
	for round := range int64(3) {
		if n := opened.Load(); n != round+1 {
			t.Fatalf("%d connections after %d changes", n, round)
		}
		var callers sync.WaitGroup
		for range 8 {
			callers.Go(func() {
				for range 200 {
					if _, err := client.Check(t.Context(), &grpc_health_v1.HealthCheckRequest{}); err != nil {
						t.Errorf("a call failed: %v", err)
					}
				}
			})
		}
		expire(a)
		callers.Wait()
		for range 2 { // the GOAWAY precedes the first response
			if _, err := client.Check(t.Context(), &grpc_health_v1.HealthCheckRequest{}); err != nil {
				t.Errorf("a call failed: %v", err)
			}
		}
	}
	states.SetServingStatus("", grpc_health_v1.HealthCheckResponse_NOT_SERVING)
	expectStatus(grpc_health_v1.HealthCheckResponse_NOT_SERVING)
}

// A recordingConn records writes, or fails them if b is nil.
type recordingConn struct {
	net.Conn
	b *bytes.Buffer
}

func (w recordingConn) Write(b []byte) (int, error) {
	if w.b == nil {
		return 0, net.ErrClosed
	}
	return w.b.Write(b)
}

func TestGoAwayIsOnFrameBoundary(t *testing.T) {
	settings, data := []byte("\x00\x00\x00\x04\x00\x00\x00\x00\x00"), []byte("\x00\x00\x05\x00\x00\x00\x00\x00\x01hello")
	all := bytes.Join([][]byte{settings, data, data}, nil)
	want := bytes.Join([][]byte{settings, data, []byte(goAway), data}, nil)
	for size := 1; size <= len(all); size++ {
		a, out := New(0), &bytes.Buffer{}
		c := &conn{Conn: recordingConn{b: out}, balancer: a}
		for from := 0; from < len(all); from += size {
			if from > len(settings) {
				a.before.Store(1)
			}
			if n, err := c.Write(all[from:min(from+size, len(all))]); err != nil || n != min(size, len(all)-from) {
				t.Fatalf("Write: %d, %v", n, err)
			}
		}
		got := out.Bytes()
		if size == 1 && !bytes.Equal(got, want) {
			t.Errorf("one byte at a time: %q, want %q", got, want)
		}
		if !bytes.Equal(bytes.Replace(got, []byte(goAway), nil, 1), all) {
			t.Errorf("%d bytes at a time: %q is not %q with one frame more", size, got, all)
		}
		if at := bytes.Index(got, []byte(goAway)); at >= 0 && at != len(settings) && at != len(settings)+len(data) {
			t.Errorf("%d bytes at a time: the frame is at byte %d, within another", size, at)
		}
	}
	c := &conn{balancer: New(0), frames: true, Conn: recordingConn{}}
	c.balancer.before.Store(1)
	if _, err := c.Write(settings); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Write on a closed connection: %v", err)
	}
}
