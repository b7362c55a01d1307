package gateway_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A site has servers on a simulated network, and their DNS names. It is safe for concurrent use.
type site struct {
	t   *testing.T
	net *clustertest.Net

	mu    sync.Mutex
	names map[string][]netip.Addr // guarded by mu
}

func newSite(t *testing.T) *site {
	s := &site{t: t, net: clustertest.NewNet(1), names: map[string][]netip.Addr{}}
	s.net.SetLatency(time.Millisecond)
	return s
}

// listen returns a listener on port 80 of a new host, which it adds to name.
func (s *site) listen(name string) (l net.Listener, host string) {
	host = s.net.Host()
	l, err := s.net.Listen(host + ":80")
	if err != nil {
		s.t.Fatal(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.names[name] = append(s.names[name], netip.MustParseAddr(host))
	return l, host
}

func (s *site) serve(name string, h http.Handler) (_ *http.Server, host string) {
	l, host := s.listen(name)
	server := &http.Server{Handler: h, Protocols: plainProtocols()}
	go server.Serve(l)
	s.t.Cleanup(func() { _ = server.Close() })
	return server, host
}

func (s *site) unlist(name, host string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.names[name] = slices.DeleteFunc(slices.Clone(s.names[name]), func(a netip.Addr) bool { return a.String() == host })
}

func (s *site) resolve(_ context.Context, name string) ([]netip.Addr, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.names[name]) == 0 {
		return nil, errors.New("no such host")
	}
	return s.names[name], nil
}

// connect makes a gateway use the site. Like Go's dialer, it tries a name's addresses in order.
func (s *site) connect(c *gateway.Config) {
	from := s.net.Host()
	c.Resolve = s.resolve
	c.Dial = func(ctx context.Context, _, to string) (conn net.Conn, err error) {
		host, _, _ := net.SplitHostPort(to)
		addresses, _ := s.resolve(ctx, host)
		for _, a := range addresses {
			if conn, err = s.net.Dial(ctx, from, a.String()+":80"); err == nil {
				return conn, nil
			}
		}
		return s.net.Dial(ctx, from, to)
	}
}

func respondWith(text string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) })
}

// A flakyServer counts its requests, and fails with its status unless that is 0. It always fails for /bad.
type flakyServer struct{ status, requests atomic.Int64 }

func (s *flakyServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.requests.Add(1)
	if status := int(s.status.Load()); status != 0 {
		w.WriteHeader(status)
	} else if r.URL.Path == "/bad" {
		w.WriteHeader(http.StatusInternalServerError)
	}
}

const twoServers = `
trusted_proxies: [192.0.2.0/24]
identities: {header: {id: X-User}, anonymous: allow}
routes: {api: {upstreams: [http://a, http://b], retries: 0}}
`

// post sends n requests at 20 per second from the users in turn, and returns how many reach s.
func (s *flakyServer) post(r *fixture, n int, users ...string) int64 {
	before := s.requests.Load()
	for i := range n {
		r.do("POST", "/", "x", "X-User", users[i%len(users)])
		time.Sleep(50 * time.Millisecond)
	}
	return s.requests.Load() - before
}

func TestFailingServerIsAvoidedUntilItSucceeds(t *testing.T) {
	for status, users := range map[int64][]string{502: {"ann"}, 520: {"ann", "bob"}, 408: {"ann", "bob", "kim"}} {
		synctest.Test(t, func(t *testing.T) {
			var a, b flakyServer
			r := newFixture(t, twoServers, hosts{"a": &a, "b": &b})
			a.status.Store(status)
			a.post(r, 20, users...)
			if err := r.gateway.Use(parse(t, twoServers+"ipv6_bits: 56")); err != nil {
				t.Fatal(err)
			}
			if got := a.post(r, 100, users...); got == 0 || got > 3 {
				t.Errorf("status %d: the server gets %d of 100 requests after a reload, want only probes", status, got)
			}
			a.status.Store(http.StatusNotFound)
			if got := a.post(r, 100, users...); got > 3 {
				t.Errorf("it gets %d of 100 requests, although a 404 shows no health", got)
			}
			a.status.Store(0)
			a.post(r, 45, users...)
			if got := a.post(r, 20, users...); got != 10 || !strings.Contains(r.log.String(), "upstream has recovered") {
				t.Errorf("it gets %d of 20 requests after its recovery, and the log is:\n%s", got, r.log)
			}
		})
	}
}

func TestOthersShareAvoidedServersLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a, b, c flakyServer
		r := newFixture(t, strings.Replace(twoServers, "http://b", "http://b, http://c", 1), hosts{"a": &a, "b": &b, "c": &c})
		a.status.Store(http.StatusBadGateway)
		if got := b.post(r, 200, "ann"); got < 90 || got > 105 {
			t.Errorf("one of two healthy servers gets %d of 200 requests", got)
		}
	})
}

func TestOneCallerEjectsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a, b flakyServer
		r := newFixture(t, twoServers, hosts{"a": &a, "b": &b})
		random := rand.New(rand.NewPCG(1, 2))
		for range 20 {
			for range random.IntN(20) {
				r.do("POST", []string{"/bad", "/"}[random.IntN(2)], "", "X-User", "eve")
			}
			if got := a.post(r, 2, "ann"); got != 1 {
				t.Fatalf("one server gets %d of ann's 2 requests", got)
			}
		}
	})
}

func TestLastServersAreNotEjected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a, b flakyServer
		r := newFixture(t, twoServers, hosts{"a": &a, "b": &b})
		a.status.Store(502)
		b.status.Store(502)
		a.post(r, 20, "ann", "ann", "bob")
		b.status.Store(0)
		if got := b.post(r, 20, "ann"); got < 18 {
			t.Errorf("the recovered server gets %d of 20 requests", got)
		}
	})
}

func TestRequestsFollowDNSWithoutCuttingStreams(t *testing.T) {
	for _, upstream := range []string{"http://api", "h2c://api", "http://api, all_addresses: true"} {
		synctest.Test(t, func(t *testing.T) {
			s := newSite(t)
			_, old := s.serve("api", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if _, _ = io.WriteString(w, "old"); r.URL.Path == "/quiet" {
					_ = http.NewResponseController(w).Flush()
					time.Sleep(2 * time.Minute)
				}
			}))
			r := newFixture(t, "routes: {api: {upstreams: "+upstream+"}}", nil, s.connect)
			var stream sync.WaitGroup
			stream.Go(func() { r.do("GET", "/quiet", "") }) // fails the test if it is cut
			time.Sleep(time.Second)
			r.do("GET", "/", "")
			s.serve("api", respondWith("new"))
			s.unlist("api", old)
			for began := time.Now(); ; time.Sleep(500 * time.Millisecond) {
				if _, got := r.do("GET", "/", ""); got == "new" {
					break
				} else if time.Since(began) > 30*time.Second {
					t.Fatalf("%s: requests still reach the old server", upstream)
				}
			}
			stream.Wait()
		})
	}
}

func TestAddressesOutlastFailedLookups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const text = "routes: {api: {upstreams: http://api, all_addresses: true}}"
		s := newSite(t)
		_, a := s.serve("api", respondWith("a"))
		_, b := s.serve("api", respondWith("b"))
		r := newFixture(t, text, nil, s.connect)
		time.Sleep(time.Second)
		s.unlist("api", a)
		s.unlist("api", b)
		if err := r.gateway.Use(parse(t, text)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		_, first := r.do("GET", "/", "")
		if _, second := r.do("GET", "/", ""); first == second || len(first+second) != 2 {
			t.Errorf("the responses are %q and %q, want one from each server", first, second)
		}
	})
}

// A mutedConn loses what is written once mute is set, like a connection that a NAT has forgotten.
type mutedConn struct {
	net.Conn
	mute *atomic.Bool
}

func (c mutedConn) Write(p []byte) (int, error) {
	if c.mute.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func TestRequestsLeaveDeadConnection(t *testing.T) {
	for timeout, want := range map[string]time.Duration{"3s": 4 * time.Second, "1m": 30 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			var first atomic.Pointer[atomic.Bool]
			r := newFixture(t, "routes: {api: {upstreams: h2c://up, retries: 0, timeout: "+timeout+"}}", hosts{"up": respondWith("")},
				func(c *gateway.Config) {
					dial := c.Dial
					c.Dial = func(ctx context.Context, network, to string) (net.Conn, error) {
						conn, err := dial(ctx, network, to)
						mute := new(atomic.Bool)
						first.CompareAndSwap(nil, mute)
						return mutedConn{conn, mute}, err
					}
				})
			r.do("GET", "/", "")
			first.Load().Store(true)
			var clients sync.WaitGroup
			for began := time.Now(); time.Since(began) < 40*time.Second; time.Sleep(time.Second) {
				sentAfter := time.Since(began)
				clients.Go(func() {
					if res, _ := r.do("GET", "/", ""); res.StatusCode != http.StatusOK && sentAfter >= want {
						t.Errorf("timeout %s: a request after %v gets %d", timeout, sentAfter, res.StatusCode)
					}
				})
			}
			clients.Wait()
		})
	}
}

