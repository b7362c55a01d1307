package certs_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"

	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/internal/port/reconnect"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// An mtlsServer serves gRPC and HTTP, and requires client certificates.
type mtlsServer struct {
	t          *testing.T
	file       string // with the CAs
	grpc, http *bufconn.Listener
}

func newMTLSServer(t *testing.T, cas ...*certs.Authority) *mtlsServer {
	t.Helper()
	c := &mtlsServer{t: t, file: filepath.Join(t.TempDir(), "ca"), grpc: bufconn.Listen(1 << 16), http: bufconn.Listen(1 << 16)}
	c.setCAs(cas...)
	roots, err := certs.NewRoots(c.file, nil)
	if err != nil {
		t.Fatal(err)
	}
	config := &tls.Config{Certificates: []tls.Certificate{issue(t, newAuthority(t), 999*time.Hour)}, NextProtos: []string{"h2", "http/1.1"}}
	roots.Ask(config, true)
	g := grpc.NewServer(grpc.Creds(reconnect.New(0).Credentials(roots.Credentials(credentials.NewTLS(config)))))
	grpc_health_v1.RegisterHealthServer(g, health.NewServer())
	h := &http.Server{
		TLSConfig: config.Clone(),
		Handler:   http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "hello") }),
	}
	roots.HTTP(h)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = roots.Run(ctx) })
	running.Go(func() { _ = g.Serve(c.grpc) })
	running.Go(func() { _ = h.ServeTLS(sockets{c.http}, "", "") })
	t.Cleanup(func() {
		cancel()
		g.Stop()
		h.Close()
		running.Wait()
	})
	return c
}

// sockets accepts connections that stay readable after a timeout, as TLS requires.
type sockets struct{ net.Listener }

func (s sockets) Accept() (net.Conn, error) {
	c, err := s.Listener.Accept()
	return socket{c}, err
}

type socket struct{ net.Conn }

func (s socket) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	if late := net.Error(nil); errors.As(err, &late) && late.Timeout() {
		err = os.ErrDeadlineExceeded
	}
	return n, err
}

func (c *mtlsServer) setCAs(cas ...*certs.Authority) {
	c.t.Helper()
	var b []byte
	for _, a := range cas {
		cert, _, err := a.PEM()
		if err != nil {
			c.t.Fatal(err)
		}
		b = append(b, cert...)
	}
	if err := os.WriteFile(c.file, b, 0o600); err != nil {
		c.t.Fatal(err)
	}
}

func issue(t *testing.T, a *certs.Authority, life time.Duration) tls.Certificate {
	t.Helper()
	cert, key, err := a.Issue(time.Now(), life, "localhost")
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	return pair
}

// An mtlsClient has a replaceable certificate.
type mtlsClient struct {
	t      *testing.T
	cert   atomic.Pointer[tls.Certificate]
	health grpc_health_v1.HealthClient
	http   http.Client
	opened atomic.Int64 // number of connections
}

func (c *mtlsServer) newClient(cert tls.Certificate) *mtlsClient {
	c.t.Helper()
	m := &mtlsClient{t: c.t}
	m.cert.Store(&cert)
	config := &tls.Config{
		InsecureSkipVerify:   true, // the test server has no certificate that could be verified
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return m.cert.Load(), nil },
	}
	dial := func(l *bufconn.Listener) func(context.Context, string) (net.Conn, error) {
		return func(ctx context.Context, _ string) (net.Conn, error) {
			m.opened.Add(1)
			return l.DialContext(ctx)
		}
	}
	cc, err := grpc.NewClient("passthrough:///x", grpc.WithTransportCredentials(credentials.NewTLS(config)),
		grpc.WithContextDialer(dial(c.grpc)))
	if err != nil {
		c.t.Fatal(err)
	}
	m.health = grpc_health_v1.NewHealthClient(cc)
	transport := &http.Transport{
		TLSClientConfig: config.Clone(),
		DialContext:     func(ctx context.Context, _, addr string) (net.Conn, error) { return dial(c.http)(ctx, addr) },
	}
	m.http.Transport = transport
	c.t.Cleanup(func() {
		cc.Close()
		transport.CloseIdleConnections()
	})
	return m
}

// call sends one gRPC and one HTTP request.
func (m *mtlsClient) call() error {
	_, err := m.health.Check(m.t.Context(), &grpc_health_v1.HealthCheckRequest{})
	r, bad := http.NewRequestWithContext(m.t.Context(), http.MethodPost, "https://x/", nil)
	if bad != nil {
		m.t.Fatal(bad)
	}
	res, failed := m.http.Do(r)
	if failed == nil {
		_, failed = io.Copy(io.Discard, res.Body)
		res.Body.Close()
	}
	return errors.Join(err, failed)
}

// watch opens a stream, and returns a channel that receives its error when it ends.
func (m *mtlsClient) watch() <-chan error {
	m.t.Helper()
	stream, err := m.health.Watch(m.t.Context(), &grpc_health_v1.HealthCheckRequest{})
	if err == nil {
		_, err = stream.Recv()
	}
	if err != nil {
		m.t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() {
		_, err := stream.Recv()
		ended <- err
	}()
	return ended
}

func TestExpiryClosesConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := newAuthority(t)
		c := newMTLSServer(t, ca)
		began := time.Now()
		m, other := c.newClient(issue(t, ca, 10*time.Minute)), c.newClient(issue(t, ca, 100*time.Hour))
		if err := errors.Join(m.call(), other.call()); err != nil {
			t.Fatal(err)
		}
		ended, stays := m.watch(), other.watch()
		if err := <-ended; err == nil || time.Since(began) < 10*time.Minute-time.Second ||
			time.Since(began) > 10*time.Minute+5*time.Second {
			t.Errorf("the stream ended with %v after %v, want that within seconds after 10 minutes", err, time.Since(began))
		}
		time.Sleep(time.Second)
		if err := m.call(); err == nil {
			t.Error("a client with an expired certificate was served")
		}
		select {
		case err := <-stays:
			t.Errorf("the stream of another certificate has ended: %v", err)
		default:
		}
	})
}

