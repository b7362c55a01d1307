package e2e

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A cluster from config init --tls authenticates clients and peers, rotates certificates and keys
// under load, and leaks no secret.
func TestSecureFleet(t *testing.T) {
	testtier.Process(t)
	t.Parallel()
	f := startSecureCluster(t)
	secrets := f.secrets()

	t.Run("checks", f.testClientAuth)
	t.Run("peers", f.testPeerAuth)
	t.Run("intruders", f.testUnauthorizedJoins)
	t.Run("changes", f.testRotation)
	maps.Copy(secrets, f.secrets())
	t.Run("secrets", func(t *testing.T) { f.testNoSecretLeaks(t, secrets) })
}

func (f *secureCluster) testClientAuth(t *testing.T) {
	n := f.nodes["b"]
	app, admin := f.token("api.tokens"), f.token("admin.tokens")
	const body = `{"key":"k","limit":"1000/s"}`
	for _, c := range []struct {
		method, url, token, body string
		want                     int
	}{
		{"POST", n.Addr.API + "/v1/check", app, body, 200},
		{"POST", n.Addr.API + "/v1/check", admin, body, 200},
		{"POST", n.Addr.API + "/v1/check", "", body, 401},
		{"POST", n.Addr.API + "/v1/check", app + "x", body, 401},
		{"GET", n.Addr.API + "/v1/status", "", "", 401},
		{"GET", n.Addr.API + "/v1/auth/limits", "", "", 401},
		{"POST", n.Addr.API + "/v1/GetRateLimits", "", "{}", 401},
		{"GET", n.Addr.API + "/v1/LiveCheck", "", "", 200},
		{"GET", n.Addr.Admin + "/readyz", "", "", 200},
		{"POST", n.Addr.Admin + "/keys", "", `{"action":"list"}`, 401},
		{"POST", n.Addr.Admin + "/keys", app, `{"action":"list"}`, 401},
		{"POST", n.Addr.Admin + "/keys", admin, `{"action":"list"}`, 200},
	} {
		if code, text, err := f.request(c.method, "https://"+c.url, c.token, c.body); err != nil || code != c.want {
			t.Errorf("%s %s with %d bytes of token: %d, %v, want %d: %s", c.method, c.url, len(c.token), code, err, c.want, text)
		}
	}
	request := bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10, Tokens: 10, Per: time.Second}, Cost: 1}
	ctx, cancel := context.WithTimeout(t.Context(), harness.Hang)
	defer cancel()
	if _, err := f.client(app, f.tls).Check(ctx, request); err != nil {
		t.Errorf("over gRPC with TLS and a token: %v", err)
	}
	if _, err := f.client("", f.tls).Check(ctx, request); status.Code(err) != codes.Unauthenticated {
		t.Errorf("over gRPC without a token: %v", err)
	}
	if r := f.noria("check", "k", "10/s", "--secure", f.dir, "--node", n.Addr.GRPC); !strings.Contains(r.Stdout, "allowed") {
		t.Errorf("noria check says %s", r.Stdout)
	}
	if r := harness.Run(t, nil, "check", "k", "10/s", "--node", n.Addr.GRPC); r.Status != 3 || !strings.Contains(r.Stderr, "--tls-ca") {
		t.Errorf("noria check without TLS: status %d, %s", r.Status, r.Stderr)
	}
}

func (f *secureCluster) testPeerAuth(t *testing.T) {
	foreign := filepath.Join(t.TempDir(), "foreign")
	f.noria("config", "init", "--tls", "--dir", foreign, "a")
	const own, other = "spiffe://noria/locked/node/x", "spiffe://noria/other/node/x"
	for name, c := range map[string]struct {
		dir  string
		life time.Duration
		uri  string
		want string // "" if the connection is accepted
	}{
		"a node":          {f.dir, time.Hour, own, ""},
		"no certificate":  {"", 0, "", "certificate required"},
		"foreign CA":      {foreign, time.Hour, own, "unknown certificate authority"},
		"ended":           {f.dir, -time.Second, own, "expired"},
		"another cluster": {f.dir, time.Hour, other, "issued for " + other},
		"no node":         {f.dir, time.Hour, "www.example.com", "issued for www.example.com"},
	} {
		var cert, key []byte
		if c.dir != "" {
			cert, key = issueCert(t, c.dir, c.life, c.uri)
		}
		err := f.greetPeer(cert, key)
		for range 20 { // a connection may break before the reason has arrived
			if err == nil || strings.Contains(err.Error(), c.want) {
				break
			}
			err = f.greetPeer(cert, key)
		}
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s greets a node: %v, want %q", name, err, c.want)
		}
	}
}

