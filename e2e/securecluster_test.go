package e2e

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/transport/client"
	"github.com/noriahq/noria/transport/peer"
)

// A secureCluster has TLS and tokens on all ports, from config init --tls.
type secureCluster struct {
	t     *testing.T
	dir   string
	seed  string // gossip address of a
	nodes map[string]*harness.Node
	tls   *tls.Config // trusts the cluster's CA
	web   *http.Client
}

func startSecureCluster(t *testing.T) *secureCluster {
	t.Helper()
	f := &secureCluster{t: t, dir: filepath.Join(t.TempDir(), "secure"), seed: harness.FreeAddr(t), nodes: map[string]*harness.Node{}}
	f.noria("config", "init", "--tls", "--dir", f.dir, "--label", "locked", "a", "b", "c")
	ca, err := certs.Pool(f.read("ca.crt"))
	if err != nil {
		t.Fatal(err)
	}
	f.tls = &tls.Config{RootCAs: ca, MinVersion: tls.VersionTLS12}
	f.web = &http.Client{Transport: &http.Transport{TLSClientConfig: f.tls.Clone(), DisableKeepAlives: true}, Timeout: harness.Hang}
	for _, name := range []string{"a", "b", "c"} {
		f.start(name)
	}
	for _, n := range f.nodes {
		n.WaitReady()
	}
	f.waitConverged(3)
	return f
}

func (f *secureCluster) start(name string) {
	f.t.Helper()
	// By default, a share admits a check whose holder is 50 ms late, which a busy host alone can cause.
	args := append([]string{"--peer-wait", "2s", "--config", filepath.Join(f.dir, name+".yaml")}, raceOptions().Args...)
	if name == "a" {
		args = append(args, "--gossip", f.seed)
	}
	f.nodes[name] = harness.Serve(f.t, name, []string{f.seed}, nil, args...)
}

// noria runs a command that must succeed.
func (f *secureCluster) noria(args ...string) harness.Result {
	f.t.Helper()
	r := harness.Run(f.t, nil, args...)
	if r.Status != 0 {
		f.t.Errorf("noria %s: exit status %d\n%s%s", strings.Join(args, " "), r.Status, r.Stdout, r.Stderr)
	}
	return r
}

func (f *secureCluster) read(name string) []byte {
	f.t.Helper()
	b, err := os.ReadFile(filepath.Join(f.dir, name))
	if err != nil {
		f.t.Fatal(err)
	}
	return b
}

// token returns the first token in a file.
func (f *secureCluster) token(name string) string { return strings.Fields(string(f.read(name)))[1] }

func (f *secureCluster) request(method, url, token, body string) (code int, text string, err error) {
	r, err := http.NewRequestWithContext(f.t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	res, err := f.web.Do(r)
	if err != nil {
		return 0, "", err
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	return res.StatusCode, string(b), err
}

// eventually polls the given function until it returns "".
func (f *secureCluster) eventually(what string, done func() string) {
	f.t.Helper()
	ctx := testContext(f.t)
	for {
		why := done()
		if why == "" {
			return
		}
		select {
		case <-ctx.Done():
			f.t.Fatalf("%s: %s", what, why)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func (f *secureCluster) waitConverged(members int) {
	f.t.Helper()
	f.eventually("the nodes do not agree", func() string {
		for name, n := range f.nodes {
			_, text, err := f.request(http.MethodGet, "https://"+n.Addr.Admin+"/status", "", "")
			var s cluster.Status
			if err == nil {
				err = json.Unmarshal([]byte(text), &s)
			}
			if err != nil || !s.Ready || len(s.Members) != members || s.Wanted > 0 {
				return fmt.Sprintf("%s: %v, knows %d members, wants %d partitions", name, err, len(s.Members), s.Wanted)
			}
		}
		return ""
	})
}

func (f *secureCluster) client(token string, config *tls.Config) *client.Client {
	f.t.Helper()
	var targets []string
	for _, n := range f.nodes {
		targets = append(targets, n.Addr.GRPC)
	}
	c, err := client.New(client.Config{Targets: targets, TLS: config, Token: token})
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { c.Close() })
	return c
}

// greetPeer connects to a's peer port with a client certificate.
func (f *secureCluster) greetPeer(cert, key []byte) error {
	config := &tls.Config{InsecureSkipVerify: true}
	if cert != nil {
		pair, err := tls.X509KeyPair(cert, key)
		if err != nil {
			f.t.Fatal(err)
		}
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	}
	tr, err := peer.New(peer.Config{Listen: "127.0.0.1:0", ClientCredentials: credentials.NewTLS(config)})
	if err != nil {
		f.t.Fatal(err)
	}
	defer tr.Close()
	ctx, cancel := context.WithTimeout(f.t.Context(), 10*time.Second)
	defer cancel()
	_, err = tr.Handshake(ctx, f.nodes["a"].Addr.Peer)
	return err
}

// issueCert returns a certificate signed by the CA in dir.
func issueCert(t *testing.T, dir string, life time.Duration, names ...string) (cert, key []byte) {
	t.Helper()
	ca, err1 := os.ReadFile(filepath.Join(dir, "ca.crt"))
	private, err2 := os.ReadFile(filepath.Join(dir, "ca.key"))
	authority, err3 := certs.LoadAuthority(ca, private)
	if err := errors.Join(err1, err2, err3); err != nil {
		t.Fatal(err)
	}
	cert, key, err := authority.Issue(time.Now(), life, names...)
	if err != nil {
		t.Fatal(err)
	}
	return cert, key
}