func TestTimelyRenewalLosesNoCall(t *testing.T) {
	testtier.Slow(t)
	for _, pause := range []time.Duration{time.Second, 45 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			ca := newAuthority(t)
			m := newMTLSServer(t, ca).newClient(issue(t, ca, 10*time.Minute))
			renewed := false
			for began := time.Now(); time.Since(began) < 11*time.Minute; time.Sleep(pause) {
				if err := m.call(); err != nil {
					t.Fatalf("with a pause of %v a call fails after %v: %v", pause, time.Since(began), err)
				}
				if !renewed && time.Since(began) > 7*time.Minute {
					next := issue(t, ca, 5*time.Hour)
					m.cert.Store(&next)
					renewed = true
				}
			}
			if n := m.opened.Load(); n != 4 {
				t.Errorf("with a pause of %v it took %d connections, want two of gRPC and two of HTTP", pause, n)
			}
		})
	}
}

// Only that CA's connections close, and a brief removal changes nothing.
func TestCARemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gone, good := newAuthority(t), newAuthority(t)
		c := newMTLSServer(t, gone, good)
		time.Sleep(10 * time.Second)
		m, other := c.newClient(issue(t, gone, 100*time.Hour)), c.newClient(issue(t, good, 100*time.Hour))
		if err := errors.Join(m.call(), other.call()); err != nil {
			t.Fatal(err)
		}
		ended, stays := m.watch(), other.watch()
		time.Sleep(time.Minute)
		c.setCAs(good)
		time.Sleep(4 * time.Second)
		c.setCAs(good, gone)
		time.Sleep(time.Minute)
		select {
		case err := <-ended:
			t.Fatalf("the stream has ended although its CA is back: %v", err)
		default:
		}
		began := time.Now()
		c.setCAs(good)
		if err := <-ended; err == nil || time.Since(began) > 15*time.Second {
			t.Errorf("the stream ended with %v after %v, want that within seconds", err, time.Since(began))
		}
		if err := m.call(); err == nil {
			t.Error("a client of a removed CA was served")
		}
		time.Sleep(time.Minute)
		select {
		case err := <-stays:
			t.Errorf("the stream of another CA has ended: %v", err)
		default:
		}
		if err := other.call(); err != nil || other.opened.Load() != 2 {
			t.Errorf("the client of another CA has %d connections, %v", other.opened.Load(), err)
		}
	})
}

// Only a request within the grace period is served. Either way, the connection closes within seconds.
func TestCARemovedBeforeFirstRequest(t *testing.T) {
	for name, c := range map[string]struct {
		pause  time.Duration // between the removal and the request
		served bool
	}{
		"long before": {time.Minute, false},
		"just before": {3 * time.Second, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				gone, good := newAuthority(t), newAuthority(t)
				server := newMTLSServer(t, gone, good)
				raw, err := server.http.DialContext(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				conn := tls.Client(raw,
					&tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{issue(t, gone, 100*time.Hour)}})
				defer conn.Close()
				if err := conn.HandshakeContext(t.Context()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(10 * time.Second)
				server.setCAs(good)
				time.Sleep(c.pause)
				if _, err := io.WriteString(conn, "GET / HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
					t.Fatal(err)
				}
				began := time.Now()
				b, _ := io.ReadAll(conn)
				if (len(b) > 0) != c.served || time.Since(began) > 10*time.Second {
					t.Errorf("the response is %q, and the connection ends after %v", b, time.Since(began))
				}
			})
		})
	}
}

// A slowConn blocks in Close, as if the client did not read.
type slowConn struct {
	net.Conn
	takes  time.Duration
	closed chan time.Time
}

func (c slowConn) Close() error {
	c.closed <- time.Now()
	time.Sleep(c.takes)
	return c.Conn.Close()
}

// fakeCredentials always succeed, and report cert as the client's.
type fakeCredentials struct {
	credentials.TransportCredentials
	cert tls.Certificate
}

func (h fakeCredentials) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	chain := []*x509.Certificate{h.cert.Leaf}
	return conn, credentials.TLSInfo{State: tls.ConnectionState{PeerCertificates: chain, VerifiedChains: [][]*x509.Certificate{chain}}}, nil
}

func TestSlowCloseDoesNotDelayOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := newAuthority(t)
		pem, _, err := ca.PEM()
		if err != nil {
			t.Fatal(err)
		}
		file := filepath.Join(t.TempDir(), "ca")
		if err := os.WriteFile(file, pem, 0o600); err != nil {
			t.Fatal(err)
		}
		roots, err := certs.NewRoots(file, nil)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() { defer close(ended); _ = roots.Run(ctx) }()
		defer func() { cancel(); <-ended }()
		began, closed := time.Now(), make(chan time.Time, 2)
		for life, takes := range map[time.Duration]time.Duration{10 * time.Minute: time.Minute, 10*time.Minute + 5*time.Second: 0} {
			near, far := net.Pipe()
			defer far.Close()
			if _, _, err := roots.Credentials(fakeCredentials{cert: issue(t, ca,
				life)}).ServerHandshake(slowConn{near, takes, closed}); err != nil {
				t.Fatal(err)
			}
		}
		<-closed
		if took := (<-closed).Sub(began); took > 10*time.Minute+10*time.Second {
			t.Errorf("the second connection is closed after %v, want that 5 seconds after the first", took)
		}
	})
}
