package peer

import (
	"context"
	"net"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// network is an in-memory network with fault injection.
type network struct {
	mu    sync.Mutex
	hosts map[string]*host // guarded by mu
}

type host struct {
	*bufconn.Listener

	mu         sync.Mutex
	thawed     chan struct{} // guarded by mu; closed by thaw, nil while not frozen
	blackholed bool          // guarded by mu; attempts to connect hang
	conns      []net.Conn    // guarded by mu; accepted connections
}

func newNetwork() *network { return &network{hosts: map[string]*host{}} }

func (n *network) listen(addr string, buffer int) *host {
	h := &host{Listener: bufconn.Listen(buffer)}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hosts[addr] = h
	return h
}

func (n *network) dial(ctx context.Context, addr string) (net.Conn, error) {
	n.mu.Lock()
	h := n.hosts[addr]
	n.mu.Unlock()
	refused := &net.OpError{Op: "dial", Net: "mem", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
	if h == nil {
		return nil, refused
	}
	h.mu.Lock()
	blackholed := h.blackholed
	h.mu.Unlock()
	if blackholed {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	conn, err := h.DialContext(ctx)
	if err != nil && ctx.Err() == nil {
		return nil, refused
	}
	return conn, err
}

// Accept implements net.Listener.
func (h *host) Accept() (net.Conn, error) {
	conn, err := h.Listener.Accept()
	if err != nil {
		return nil, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.conns = append(h.conns, conn)
	return &freezableConn{Conn: conn, h: h}, nil
}

// freeze stops the host like SIGSTOP: connections stay open, but nothing is read or written.
func (h *host) freeze() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.thawed == nil {
		h.thawed = make(chan struct{})
	}
}

func (h *host) thaw() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.thawed != nil {
		close(h.thawed)
		h.thawed = nil
	}
}

func (h *host) closeConns() {
	h.mu.Lock()
	conns := h.conns
	h.conns = nil
	h.mu.Unlock()
	for _, c := range conns {
		c.Close()
	}
}

func (h *host) setBlackholed(on bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.blackholed = on
}

func (h *host) wait() {
	h.mu.Lock()
	thawed := h.thawed
	h.mu.Unlock()
	if thawed != nil {
		<-thawed
	}
}

type freezableConn struct {
	net.Conn
	h *host
}

func (c *freezableConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.h.wait()
	return n, err
}

func (c *freezableConn) Write(b []byte) (int, error) {
	c.h.wait()
	return c.Conn.Write(b)
}

// A testPair is a sender a and a receiver b.
type testPair struct {
	t    *testing.T
	net  *network
	a    *Transport
	b    *Transport
	host *host
	peer protocol.Peer
}

// newTestPair starts both nodes, with h as b's handler.
func newTestPair(t *testing.T, c Config, h protocol.Handler) *testPair {
	t.Helper()
	f := &testPair{t: t, net: newNetwork()}
	c.Listener, c.Dialer = f.net.listen("a", 1<<16), f.net.dial
	f.a = mustNew(t, c)
	serve(t, f.a, "a", allowAll{})
	f.start(h)
	f.peer = f.a.Peer("b", "b")
	t.Cleanup(func() { f.a.Close() })
	return f
}

// start starts b, or restarts it after kill.
func (f *testPair) start(h protocol.Handler) {
	f.t.Helper()
	f.host = f.net.listen("b", 1<<16)
	f.b = mustNew(f.t, Config{Listener: f.host, Dialer: f.net.dial})
	serve(f.t, f.b, "b", h)
	b, host := f.b, f.host
	f.t.Cleanup(func() { host.thaw(); b.Close() })
}

func (f *testPair) kill() {
	f.host.thaw()
	f.b.Close()
}

func mustNew(t testing.TB, c Config) *Transport {
	t.Helper()
	tr, err := New(c)
	if err != nil {
		t.Fatalf("New: %v", err)
	}
	return tr
}

func serve(t *testing.T, tr *Transport, id ring.Member, h protocol.Handler) {
	t.Helper()
	serveAs(t, tr, helloOf(id), h)
}

func serveAs(t *testing.T, tr *Transport, me protocol.Hello, h protocol.Handler) {
	t.Helper()
	if _, err := tr.Listen(); err != nil {
		t.Fatalf("Listen of %s: %v", me.ID, err)
	}
	go func() {
		if err := tr.Serve(context.Background(), me, h); err != nil {
			t.Errorf("Serve of %s: %v", me.ID, err)
		}
	}()
}

func helloOf(id ring.Member) protocol.Hello {
	return protocol.Hello{Protocol: protocolVersion, Label: "test", Ring: "16384/512", ID: id, Boot: 1}
}

// allowAll accepts every node and request.
type allowAll struct{}

func (allowAll) Hello(protocol.Hello) error { return nil }

func (allowAll) Handle(_ ring.Member, reqs []protocol.Request) {
	for i := range reqs {
		reqs[i].Response = protocol.Response{Holder: "b", Term: 1}
		for j := range reqs[i].Checks {
			reqs[i].Checks[j].Decision = bucket.Decision{Allowed: true, Remaining: 1}
		}
	}
}

// handler is allowAll with optional hooks.
type handler struct {
	allowAll
	hello   func(protocol.Hello) error
	respond func(from ring.Member, reqs []protocol.Request)
}

func (h handler) Hello(x protocol.Hello) error {
	if h.hello == nil {
		return nil
	}
	return h.hello(x)
}

func (h handler) Handle(from ring.Member, reqs []protocol.Request) {
	h.allowAll.Handle(from, reqs)
	if h.respond != nil {
		h.respond(from, reqs)
	}
}

func newRequest(key string, wait time.Duration) *protocol.Request {
	req := protocol.NewRequest()
	req.Wait = wait
	req.Checks = []protocol.Check{{Partition: 7, Request: bucket.Request{
		Key: key, Cost: 1, Limit: bucket.Limit{Tokens: 10, Per: time.Second, Burst: 20},
	}}}
	return req
}

// forward sends a request and returns its duration and error.
func (f *testPair) forward(req *protocol.Request) (time.Duration, error) {
	start := time.Now()
	f.peer.Send(req)
	<-req.Finished()
	return time.Since(start), req.Err
}

// The oldest and newest versions that a cluster.Node accepts.
const (
	protocolVersion = 9
	newestVersion   = 10
)
