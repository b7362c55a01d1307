package shed

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/internal/failure"
)

func overloadedGate() *Gate {
	g := NewGate(Config{Delay: time.Millisecond})
	g.overloaded.Store(true)
	return g
}

func TestHandlerRejectsWith503(t *testing.T) {
	kind := func(r *http.Request) Kind {
		if r.Method == http.MethodDelete {
			return Kind{API, Give}
		}
		return Kind{API, Read}
	}
	h := Handler(overloadedGate(), kind,
		http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) }))
	seen := map[string]bool{}
	for range 50 {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/v1/check", nil))
		var problem struct {
			Type   string `json:"type"`
			Status int    `json:"status"`
		}
		if err := json.Unmarshal(w.Body.Bytes(), &problem); err != nil {
			t.Fatal(err)
		}
		if w.Code != 503 || problem.Status != 503 || problem.Type != "urn:noria:problem:overloaded" || w.Header().Get("RateLimit") != "" {
			t.Fatalf("rejected: %d, %v, %s; want 503 and a problem", w.Code, w.Header(), w.Body)
		}
		seen[w.Header().Get("Retry-After")] = true
	}
	if len(seen) != 2 || !seen["1"] || !seen["2"] {
		t.Errorf("Retry-After was %v, want 1 and 2", seen)
	}
	full := NewGate(Config{MaxCalls: 1})
	full.Enter(t.Context(), API, Read)
	w := httptest.NewRecorder()
	Handler(full, kind, h).ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/v1/check", nil))
	if w.Code != 503 || !strings.Contains(w.Body.String(), "--max-calls") {
		t.Errorf("beyond MaxCalls: %d %s, want 503 and the flag that says so", w.Code, w.Body)
	}
	w = httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodDelete, "/", nil))
	if w.Code != http.StatusNoContent {
		t.Errorf("a refund got %d, want 204", w.Code)
	}
}

func TestGRPCRejectsByPriority(t *testing.T) {
	for _, p := range []Priority{Vital, Give, Check, Read} {
		g := overloadedGate()
		client := grpc_health_v1.NewHealthClient(dial(t, Options(g, func(string) Kind { return Kind{GRPC, p} })))
		ctx, cancel := context.WithCancel(t.Context())
		go func() { // stands in for Run
			for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
				g.queue.release(0, time.Now())
			}
		}()
		_, err := client.Check(ctx, &grpc_health_v1.HealthCheckRequest{})
		cancel()
		if refused := p >= Check; (err != nil) != refused || refused && (!failure.IsOverloaded(err) || count(g, GRPC, p) == 0) {
			t.Errorf("a %v: %v, want it rejected: %v", p, err, refused)
		}
		if got := g.Stats().Calls; got != 0 {
			t.Errorf("%d calls in flight after a %v, want none", got, p)
		}
	}
}

func TestGRPCEnforcesMaxCalls(t *testing.T) {
	g := NewGate(Config{MaxCalls: 3})
	client := grpc_health_v1.NewHealthClient(dial(t, Options(g, func(string) Kind { return Kind{GRPC, Check} })))
	ctx, cancel := context.WithCancel(t.Context())
	for range 3 {
		s, err := client.Watch(ctx, &grpc_health_v1.HealthCheckRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Recv(); err != nil {
			t.Fatal(err)
		}
	}
	_, err := client.Check(t.Context(), &grpc_health_v1.HealthCheckRequest{})
	if !failure.IsOverloaded(err) {
		t.Errorf("a call where three are in flight: %v, want it rejected", err)
	}
	cancel()
	for {
		if _, err = client.Check(t.Context(), &grpc_health_v1.HealthCheckRequest{}); err == nil {
			return
		}
		if status.Code(err) != codes.ResourceExhausted {
			t.Fatal(err)
		}
	}
}

// dial connects to a new health server.
func dial(t *testing.T, options []grpc.ServerOption) *grpc.ClientConn {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer(options...)
	grpc_health_v1.RegisterHealthServer(s, health.NewServer())
	go func() { _ = s.Serve(l) }()
	t.Cleanup(s.Stop)
	conn, err := grpc.NewClient("passthrough:///"+l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func TestListenerLimitsConnections(t *testing.T) {
	for _, c := range []struct {
		config Conns
		want   ConnStats
	}{
		{Conns{Max: 3}, ConnStats{Open: 3, Full: 5}},
		{Conns{Max: 10, PerClient: 2}, ConnStats{Open: 2, Crowded: 6}},
	} {
		inner, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		l := NewListener(inner, c.config)
		accepted := make(chan net.Conn, 100)
		go func() {
			defer close(accepted)
			for {
				g, err := l.Accept()
				if err != nil {
					return
				}
				accepted <- g
			}
		}()
		for i := range 8 {
			conn, err := net.Dial("tcp", inner.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if i < c.want.Open {
				continue
			}
			_ = conn.SetReadDeadline(time.Now().Add(10 * time.Second))
			if _, err := conn.Read(make([]byte, 1)); err == nil || strings.Contains(err.Error(), "timeout") {
				t.Errorf("connection %d: %v, want it closed", i, err)
			}
		}
		if got := l.Stats(); got != c.want {
			t.Errorf("%+v: Stats = %+v, want %+v", c.config, got, c.want)
		}
		for range c.want.Open {
			g := <-accepted
			_ = g.Close()
			_ = g.Close() // idempotent
		}
		if got := l.Stats().Open; got != 0 || len(l.perClient) != 0 {
			t.Errorf("%d connections of %d clients after all were closed, want none", got, len(l.perClient))
		}
		_ = l.Close()
	}
}

func TestClientOf(t *testing.T) {
	for addr, want := range map[string]string{
		"192.0.2.1:5": "192.0.2.1", "[::ffff:192.0.2.1]:5": "192.0.2.1", "[2001:db8:1:2:3:4:5:6]:7": "2001:db8:1:2::",
		"[fe80::1%eth0]:7": "fe80::",
	} {
		if got := clientOf(remote{addr: net.TCPAddrFromAddrPort(netip.MustParseAddrPort(addr))}); got.String() != want {
			t.Errorf("clientOf(%s) = %v, want %s", addr, got, want)
		}
	}
	if got := clientOf(remote{addr: &net.UnixAddr{Name: "x"}}); got.IsValid() {
		t.Errorf("clientOf(a Unix socket) = %v, want none", got)
	}
}

type remote struct {
	net.Conn
	addr net.Addr
}

func (r remote) RemoteAddr() net.Addr { return r.addr }