func (f *secureCluster) testUnauthorizedJoins(t *testing.T) {
	foreign := filepath.Join(t.TempDir(), "foreign")
	f.noria("config", "init", "--tls", "--dir", foreign, "--label", "locked", "x")
	config := filepath.Join(foreign, "x.yaml")
	wait := map[string]*harness.Node{
		"gossip is encrypted with a secret key, but this node has none": harness.Serve(t, "plain", []string{f.seed},
			nil, "--label", "locked"),
		"gossip is encrypted with another key": harness.Serve(t, "x", []string{f.seed}, nil, "--config", config),
	}
	for want, n := range wait {
		n.FindLine(1, "cannot join any seed", want)
	}
	f.waitConverged(3)
	f.nodes["a"].FindLine(1, `"msg":"a member `, "gossip")
	for _, n := range wait {
		if strings.Contains(n.Log.String(), `"msg":"ready"`) {
			t.Errorf("%s has joined", n.Name)
		}
		n.Kill()
	}
	// A node whose certificate has expired, or belongs to another node, does not start.
	cert, key := issueCert(t, f.dir, -time.Second, "spiffe://noria/locked/node/x")
	if err := errors.Join(os.WriteFile(filepath.Join(foreign, "x.crt"), cert, 0o600),
		os.WriteFile(filepath.Join(foreign, "x.key"), key, 0o600)); err != nil {
		t.Fatal(err)
	}
	for want, n := range map[string]*harness.Node{
		"expired": harness.Serve(t, "x", nil, nil, "--config", config,
			"--peer-ca", filepath.Join(f.dir, "ca.crt")),
		"expected spiffe://noria/locked/node/y": harness.Serve(t, "y", nil, nil, "--config", filepath.Join(f.dir, "b.yaml")),
	} {
		if code := n.Wait(); code != 2 || !strings.Contains(n.Log.String(), want) {
			t.Errorf("%s ends with %d, want 2 and %q:\n%s", n.Name, code, want, n.Log)
		}
	}
}

func (f *secureCluster) testRotation(t *testing.T) {
	var (
		served atomic.Int64
		stop   = make(chan struct{})
		all    sync.WaitGroup
	)
	ctx, cancel := context.WithTimeout(t.Context(), 2*harness.Hang)
	defer cancel()
	limit := bucket.Limit{Burst: 1_000_000, Tokens: 1_000_000, Per: time.Second}
	for i := range 8 {
		c := f.client(f.token("api.tokens"), f.tls)
		all.Go(func() {
			for n := 0; ; n++ {
				select {
				case <-stop:
					return
				case <-time.After(2 * time.Millisecond):
				}
				d, err := c.Check(ctx, bucket.Request{Key: fmt.Sprintf("k%d/%d", i, n%1000), Limit: limit, Cost: 1})
				if err != nil || !d.Allowed || d.Degraded {
					t.Errorf("a check got %+v, %v", d, err)
					return
				}
				served.Add(1)
			}
		})
	}
	n := f.nodes["b"]
	before := slices.Clone(strings.Fields(string(f.read("b.gossip"))))
	for range 2 {
		r := f.noria("keys", "rotate", "--secure", f.dir, "--admin", n.Addr.Admin)
		if !strings.Contains(r.Stdout, "All members have the same keys.") {
			t.Errorf("keys rotate says %s", r.Stdout)
		}
	}
	f.noria("config", "init", "--tls", "--dir", f.dir, "--renew")
	for _, n := range f.nodes {
		for _, addr := range []string{n.Addr.Peer, n.Addr.GRPC, n.Addr.Admin} {
			f.eventually("a renewed certificate is not shown", func() string {
				leaf, err := servedCertificate(addr)
				pair, keyErr := tls.X509KeyPair(f.read(n.Name+".crt"), f.read(n.Name+".key"))
				if err != nil || keyErr != nil || !bytes.Equal(leaf, pair.Certificate[0]) {
					return fmt.Sprintf("%s of %s: %v, %v", addr, n.Name, err, keyErr)
				}
				return ""
			})
		}
	}
	close(stop)
	all.Wait()
	if served.Load() == 0 {
		t.Error("nothing was sent meanwhile")
	}
	after := strings.Fields(string(f.read("b.gossip")))
	for _, name := range []string{"a", "c"} {
		if got := strings.Fields(string(f.read(name + ".gossip"))); !slices.Equal(got, after) || len(got) != 1 ||
			slices.Contains(before, got[0]) {
			t.Errorf("after a rotation %s has %d keys in its file, of which old ones: %v; want the new one alone, as b",
				name, len(got), slices.Contains(before, got[0]))
		}
	}
	// A restarted node uses its new key and its new certificate.
	if code := f.nodes["c"].Stop(); code != 0 {
		t.Errorf("c ends with %d", code)
	}
	f.start("c")
	f.nodes["c"].WaitReady()
	f.waitConverged(3)
}

