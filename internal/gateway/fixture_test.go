package gateway_test

import (
	"bufio"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/policy"
)

// A fixture is an in-memory gateway with a real node, upstreams and a client. It runs under
// synctest, so sleeps use fake time.
type fixture struct {
	t       *testing.T
	node    *cluster.Node
	gateway *gateway.Gateway
	dial    func(context.Context, string, string) (net.Conn, error) // connects to the gateway
	client  *http.Client
	log     *syncBuffer
	dialed  atomic.Int64       // number of connections to upstreams
	stop    context.CancelFunc // ends Gateway.Run
}

// hosts maps hostnames to upstreams. A nil handler is unreachable.
type hosts map[string]http.Handler

func newFixture(t *testing.T, text string, up hosts, more ...func(*gateway.Config)) *fixture {
	t.Helper()
	c := startCluster(t, "a")
	return newFixtureAt(t, c.Node("a"), text, up, more...)
}

// startCluster is clustertest.Start with a small ring, which is faster to build and to claim.
func startCluster(t testing.TB, names ...string) *clustertest.Cluster {
	t.Helper()
	smallRing := func(c *cluster.Config) { c.Ring.Partitions, c.Ring.VirtualNodes = 64, 16 }
	return clustertest.StartWith(t, clustertest.Setup{Config: smallRing}, names...)
}

func newFixtureAt(t *testing.T, n *cluster.Node, text string, up hosts, more ...func(*gateway.Config)) *fixture {
	t.Helper()
	r := &fixture{t: t, node: n, log: &syncBuffer{}}
	dials := map[string]func(context.Context, string, string) (net.Conn, error){}
	for name, h := range up {
		if h != nil {
			dials[name+":80"] = serve(t, &http.Server{Handler: h, Protocols: plainProtocols()})
		}
	}
	config := gateway.Config{
		Policy: parse(t, text), Limiter: r.node, Node: r.node, Logger: slog.New(slog.NewTextHandler(r.log, nil)),
		Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
			if d := dials[addr]; d != nil {
				r.dialed.Add(1)
				return d(ctx, network, addr)
			}
			return nil, &net.OpError{Op: "dial", Net: network, Err: errors.New("nobody listens at " + addr)}
		},
	}
	for _, set := range more {
		set(&config)
	}
	g, err := gateway.New(config)
	if err != nil {
		t.Fatalf("New: %v", err)
	}
	r.gateway = g
	ctx, stop := context.WithCancel(t.Context())
	r.stop = stop
	ended := make(chan struct{})
	go func() { defer close(ended); _ = g.Run(ctx) }()
	t.Cleanup(func() { stop(); <-ended })
	r.dial = serve(t, gateway.NewServer(g, config.Logger))
	transport := &http.Transport{DialContext: r.dial, DisableCompression: true}
	t.Cleanup(transport.CloseIdleConnections)
	r.client = &http.Client{Transport: transport}
	return r
}

func plainProtocols() *http.Protocols {
	var p http.Protocols
	p.SetHTTP1(true)
	p.SetUnencryptedHTTP2(true)
	return &p
}

func (r *fixture) http2() *http.Client {
	var p http.Protocols
	p.SetUnencryptedHTTP2(true)
	transport := &http.Transport{DialContext: r.dial, DisableCompression: true, Protocols: &p}
	r.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// raw sends a request line and headers verbatim.
func (r *fixture) raw(head string) (*http.Response, string) {
	r.t.Helper()
	c, err := r.dial(r.t.Context(), "", "")
	if err != nil {
		r.t.Fatal(err)
	}
	defer c.Close()
	go func() { _, _ = io.WriteString(c, head+"\r\nHost: gateway\r\nConnection: close\r\n\r\n") }() // pipes are unbuffered
	res, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		r.t.Fatalf("%s: %v", head, err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		r.t.Fatalf("%s: %v", head, err)
	}
	return res, string(body)
}

func parse(t testing.TB, text string) *policy.Policy {
	t.Helper()
	p, err := policy.Parse("noria.yaml", []byte(text), nil)
	if err != nil {
		t.Fatalf("policy: %v", err)
	}
	return p
}

type syncBuffer struct {
	mu sync.Mutex
	b  strings.Builder // guarded by mu
}

func (l *syncBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *syncBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// serve runs s in memory until the test ends, and returns its dialer.
func serve(t *testing.T, s *http.Server) func(context.Context, string, string) (net.Conn, error) {
	t.Helper()
	l := &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
	go s.Serve(l)
	t.Cleanup(func() { _ = s.Close() })
	return dialPipes(l)
}

func dialPipes(l *pipeListener) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, _, _ string) (net.Conn, error) {
		ours, theirs := net.Pipe()
		select {
		case l.conns <- pipeConn{theirs}:
			return ours, nil
		case <-l.closed:
			return nil, net.ErrClosed
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

type pipeConn struct{ net.Conn }

// CloseWrite does nothing. Its presence makes the proxy wait for the client to close its side, as with TCP.
func (pipeConn) CloseWrite() error { return nil }

func (pipeConn) RemoteAddr() net.Addr {
	return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 7), Port: 4711}
}

type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (p *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipeListener) Close() error {
	p.once.Do(func() { close(p.closed) })
	return nil
}

func (p *pipeListener) Addr() net.Addr { return &net.UnixAddr{Net: "pipe"} }

// request takes headers as alternating names and values.
func (r *fixture) request(method, path, body string, headers ...string) *http.Request {
	r.t.Helper()
	var in io.Reader
	if body != "" {
		in = strings.NewReader(body)
	}
	req, err := http.NewRequestWithContext(r.t.Context(), method, "http://gateway"+path, in)
	if err != nil {
		r.t.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		req.Header.Add(headers[i], headers[i+1])
	}
	return req
}

func (r *fixture) do(method, path, body string, headers ...string) (*http.Response, string) {
	r.t.Helper()
	res, err := r.client.Do(r.request(method, path, body, headers...))
	if err != nil {
		r.t.Fatalf("%s %s: %v", method, path, err)
	}
	defer res.Body.Close()
	got, err := io.ReadAll(res.Body)
	if err != nil {
		r.t.Fatalf("%s %s: %v", method, path, err)
	}
	return res, string(got)
}

// wantSettled waits for all reservations to be settled.
func (r *fixture) wantSettled() {
	r.t.Helper()
	for range 50 {
		if s := r.gateway.Stats(); s.Held == 0 && s.Unsettled == 0 {
			if left := r.node.Status().Reservations; left != 0 {
				r.t.Errorf("%d reservations are outstanding, want none", left)
			}
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
	r.t.Errorf("5s after the last request: %+v", r.gateway.Stats())
}
