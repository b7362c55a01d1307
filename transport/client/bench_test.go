package client_test

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/client"
	pb "github.com/noriahq/noria/transport/noriapb"
	"github.com/noriahq/noria/transport/peer"
)

// BenchmarkClient measures streamed checks over loopback, for comparison with BenchmarkUnary.
func BenchmarkClient(b *testing.B) {
	addr := benchNode(b)
	c, err := client.New(client.Config{Targets: []string{addr}})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { c.Close() })
	r := bucket.Request{Key: "k", Limit: limit(b, "1000000/s burst 1000000"), Cost: 1}
	byCallers(b, func() error {
		_, err := c.Check(context.Background(), r)
		return err
	})
}

func BenchmarkUnary(b *testing.B) {
	conn, err := grpc.NewClient(benchNode(b), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { conn.Close() })
	stub := pb.NewNoriaClient(conn)
	byCallers(b, func() error {
		_, err := stub.Check(context.Background(), &pb.CheckRequest{Key: "k", Limit: "1000000/s burst 1000000", Cost: proto.Int64(1)})
		return err
	})
}

func byCallers(b *testing.B, check func() error) {
	for _, callers := range []int{1, 64} {
		b.Run(fmt.Sprint(callers), func(b *testing.B) {
			if err := check(); err != nil { // this also opens the connection
				b.Fatal(err)
			}
			b.ReportAllocs()
			var next atomic.Int64
			var all sync.WaitGroup
			for range callers {
				all.Go(func() {
					for next.Add(1) <= int64(b.N) {
						if err := check(); err != nil {
							b.Error(err)
							return
						}
					}
				})
			}
			all.Wait()
		})
	}
}

func benchNode(b *testing.B) string {
	store, err := store.New(store.Config{Partitions: 1})
	if err != nil {
		b.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	s := api.NewGRPC(benchLimiter{&node{fakeCluster: &fakeCluster{store: store, start: time.Now()}}}, api.Config{})
	go s.Serve(listener)
	b.Cleanup(s.Stop)
	return listener.Addr().String()
}

// A benchLimiter is a node that does not record requests.
type benchLimiter struct{ *node }

func (l benchLimiter) Check(_ context.Context, r bucket.Request) (bucket.Decision, error) {
	return l.store.Take(l.now(), 0, &r)
}

// BenchmarkLease measures a check of a leased key in a gateway node, and in a client.
func BenchmarkLease(b *testing.B) {
	holder, seed := benchMember(b, "a", cluster.RoleHolder)
	gateway, _ := benchMember(b, "g", cluster.RoleGateway, seed)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	s := api.NewGRPC(holder, api.Config{})
	go s.Serve(listener)
	b.Cleanup(s.Stop)
	c, err := client.New(client.Config{Targets: []string{listener.Addr().String()}})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { c.Close() })
	r := bucket.Request{Key: "tenant:42", Limit: limit(b, "1000000000/s burst 1000000000"), Cost: 1}
	for _, who := range []struct {
		name string
		checker
	}{{"node", gateway}, {"client", c}} {
		b.Run(who.name, func(b *testing.B) {
			ctx := context.Background()
			for began := time.Now(); time.Since(began) < time.Second; { // let the lease grow
				if _, err := who.Check(ctx, r); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportAllocs()
			leased := 0
			for b.Loop() {
				if d, _ := who.Check(ctx, r); d.Source == bucket.FromLease {
					leased++
				}
			}
			b.ReportMetric(float64(leased)/float64(b.N), "leased/op")
		})
	}
}

func benchMember(b *testing.B, name string, role cluster.Role, seeds ...string) (n *cluster.Node, gossip string) {
	tr, err := peer.New(peer.Config{Listen: "127.0.0.1:0"})
	if err != nil {
		b.Fatal(err)
	}
	if n, err = cluster.New(cluster.Config{Name: name, Role: role, Transport: tr, Gossip: "127.0.0.1:0", Seeds: seeds}); err != nil {
		b.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	b.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			b.Error(err)
		}
	})
	<-n.Ready()
	gossip, _ = n.Addrs()
	return n, gossip
}
