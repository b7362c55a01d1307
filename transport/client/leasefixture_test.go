package client_test

import (
	"context"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/chaos/oracle"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/client"
	pb "github.com/noriahq/noria/transport/noriapb"
	"github.com/noriahq/noria/transport/peer"
)

// A checker is a client or a node.
type checker interface {
	Check(ctx context.Context, r bucket.Request) (bucket.Decision, error)
}

// A leaseFixture is a real cluster that records one key's admissions.
type leaseFixture struct {
	*clustertest.Cluster
	t     *testing.T
	key   string
	limit bucket.Limit
	began time.Time
	half  time.Time // when spendHalf was called

	mu       sync.Mutex
	admitted []oracle.Admission    // guarded by mu
	sources  map[bucket.Source]int // of all decisions; guarded by mu
	failed   int                   // calls that returned an error; guarded by mu
}

// A lazyTransport binds its simulated address in Listen.
type lazyTransport struct {
	net  *clustertest.Net
	host string
	*peer.Transport
}

// Listen implements protocol.Transport.
func (p *lazyTransport) Listen() (string, error) {
	listener, err := p.net.Listen(net.JoinHostPort(p.host, "7947"))
	if err != nil {
		return "", err
	}
	p.Transport, err = peer.New(peer.Config{Listener: listener, Dialer: func(ctx context.Context, addr string) (net.Conn, error) {
		return p.net.Dial(ctx, p.host, addr)
	}})
	if err != nil {
		return "", err
	}
	return p.Transport.Listen()
}

// newLeaseFixture starts the named nodes. The first holds the key.
func newLeaseFixture(t *testing.T, l string, names ...string) *leaseFixture {
	t.Helper()
	return newLeaseFixtureWith(t, clustertest.Setup{}, l, names...)
}

func newLeaseFixtureWith(t *testing.T, setup clustertest.Setup, l string, names ...string) *leaseFixture {
	t.Helper()
	f := &leaseFixture{
		Cluster: clustertest.StartWith(t, setup, names...), t: t, limit: limit(t, l), began: time.Now(), sources: map[bucket.Source]int{},
	}
	f.Net.SetLatency(200 * time.Microsecond)
	f.key = f.KeyAt(names[0], "hot")
	for _, name := range names {
		f.serve(name)
	}
	return f
}

func (f *leaseFixture) serve(name string) {
	f.t.Helper()
	listener, err := f.Net.Listen(f.api(name))
	if err != nil {
		f.t.Fatal(err)
	}
	server := api.NewGRPC(f.Node(name), api.Config{})
	go server.Serve(listener)
	f.t.Cleanup(server.Stop)
}

// api returns a node's client address.
func (f *leaseFixture) api(name string) string {
	gossip, _ := f.Node(name).Addrs()
	host, _, _ := net.SplitHostPort(gossip)
	return net.JoinHostPort(host, "7950")
}

// client returns a client of the named nodes, and the host on which it runs.
func (f *leaseFixture) client(names ...string) (c *client.Client, host string) {
	f.t.Helper()
	return f.clientWith(nil, names...)
}

// clientWith is client with an optional planted bug.
func (f *leaseFixture) clientWith(bug *bug, names ...string) (c *client.Client, host string) {
	f.t.Helper()
	host = f.Net.Host()
	config := client.Config{Timeout: 2 * time.Second, DialOptions: []grpc.DialOption{
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return f.Net.Dial(ctx, host, addr) }),
	}}
	if bug != nil {
		config.DialOptions = append(config.DialOptions, grpc.WithStreamInterceptor(bug.open))
	}
	for _, name := range names {
		config.Targets = append(config.Targets, f.api(name))
	}
	c, err := client.New(config)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { c.Close() })
	return c, host
}

// check makes c check the key once, and records the admitted tokens.
func (f *leaseFixture) check(c checker) bucket.Decision {
	called := time.Since(f.began)
	d, err := c.Check(context.Background(), bucket.Request{Key: f.key, Limit: f.limit, Cost: 1, OnLost: bucket.Deny})
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil {
		f.failed++
		return d
	}
	f.sources[d.Source]++
	if d.Allowed {
		f.admitted = append(f.admitted, oracle.Admission{Called: called, Returned: time.Since(f.began), Cost: 1})
	}
	return d
}

