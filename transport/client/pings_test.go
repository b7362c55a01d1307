package client_test

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/client"
)

// A pingCounter counts the HTTP/2 pings that it reads, and their acknowledgments. It thus sees both sides' pings.
type pingCounter struct {
	net.Conn
	copies *io.PipeWriter
}

func (c pingCounter) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	_, _ = c.copies.Write(p[:n])
	return n, err
}

func TestChecksCauseNoPings(t *testing.T) {
	store, err := store.New(store.Config{Partitions: 1})
	if err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := api.NewGRPC(benchLimiter{&node{fakeCluster: &fakeCluster{store: store, start: time.Now()}}}, api.Config{})
	go s.Serve(listener)
	defer s.Stop()

	var (
		pings, frames atomic.Int64
		parser        sync.WaitGroup
	)
	received, copies := io.Pipe()
	parser.Go(func() {
		for framer := http2.NewFramer(nil, received); ; frames.Add(1) {
			f, err := framer.ReadFrame()
			if err != nil {
				_ = received.Close()
				return
			}
			if f.Header().Type == http2.FramePing {
				pings.Add(1)
			}
		}
	})
	dial := grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		return pingCounter{conn, copies}, err
	})
	c, err := client.New(client.Config{Targets: []string{listener.Addr().String()}, DialOptions: []grpc.DialOption{dial}, NoLeases: true})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for range 100 {
		if _, err := c.Check(t.Context(), bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 1000}, Cost: 1}); err != nil {
			t.Fatal(err)
		}
	}
	_ = copies.Close()
	parser.Wait()
	if pings.Load() > 0 || frames.Load() < 100 {
		t.Errorf("%d of %d frames were pings, want none", pings.Load(), frames.Load())
	}
}
