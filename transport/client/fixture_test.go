package client_test

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/test/bufconn"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/lease"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/client"
)

// A fakeCluster's nodes share one store and serve the real API.
type fakeCluster struct {
	t     *testing.T
	store *store.Store
	start time.Time
	nodes map[string]*node
	age   time.Duration // MaxConnAge of later nodes
	conns atomic.Int64  // opened by clients

	mu       sync.Mutex
	requests []bucket.Request // guarded by mu
}

// A node implements capability.Limiter.
type node struct {
	capability.Limiter // nil
	*fakeCluster
	addr     string
	listener *bufconn.Listener
	server   *grpc.Server
	stopping chan struct{}
	blocked  chan struct{} // if set, checks wait for its close
	messages atomic.Int64  // number of messages received
}

func newFakeCluster(t *testing.T, addrs ...string) *fakeCluster {
	t.Helper()
	store, err := store.New(store.Config{Partitions: 1})
	if err != nil {
		t.Fatal(err)
	}
	f := &fakeCluster{t: t, store: store, start: time.Now(), nodes: map[string]*node{}}
	for _, addr := range addrs {
		f.add(addr)
	}
	return f
}

func (*node) Lend(context.Context, string, lease.Renewal) (lease.Loan, error) {
	return lease.Loan{}, failure.ErrUnsupported
}

func (*node) ExplainUnknown() string { return "" }

func (f *fakeCluster) add(addr string) *node {
	n := &node{fakeCluster: f, addr: addr, listener: bufconn.Listen(64 << 10), stopping: make(chan struct{})}
	n.server = api.NewGRPC(n, api.Config{Stopping: n.stopping, MaxConnAge: f.age}, grpc.StatsHandler(n))
	f.mu.Lock()
	f.nodes[addr] = n
	f.mu.Unlock()
	served := make(chan error, 1)
	go func() { served <- n.server.Serve(n.listener) }()
	f.t.Cleanup(func() {
		n.server.Stop()
		if err := <-served; err != nil && !errors.Is(err, grpc.ErrServerStopped) { // a short test may end before Serve begins
			f.t.Errorf("%s: %v", addr, err)
		}
	})
	return n
}

// client returns a client of all nodes and the given, possibly dead, addresses.
func (f *fakeCluster) client(more ...string) *client.Client {
	f.t.Helper()
	targets := more
	for addr := range f.nodes {
		targets = append(targets, addr)
	}
	c, err := client.New(client.Config{Targets: targets, MaxInFlight: 5000, DialOptions: []grpc.DialOption{grpc.WithContextDialer(f.dial)}})
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { c.Close() })
	return c
}

func (f *fakeCluster) dial(ctx context.Context, addr string) (net.Conn, error) {
	f.mu.Lock()
	n := f.nodes[addr]
	f.mu.Unlock()
	if n == nil {
		return nil, errors.New("nobody is there")
	}
	f.conns.Add(1)
	return n.listener.DialContext(ctx)
}

func (f *fakeCluster) now() bucket.Instant { return bucket.Instant(time.Since(f.start)) }

func (n *node) Settle(_ context.Context, all ...bucket.Settlement) ([]bucket.Settled, error) {
	settled := make([]bucket.Settled, len(all))
	for i := range all {
		var err error
		if settled[i], err = n.store.Settle(n.now(), 0, &all[i]); err != nil {
			return nil, err
		}
	}
	return settled, nil
}

func (n *node) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	all, err := n.CheckAll(ctx, []bucket.Request{r})
	if err != nil {
		return bucket.Decision{}, err
	}
	return all[0], nil
}

func (n *node) CheckAll(_ context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	if n.blocked != nil {
		<-n.blocked
	}
	n.mu.Lock()
	n.requests = append(n.requests, rs...)
	n.mu.Unlock()
	items := make([]store.Item, len(rs))
	for i := range rs {
		items[i].Request = &rs[i]
	}
	if _, err := n.store.TakeAll(n.now(), items, false); err != nil {
		return nil, err
	}
	all := make(bucket.Decisions, len(rs))
	for i := range items {
		all[i] = items[i].Decision
		all[i].Node = n.addr
	}
	return all, nil
}

func (n *node) Reset(_ context.Context, key string) error { return n.store.Reset(0, key) }
func (n *node) Status() cluster.Status                    { return cluster.Status{Ready: true} }

func (n *node) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (n *node) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (n *node) HandleConn(context.Context, stats.ConnStats)                       {}
func (n *node) HandleRPC(_ context.Context, s stats.RPCStats) {
	if _, is := s.(*stats.InPayload); is {
		n.messages.Add(1)
	}
}

func limit(t testing.TB, text string) bucket.Limit {
	t.Helper()
	l, err := bucket.ParseLimit(text)
	if err != nil {
		t.Fatal(err)
	}
	return l
}