// A POST is safe to resend after a stalled TLS handshake or a failed tunnel.
func TestUnwrittenRequestIsResent(t *testing.T) {
	for _, hasProxy := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newSite(t)
			l, _ := s.listen("stalled") // it accepts no connection
			defer l.Close()
			var tunnels atomic.Int64
			s.serve("proxy", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodConnect && r.Host == "stalled:443" {
					tunnels.Add(1)
				}
				w.WriteHeader(http.StatusForbidden)
			}))
			s.serve("good", respondWith("good"))
			r := newFixture(t, "routes: {api: {upstreams: [https://stalled, http://good]}}", nil, s.connect, func(c *gateway.Config) {
				if hasProxy {
					c.Proxy = http.ProxyURL(&url.URL{Scheme: "http", Host: "proxy"})
				}
			})
			for range 2 {
				if _, got := r.do("POST", "/", strings.Repeat("x", 100<<10)); got != "good" {
					t.Errorf("proxy: %t: got %s", hasProxy, got)
				}
			}
			if (tunnels.Load() > 0) != hasProxy {
				t.Errorf("proxy: %t: it gets %d tunnels", hasProxy, tunnels.Load())
			}
		})
	}
}

// Three gateways serve an HTTP and a gRPC application, whose servers are replaced under load.
func TestRolloutOfUpstreams(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		const text = `
limits: {client: {key: client.ip, limit: %d/s}}
routes:
  web: {upstreams: http://web, all_addresses: true, limits: client}
  rpc: {path: /shop.Orders, upstreams: h2c://rpc, all_addresses: true, limits: client}
`
		s, c := newSite(t), startCluster(t, "a", "b", "c")
		var runs, servers sync.Map
		run := func(id, host string) {
			servers.Store(host, true)
			if _, twice := runs.LoadOrStore(id, true); twice {
				t.Errorf("request %s runs twice", id)
			}
			time.Sleep(30 * time.Millisecond)
		}
		start := func() (stop func()) {
			// Server.Shutdown closes idle connections, which fails a POST that is in transit: the gateway
			// cannot know that it did not run. So this server closes each connection after a response.
			var isStopping atomic.Bool
			webListener, webHost := s.listen("web")
			web := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				id, _ := io.ReadAll(r.Body)
				run(string(id), webHost)
				if isStopping.Load() {
					w.Header().Set("Connection", "close")
				}
			})}
			go web.Serve(webListener)
			t.Cleanup(func() { _ = web.Close() })
			l, rpcHost := s.listen("rpc")
			rpc := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, call grpc.ServerStream) error {
				var id wrapperspb.StringValue
				if err := call.RecvMsg(&id); err != nil {
					return err
				}
				run(id.GetValue(), rpcHost)
				return call.SendMsg(&id)
			}))
			go rpc.Serve(l)
			t.Cleanup(rpc.Stop)
			return func() {
				s.unlist("web", webHost)
				s.unlist("rpc", rpcHost)
				isStopping.Store(true)
				_ = webListener.Close()
				rpc.GracefulStop()
			}
		}
		old := []func(){start(), start(), start()}
		loading, stopLoad := context.WithCancel(t.Context())
		var load sync.WaitGroup
		var gateways []*fixture
		for _, name := range c.Names() {
			r := newFixtureAt(t, c.Node(name), fmt.Sprintf(text, 1000), nil, s.connect)
			conn := r.grpc()
			gateways = append(gateways, r)
			load.Go(func() {
				for i := 0; loading.Err() == nil; i++ {
					if res, body := r.do("POST", "/", fmt.Sprint("web", name, i)); res.StatusCode != http.StatusOK {
						t.Errorf("POST: %s", body)
					}
					if err := conn.Invoke(t.Context(), "/shop.Orders/Create", wrapperspb.String(fmt.Sprint(name, i)), new(wrapperspb.StringValue)); err != nil {
						t.Errorf("gRPC: %v", err)
					}
				}
			})
		}
		for i, stop := range old {
			start()
			time.Sleep(30 * time.Second)
			for _, r := range gateways {
				if err := r.gateway.Use(parse(t, fmt.Sprintf(text, 1001+i))); err != nil {
					t.Error(err)
				}
			}
			stop()
		}
		time.Sleep(10 * time.Second)
		stopLoad()
		load.Wait()
		count := 0
		servers.Range(func(_, _ any) bool { count++; return true })
		if count != 12 {
			t.Errorf("%d servers got requests, want all 12", count)
		}
	})
}
