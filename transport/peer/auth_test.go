package peer

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peerpb"
)

type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder // guarded by mu
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// withCertificate returns a mutual TLS Config for node, signed by a.
func withCertificate(t *testing.T, a *certs.Authority, node string) (Config, *logBuffer) {
	t.Helper()
	dir := t.TempDir()
	ca, _, err := a.PEM()
	if err != nil {
		t.Fatal(err)
	}
	cert, key, err := a.Issue(time.Now(), time.Hour, "spiffe://noria/test/node/"+node)
	if err != nil {
		t.Fatal(err)
	}
	path := func(name string) string { return filepath.Join(dir, name) }
	for name, b := range map[string][]byte{"ca": ca, "cert": cert, "key": key} {
		if err := os.WriteFile(path(name), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	mesh, err := certs.NewMesh(certs.MeshConfig{
		CAFile: path("ca"), CertFile: path("cert"), KeyFile: path("key"), Label: "test", Self: node,
	})
	if err != nil {
		t.Fatal(err)
	}
	log := &logBuffer{}
	return Config{
		Listen: "127.0.0.1:0", Logger: slog.New(slog.NewTextHandler(log, nil)),
		ServerCredentials: mesh.Credentials(credentials.NewTLS(mesh.Server())), ClientCredentials: credentials.NewTLS(mesh.Client()),
		Identify: func(auth credentials.AuthInfo, id ring.Member) error {
			return mesh.Is(auth.(credentials.TLSInfo).State, string(id))
		},
	}, log
}

func startServing(t *testing.T, c Config, id ring.Member) (*Transport, string) {
	t.Helper()
	tr := mustNew(t, c)
	addr, err := tr.Listen()
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- tr.Serve(context.Background(), helloOf(id), allowAll{}) }()
	t.Cleanup(func() {
		tr.Close()
		if err := <-ended; err != nil {
			t.Errorf("Serve: %v", err)
		}
	})
	return tr, addr
}

// A wrong name, a foreign CA or missing TLS is rejected in both directions, with a one-line reason.
func TestMutualTLS(t *testing.T) {
	ca, err := certs.NewAuthority("test", time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	other, err := certs.NewAuthority("other", time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	serveGood := func(t *testing.T) (*Transport, string, *logBuffer) {
		c, log := withCertificate(t, ca, "b")
		c.Keys = func(context.Context, *peerpb.KeysRequest) (*peerpb.KeysResponse, error) {
			return &peerpb.KeysResponse{Ids: []string{"x"}}, nil
		}
		tr, addr := startServing(t, c, "b")
		return tr, addr, log
	}
	forward := func(tr *Transport, id ring.Member, addr string) error {
		p := tr.Peer(id, addr)
		defer p.Close()
		req := newRequest("k", 10*time.Second)
		p.Send(req)
		<-req.Finished()
		return req.Err
	}
	for name, c := range map[string]struct {
		by                func() (Config, *logBuffer)
		helloID           ring.Member // the id in its hello
		want, wantLog     string      // its error when calling the good node, and that node's log
		wantInbound       string      // the good node's error when calling it
		greeted, accepted bool
	}{
		"a node": {by: func() (Config, *logBuffer) { return withCertificate(t, ca, "a") }, helloID: "a", greeted: true, accepted: true},
		"impersonator": {
			by: func() (Config, *logBuffer) { return withCertificate(t, ca, "a") }, helloID: "c", greeted: true,
			want:    "issued for spiffe://noria/test/node/a, expected spiffe://noria/test/node/c",
			wantLog: "expected spiffe://noria/test/node/c", wantInbound: "expected spiffe://noria/test/node/c",
		},
		"one of another CA": {
			by: func() (Config, *logBuffer) { return withCertificate(t, other, "a") }, helloID: "a",
			want: "unknown authority", wantLog: "it rejects this node's certificate", wantInbound: "unknown authority",
		},
		"one without TLS": {
			by: func() (Config, *logBuffer) { return Config{Listen: "127.0.0.1:0"}, &logBuffer{} }, helloID: "a",
			want: "", wantLog: "it does not use TLS", wantInbound: "it does not use TLS",
		},
	} {
		t.Run(name, func(t *testing.T) {
			good, goodAddr, goodLog := serveGood(t)
			config, _ := c.by()
			tr, addr := startServing(t, config, c.helloID)
			err := forward(tr, "b", goodAddr)
			if (err == nil) != c.accepted ||
				c.want != "" && (!errors.Is(err, protocol.ErrPeerRefused) || !strings.Contains(err.Error(), c.want) ||
					strings.Contains(err.Error(), "\n")) {
				t.Errorf("outbound: %v, want %q", err, c.want)
			}
			if err := forward(good, c.helloID, addr); (err == nil) != c.accepted ||
				c.wantInbound != "" && (!errors.Is(err, protocol.ErrPeerRefused) || !strings.Contains(err.Error(), c.wantInbound)) {
				t.Errorf("inbound: %v, want %q", err, c.wantInbound)
			}
			if _, err := tr.Handshake(t.Context(), goodAddr); (err == nil) != c.greeted {
				t.Errorf("Greet: %v", err)
			}
			if _, err := tr.Keys(t.Context(), "b", goodAddr, &peerpb.KeysRequest{}); (err == nil) != c.greeted {
				t.Errorf("Keys: %v", err)
			}
			if !strings.Contains(goodLog.String(), c.wantLog) {
				t.Errorf("the good node's log does not contain %q:\n%s", c.wantLog, goodLog)
			}
		})
	}
	a, _ := withCertificate(t, ca, "a")
	_, goodAddr, _ := serveGood(t)
	tr, _ := startServing(t, a, "a")
	if _, err := tr.Keys(t.Context(), "c", goodAddr, &peerpb.KeysRequest{Key: []byte("secret")}); !errors.Is(err, protocol.ErrPeerRefused) {
		t.Errorf("a request for c was sent to another node: %v", err)
	}
}