// load runs each checker at about rate checks per second.
func (f *leaseFixture) load(long time.Duration, rate int, cs ...checker) {
	var all sync.WaitGroup
	for i, c := range cs {
		all.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(i), 1))
			for began := time.Now(); time.Since(began) < long; {
				f.check(c)
				time.Sleep(time.Duration(rng.ExpFloat64() * float64(time.Second) / float64(rate)))
			}
		})
	}
	all.Wait()
}

// overshoot returns the tokens admitted beyond the limit in the worst window.
func (f *leaseFixture) overshoot() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return oracle.Worst(f.limit, f.admitted).Over(f.limit)
}

// leased returns the fraction of leased decisions, and resets the counts.
func (f *leaseFixture) leased() float64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := 0
	for _, n := range f.sources {
		all += n
	}
	share := float64(f.sources[bucket.FromLease]) / float64(all)
	clear(f.sources)
	return share
}

func (f *leaseFixture) level() int64 {
	f.t.Helper()
	d, err := f.Node(f.Holder(f.key)).Peek(context.Background(), f.key, f.limit)
	if err != nil {
		f.t.Fatal(err)
	}
	return d.Remaining
}

// spendHalf takes half of the bucket's tokens, so that refill does not hide a loss of tokens.
func (f *leaseFixture) spendHalf() {
	f.t.Helper()
	f.half = time.Now()
	d, err := f.Node(f.Holder(f.key)).Check(context.Background(), bucket.Request{Key: f.key, Limit: f.limit, Cost: f.limit.Burst / 2})
	if err != nil || !d.Allowed {
		f.t.Fatalf("%+v, %v", d, err)
	}
}

// lost returns the tokens unaccounted for since spendHalf.
func (f *leaseFixture) lost() int64 {
	f.t.Helper()
	refill := int64(time.Since(f.half)) * f.limit.Tokens / int64(f.limit.Per)
	return f.limit.Burst/2 + refill - int64(len(f.admitted)) - f.level()
}

// drain spends all tokens that c gets without waiting for them.
func (f *leaseFixture) drain(c checker) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Millisecond)
	defer cancel()
	for {
		called := time.Since(f.began)
		d, err := c.Check(ctx, bucket.Request{Key: f.key, Limit: f.limit, Cost: 1, OnLost: bucket.Deny})
		if err != nil || !d.Allowed {
			return
		}
		f.admitted = append(f.admitted, oracle.Admission{Called: called, Returned: time.Since(f.began), Cost: 1})
	}
}

// A bug changes what a client sends or gets when it borrows.
type bug struct {
	before func(q *pb.LendRequest)
	after  func(a *pb.LendResponse)
}

// open is a grpc.StreamClientInterceptor.
func (b *bug) open(
	ctx context.Context, d *grpc.StreamDesc, conn *grpc.ClientConn, method string, next grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	s, err := next(ctx, d, conn, method, opts...)
	return &buggyStream{s, b}, err
}

type buggyStream struct {
	grpc.ClientStream
	bug *bug
}

// SendMsg implements grpc.ClientStream.
func (s *buggyStream) SendMsg(m any) error {
	if q, ok := m.(*pb.StreamChecksRequest); ok && s.bug.before != nil {
		for _, q := range append([]*pb.StreamChecksRequest{q}, q.GetMore()...) {
			if q.GetLend() != nil {
				s.bug.before(q.GetLend())
			}
		}
	}
	return s.ClientStream.SendMsg(m)
}

// RecvMsg implements grpc.ClientStream.
func (s *buggyStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if a, ok := m.(*pb.StreamChecksResponse); ok && err == nil && s.bug.after != nil {
		for _, a := range append([]*pb.StreamChecksResponse{a}, a.GetMore()...) {
			if a.GetLent() != nil {
				s.bug.after(a.GetLent())
			}
		}
	}
	return err
}
