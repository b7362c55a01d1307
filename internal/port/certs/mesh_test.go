package certs_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"

	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/internal/watch"
)

func newAuthority(t *testing.T) *certs.Authority {
	t.Helper()
	a, err := certs.NewAuthority("test", time.Now(), 1000*time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

type meshDir struct{ dir, label, self string }

// put writes the CA, and a certificate and key for names.
func (p meshDir) put(t *testing.T, a *certs.Authority, life time.Duration, names ...string) {
	t.Helper()
	ca, _, err := a.PEM()
	if err != nil {
		t.Fatal(err)
	}
	cert, key, err := a.Issue(time.Now(), life, names...)
	if err != nil {
		t.Fatal(err)
	}
	for name, b := range map[string][]byte{"ca": ca, "cert": cert, "key": key} {
		if err := os.WriteFile(filepath.Join(p.dir, name), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func (p meshDir) mesh(names ...string) (*certs.Mesh, error) {
	return certs.NewMesh(certs.MeshConfig{
		CAFile: filepath.Join(p.dir, "ca"), CertFile: filepath.Join(p.dir, "cert"), KeyFile: filepath.Join(p.dir, "key"),
		Label: p.label, Self: p.self, Names: names,
	})
}

func newMesh(t *testing.T, a *certs.Authority, self string, names ...string) *certs.Mesh {
	t.Helper()
	p := meshDir{t.TempDir(), "fleet", self}
	p.put(t, a, time.Hour, "spiffe://noria/fleet/node/"+self)
	m, err := p.mesh(names...)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func handshake(client, server *tls.Config) (c, s *tls.Conn, clientErr, serverErr error) {
	l := bufconn.Listen(1 << 16) // its connections buffer unread data, as sockets do
	accepted := make(chan net.Conn, 1)
	go func() {
		theirs, _ := l.Accept() // nil if Dial fails
		accepted <- theirs
	}()
	ours, err := l.Dial()
	if err != nil {
		return nil, nil, err, err
	}
	theirs := <-accepted
	c, s = tls.Client(ours, client), tls.Server(theirs, server)
	ended := make(chan error, 1)
	go func() {
		err := s.Handshake()
		if err == nil {
			_, err = s.Write([]byte("x"))
		}
		ended <- err
		theirs.Close()
	}()
	if clientErr = c.Handshake(); clientErr == nil {
		_, clientErr = c.Read(make([]byte, 1)) // the client learns only after the handshake whether the server accepted its certificate
	}
	ours.Close()
	return c, s, clientErr, <-ended
}

func TestMeshAuthenticatesBothEnds(t *testing.T) {
	ca, foreign := newAuthority(t), newAuthority(t)
	a, b := newMesh(t, ca, "a"), newMesh(t, ca, "b")
	c, s, err, serverErr := handshake(a.Client(), b.Server())
	if err != nil || serverErr != nil {
		t.Fatalf("two nodes of one CA: %v, %v", err, serverErr)
	}
	if v := c.ConnectionState().Version; v != tls.VersionTLS13 {
		t.Errorf("TLS version %x", v)
	}
	for node, good := range map[string]bool{"b": true, "": true, "a": false, "bb": false, "b/": false} {
		if err := a.Is(c.ConnectionState(), node); (err == nil) != good || err != nil && !errors.Is(err, certs.ErrName) {
			t.Errorf("the server is %q: %v", node, err)
		}
	}
	if err := b.Is(s.ConnectionState(), "a"); err != nil {
		t.Errorf("the client is a: %v", err)
	}
	if err := b.Is(s.ConnectionState(), "b"); err == nil ||
		!strings.Contains(err.Error(), "issued for spiffe://noria/fleet/node/a, expected spiffe://noria/fleet/node/b") {
		t.Errorf("the client is b: %v", err)
	}

	pair := func(a *certs.Authority, life time.Duration, names ...string) *tls.Config {
		cert, key, err := a.Issue(time.Now(), life, names...)
		if err != nil {
			t.Fatal(err)
		}
		p, err := tls.X509KeyPair(cert, key)
		if err != nil {
			t.Fatal(err)
		}
		// It sends its certificate whatever the server asks for.
		return &tls.Config{
			InsecureSkipVerify: true, Certificates: []tls.Certificate{p},
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &p, nil },
		}
	}
	const own = "spiffe://noria/fleet/node/a"
	old := pair(ca, time.Hour, own)
	old.MaxVersion = tls.VersionTLS12
	for name, c := range map[string]struct {
		client           *tls.Config
		client1, server1 string // the error of either side
	}{
		"none":       {&tls.Config{InsecureSkipVerify: true}, "certificate required", "didn't provide a certificate"},
		"foreign CA": {pair(foreign, time.Hour, own), "unknown certificate authority", "unknown authority"},
		"ended":      {pair(ca, -time.Second, own), "expired certificate", "expired"},
		"TLS 1.2":    {old, "protocol version", "unsupported version"},
	} {
		if _, _, err, serverErr := handshake(c.client, b.Server()); err == nil || serverErr == nil ||
			!strings.Contains(err.Error(), c.client1) || !strings.Contains(serverErr.Error(), c.server1) {
			t.Errorf("a client with %s: %v, %v; want %q, %q", name, err, serverErr, c.client1, c.server1)
		}
	}
	for name, c := range map[string]struct {
		server *tls.Config
		want   string
	}{
		"foreign CA":    {pair(foreign, time.Hour, own), "unknown authority"},
		"ended":         {pair(ca, -time.Second, own), "expired"},
		"other cluster": {pair(ca, time.Hour, "spiffe://noria/other/node/a"), "expected spiffe://noria/fleet/node/{name}"},
		"no node":       {pair(ca, time.Hour, "www.example.com"), "issued for www.example.com"},
		"nobody":        {pair(ca, time.Hour, "127.0.0.1"), "issued for no name"},
		"longer":        {pair(ca, time.Hour, own+"/admin"), "expected spiffe://noria/fleet/node/{name}"},
		"TLS 1.2":       {old, "protocol version"},
	} {
		if _, _, err, _ := handshake(a.Client(), c.server); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("a server with %s: %v, want %q", name, err, c.want)
		}
	}
}

// A client generates no costly P-384 key unless the server asks for it, which takes a second round trip.
func TestMeshKeyExchange(t *testing.T) {
	m := newMesh(t, newAuthority(t), "a")
	for curve, needsRetry := range map[tls.CurveID]bool{
		tls.X25519MLKEM768: false, tls.X25519: false,
		tls.SecP256r1MLKEM768: true, tls.SecP384r1MLKEM1024: true, tls.CurveP256: true, tls.CurveP384: true, tls.CurveP521: true,
	} {
		server, err := m.Server().GetConfigForClient(nil)
		if err != nil {
			t.Fatal(err)
		}
		server.CurvePreferences = []tls.CurveID{curve}
		c, _, err, serverErr := handshake(m.Client(), server)
		if err != nil || serverErr != nil {
			t.Fatalf("%v: %v, %v", curve, err, serverErr)
		}
		if got := c.ConnectionState().HelloRetryRequest; got != needsRetry {
			t.Errorf("%v: the client sent a second hello: %t, expected %t", curve, got, needsRetry)
		}
	}
}

func TestNamePatterns(t *testing.T) {
	ca := newAuthority(t)
	for _, c := range []struct {
		pattern, name, self string
		good                bool
	}{
		{"{name}.noria.svc", "a.noria.svc", "a", true},
		{"{name}.noria.svc", "A.Noria.svc", "a", true},
		{"{name}.noria.svc", "b.noria.svc", "a", false},
		{"{name}.noria.svc", "a.noria.svc.evil.com", "a", false},
		{"{name}.noria.svc", "axnoria.svc", "a", false},
		{"*.noria.svc", "x.noria.svc", "a", true},
		{"*.noria.svc", "x.y.noria.svc", "a", false},
		{"{name}", "a.b.c", "a.b.c", true},
		{"{label}.{name}.svc", "fleet.a.svc", "a", true},
		{"spiffe://td/ns/*/sa/noria", "spiffe://td/ns/prod/sa/noria", "a", true},
		{"spiffe://td/ns/*/sa/noria", "spiffe://td/ns/a/b/sa/noria", "a", false},
		{"spiffe://td/{name}", "td", "a", false},
		{certs.DefaultNames, "spiffe://noria/fleet/node/a%20b", "a b", true},
		{certs.DefaultNames, "spiffe://other/fleet/node/a", "a", false},
	} {
		p := meshDir{t.TempDir(), "fleet", c.self}
		p.put(t, ca, time.Hour, c.name)
		if _, err := p.mesh(c.pattern); (err == nil) != c.good || err != nil && !errors.Is(err, certs.ErrName) {
			t.Errorf("%s with %s is node %q: %v, want %v", c.pattern, c.name, c.self, err, c.good)
		}
	}
	for _, bad := range []string{"", "{nam}", "a b", "spiffe://", "://x", "{name}.{name}", "a/b", "user@host", strings.Repeat("x", 2000)} {
		if got, err := certs.CheckName(bad); err == nil {
			t.Errorf("CheckName(%.20q) = %q", bad, got)
		}
	}
}

func TestMeshReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca, next := newAuthority(t), newAuthority(t)
		p := meshDir{t.TempDir(), "fleet", "a"}
		p.put(t, ca, time.Hour, "spiffe://noria/fleet/node/a")
		m, err := p.mesh()
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- m.Run(ctx) }()
		defer func() { cancel(); <-ended }()
		time.Sleep(watch.Every / 2)
		expect := func(when string, life time.Duration) {
			t.Helper()
			time.Sleep(5 * watch.Every)
			if left := time.Until(m.Ends()); left > life || left < life-time.Minute {
				t.Errorf("%s: the certificate in use ends in %v, want %v", when, left, life)
			}
			if _, _, err, serverErr := handshake(m.Client(), m.Server()); err != nil || serverErr != nil {
				t.Errorf("%s: %v, %v", when, err, serverErr)
			}
		}
		expect("at first", time.Hour)
		p.put(t, ca, 2*time.Hour, "spiffe://noria/fleet/node/a")
		expect("renewed", 2*time.Hour)
		p.put(t, ca, 3*time.Hour, "spiffe://noria/fleet/node/b")
		expect("another's", 2*time.Hour)
		p.put(t, ca, -time.Second, "spiffe://noria/fleet/node/a")
		expect("ended", 2*time.Hour)
		p.put(t, next, 4*time.Hour, "spiffe://noria/fleet/node/a")
		expect("another CA, with its certificate", 4*time.Hour)
	})
}