func servedCertificate(addr string) ([]byte, error) {
	c, err := tls.Dial("tcp", addr, &tls.Config{InsecureSkipVerify: true})
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return c.ConnectionState().PeerCertificates[0].Raw, nil
}

// secrets returns, by description, the strings that no output may contain.
func (f *secureCluster) secrets() map[string]string {
	all := map[string]string{}
	found, err := os.ReadDir(f.dir)
	if err != nil {
		f.t.Fatal(err)
	}
	for _, e := range found {
		for i, line := range strings.Split(string(f.read(e.Name())), "\n") {
			switch filepath.Ext(e.Name()) {
			case ".key", ".gossip":
				if len(line) > 20 && !strings.HasPrefix(line, "-----") {
					all[fmt.Sprintf("line %d of %s: %x", i, e.Name(), line[:2])] = line
				}
			case ".tokens":
				if words := strings.Fields(line); len(words) == 2 {
					all[e.Name()] = words[1]
				}
			}
		}
	}
	return all
}

func (f *secureCluster) testNoSecretLeaks(t *testing.T, secrets map[string]string) {
	if len(secrets) < 10 {
		t.Fatalf("there are %d secrets to look for", len(secrets))
	}
	n := f.nodes["a"]
	admin, app := f.token("admin.tokens"), f.token("api.tokens")
	key := strings.TrimSpace(string(f.read("a.gossip")))
	// These invalid files contain a secret, which the errors must not show.
	torn := map[string]string{"api.tokens": "app " + app + " " + admin, "a.gossip": key + "\n" + key + "=\n"}
	for name, text := range torn {
		if err := os.WriteFile(filepath.Join(f.dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	n.FindLine(1, "token reload failed", "line 1")
	n.FindLine(1, "gossip key reload failed", "line 2")
	var output strings.Builder
	for _, c := range []struct{ method, url, token, body string }{
		{"GET", n.Addr.Admin + "/status", admin, ""},
		{"GET", n.Addr.Admin + "/metrics", admin, ""},
		{"GET", n.Addr.Admin + "/ring?key=k", admin, ""},
		{"GET", n.Addr.Admin + "/debug/pprof/cmdline", admin, ""},
		{"GET", n.Addr.Admin + "/debug/pprof/goroutine?debug=2", admin, ""},
		{"POST", n.Addr.Admin + "/keys", admin, `{"action":"list"}`},
		{"POST", n.Addr.Admin + "/keys", admin, `{"action":"install","key":"` + key + `=="}`},
		{"POST", n.Addr.Admin + "/keys", admin, `{"action":"use","id":"` + key + `"`},
		{"POST", n.Addr.Admin + "/keys", admin + "x", `{"action":"list"}`},
		{"GET", n.Addr.API + "/v1/status", app, ""},
		{"POST", n.Addr.API + "/v1/check", app + "x", `{"key":"k","limit":"1/s"}`},
		{"POST", n.Addr.API + "/v1/check", app, `{"key":"k","limit":"nonsense"}`},
	} {
		code, text, err := f.request(c.method, "https://"+c.url, c.token, c.body)
		if err != nil || text == "" {
			t.Errorf("%s %s: %d, %v, %d bytes", c.method, c.url, code, err, len(text))
		}
		fmt.Fprintf(&output, "%s %s: %s\n", c.method, c.url, text)
	}
	for _, n := range f.nodes {
		output.WriteString(n.Log.String())
	}
	for what, secret := range secrets {
		if i := strings.Index(output.String(), secret); i >= 0 {
			t.Errorf("%s shows: %q", what, output.String()[max(0, i-100):i])
		}
	}
}