// Removing a node's CA closes its connections, but certificate expiry does not.
func TestNodeCARemoved(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		gone, next := newAuthority(t), newAuthority(t)
		p := meshDir{t.TempDir(), "fleet", "b"}
		p.put(t, gone, time.Hour, "spiffe://noria/fleet/node/b")
		b, err := p.mesh()
		if err != nil {
			t.Fatal(err)
		}
		changed := make(chan time.Time, 1)
		b.OnChange(func() { changed <- time.Now() })
		l := bufconn.Listen(1 << 16)
		g := grpc.NewServer(grpc.Creds(b.Credentials(credentials.NewTLS(b.Server()))))
		grpc_health_v1.RegisterHealthServer(g, health.NewServer())
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { _ = b.Run(ctx) })
		running.Go(func() { _ = g.Serve(l) })
		t.Cleanup(func() {
			cancel()
			g.Stop()
			running.Wait()
		})

		a := newMesh(t, gone, "a") // its certificate is valid for an hour
		cc, err := grpc.NewClient("passthrough:///b", grpc.WithTransportCredentials(credentials.NewTLS(a.Client())),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { cc.Close() })
		m := &mtlsClient{t: t, health: grpc_health_v1.NewHealthClient(cc)}
		ended := m.watch()
		time.Sleep(2 * time.Hour)
		select {
		case err := <-ended:
			t.Fatalf("the stream has ended with its certificate: %v", err)
		default:
		}
		began := time.Now()
		p.put(t, next, time.Hour, "spiffe://noria/fleet/node/b")
		if at := <-changed; at.Sub(began) > 5*time.Second {
			t.Errorf("OnChange's function was called after %v", at.Sub(began))
		}
		if err := <-ended; err == nil || time.Since(began) > 15*time.Second {
			t.Errorf("the stream ended with %v after %v, want that within seconds", err, time.Since(began))
		}
	})
}
