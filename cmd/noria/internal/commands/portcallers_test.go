package commands

import (
	"bufio"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/ctl"
	"github.com/noriahq/noria/cmd/noria/internal/pki"
	"github.com/noriahq/noria/cmd/noria/internal/server"
	"github.com/noriahq/noria/internal/port/bearer"
	"github.com/noriahq/noria/internal/port/certs"
)

// An authFixture holds a node's credential files and callers with each kind of credential.
type authFixture struct {
	dir       string
	roots     *x509.CertPool
	gossipKey []byte
	callers   []portCaller
}

type portCaller struct {
	name  string
	local bool // on the node's machine
	token string
	cert  *tls.Certificate // nil for none

	// The caller's valid credentials.
	apiToken, adminToken, readerToken, client, node, gossipKey bool
}

// newAuthFixture runs config init.
func newAuthFixture(t *testing.T) *authFixture {
	t.Helper()
	f, other := &authFixture{dir: filepath.Join(t.TempDir(), "secure")}, filepath.Join(t.TempDir(), "other")
	for _, dir := range []string{f.dir, other} {
		if status, _, errs := runCLI(t, nil, "config", "init", "--tls", "--dir", dir, "a", "b"); status != cli.StatusOK {
			t.Fatal(errs)
		}
	}
	read := func(dir, name string) []byte {
		b, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	var err error
	if f.roots, err = certs.Pool(read(f.dir, pki.FileCA)); err != nil {
		t.Fatal(err)
	}
	keys, err := gossip.ParseKeys(read(f.dir, "a.gossip"))
	if err != nil {
		t.Fatal(err)
	}
	f.gossipKey = keys[0]
	pair := func(cert, key []byte, err error) *tls.Certificate {
		if err != nil {
			t.Fatal(err)
		}
		c, err := tls.X509KeyPair(cert, key)
		if err != nil {
			t.Fatal(err)
		}
		return &c
	}
	issue := func(dir string, began time.Time) *tls.Certificate {
		ca, err := certs.LoadAuthority(read(dir, pki.FileCA), read(dir, pki.FileCAKey))
		if err != nil {
			t.Fatal(err)
		}
		return pair(ca.Issue(began, time.Hour, "checkout.example.com"))
	}
	token := func(name string) string {
		all, err := bearer.Parse(read(f.dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return all[0].Secret
	}
	const readerToken = "token-of-the-reader-0123456789"
	admins := append(read(f.dir, pki.FileAdminTokens), "support "+readerToken+" read-only\n"...)
	if err := os.WriteFile(filepath.Join(f.dir, pki.FileAdminTokens), admins, 0o600); err != nil {
		t.Fatal(err)
	}
	f.callers = []portCaller{
		{name: "nothing"},
		{name: "nothing, on the node's machine", local: true},
		{name: "a wrong token", token: "0123456789abcdef0123456789abcdef"},
		{name: "the API's token", token: token(pki.FileAPITokens), apiToken: true},
		{name: "the admin's token", token: token(pki.FileAdminTokens), adminToken: true},
		{name: "a read-only token", token: readerToken, readerToken: true},
		{name: "a client's certificate", cert: issue(f.dir, time.Now()), client: true},
		{name: "an expired certificate", cert: issue(f.dir, time.Now().Add(-24*time.Hour))},
		{name: "one of another CA", cert: issue(other, time.Now())},
		{name: "a node's certificate", cert: pair(read(f.dir, "b.crt"), read(f.dir, "b.key"), nil), client: true, node: true},
		{name: "the gossip key", gossipKey: true},
	}
	return f
}

// An authMode is a combination of security settings.
type authMode struct {
	name      string
	args      []string
	config    string // configuration file contents
	remote    bool   // reachable from other machines
	tls       string // scheme suffix for --api and --admin: "s" or ""
	clientCA  bool   // --api requests client certificates
	tokens    bool   // --api requests tokens
	roots     *x509.CertPool
	gossipKey []byte
	prepare   func(*server.Server) // called before the node runs; may be nil
}

// modes returns the columns of the table in security.md.
func (f *authFixture) modes() []authMode {
	file := func(flag, name string) string { return "--" + flag + "=" + filepath.Join(f.dir, name) }
	secure := func(name string, clientCA, tokens bool) authMode {
		w := authMode{
			name: name, remote: true, tls: "s", clientCA: clientCA, tokens: tokens, roots: f.roots,
			gossipKey: f.gossipKey, args: []string{
				file("peer-ca", pki.FileCA), file("peer-cert", "a.crt"), file("peer-key", "a.key"), file("gossip-keyring", "a.gossip"),
				file("api-tls-cert", "a.crt"), file("api-tls-key", "a.key"),
				file("admin-tls-cert", "a.crt"), file("admin-tls-key", "a.key"), file("admin-token-file", pki.FileAdminTokens),
			},
		}
		if clientCA {
			w.args = append(w.args, file("api-client-ca", pki.FileCA))
		}
		if tokens {
			w.args = append(w.args, file("api-token-file", pki.FileAPITokens))
		}
		return w
	}
	return []authMode{
		{name: "loopback"},
		{name: "insecure", remote: true, args: []string{"--insecure"}},
		secure("tokens", false, true),
		secure("client CA", true, false),
		secure("client CA and tokens", true, true),
	}
}

// admits reports whether a table cell allows c.
func (w authMode) admits(t *testing.T, cell, port string, c portCaller) bool {
	t.Helper()
	if w.clientCA && slices.Contains([]string{"api", "grpc", "redis"}, port) {
		if c.cert != nil && !c.client || c.cert == nil && !w.tokens {
			return false // the TLS handshake fails
		}
	}
	token := c.apiToken || c.adminToken
	is, ok := map[string]bool{
		"all":                  true,
		"nobody":               false,
		"this machine":         c.local || !w.remote,
		"token":                token,
		"certificate":          c.client,
		"certificate or token": c.client || token,
		"admin":                c.adminToken,
		"reader":               c.adminToken || c.readerToken,
		"node":                 c.node,
		"key":                  c.gossipKey,
	}[cell]
	if !ok {
		t.Fatalf("security.md says %q in a cell, which this test does not know", cell)
	}
	return is
}

// accepts reports whether n authorizes c for r, regardless of the result.
func (n *testNode) accepts(t *testing.T, r portRoute, c portCaller) bool {
	t.Helper()
	at := n.remote[r.port]
	if c.local || !n.mode.remote || at == "" {
		n.Addresses().Each(func(name, addr string) {
			if name == r.port {
				at = addr
			}
		})
	}
	switch r.port {
	case "gossip":
		return n.acceptsPing(t, at, c)
	case "peer", "grpc":
		return n.acceptsGRPC(t, at, r, c)
	case "redis":
		return n.acceptsRedis(t, at, r, c)
	}
	return n.acceptsHTTP(t, at, r, c)
}

// tlsOf always presents c's certificate. Config.Certificates would withhold it if the server rejects its CA.
func (n *testNode) tlsOf(c portCaller) *tls.Config {
	config := &tls.Config{RootCAs: n.mode.roots, MinVersion: tls.VersionTLS12}
	if c.cert != nil {
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return c.cert, nil }
	}
	return config
}

func (n *testNode) acceptsHTTP(t *testing.T, at string, r portRoute, c portCaller) bool {
	t.Helper()
	client := n.clients[c.name]
	if client == nil {
		transport := &http.Transport{TLSClientConfig: n.tlsOf(c)}
		t.Cleanup(transport.CloseIdleConnections)
		client = &http.Client{
			Transport: &ctl.TokenTransport{RoundTripper: transport, Token: c.token}, Timeout: waitTimeout,
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		}
		n.clients[c.name] = client
	}
	scheme := "http"
	if r.port != "http" {
		scheme += n.mode.tls
	}
	q, err := http.NewRequestWithContext(t.Context(), r.method, scheme+"://"+at+r.target, strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	q.Header.Set("Content-Type", "application/json")
	res, err := client.Do(q)
	if err != nil {
		if !isTLSRejection(err) {
			t.Fatalf("%s %s, with %s: %v", r.method, r.target, c.name, err)
		}
		return false
	}
	defer res.Body.Close()
	return res.StatusCode != http.StatusUnauthorized && res.StatusCode != http.StatusForbidden
}

// isTLSRejection reports whether the server rejected the client certificate. In TLS 1.3 that races
// with the request, so it may surface as a broken or closed connection.
func isTLSRejection(err error) bool {
	return strings.Contains(err.Error(), "remote error: tls: ") || errors.Is(err, io.EOF) ||
		errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) || errors.Is(err, net.ErrClosed)
}

func (n *testNode) acceptsRedis(t *testing.T, at string, r portRoute, c portCaller) bool {
	t.Helper()
	conn, err := net.DialTimeout("tcp", at, waitTimeout)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(waitTimeout))
	if n.mode.tls != "" {
		config := n.tlsOf(c)
		config.ServerName = "127.0.0.1"
		conn = tls.Client(conn, config)
	}
	commands := []string{r.target}
	if c.token != "" {
		commands = []string{"AUTH " + c.token, r.target}
	}
	replies := bufio.NewScanner(conn)
	for _, line := range commands {
		if _, err := io.WriteString(conn, line+"\r\n"); err != nil || !replies.Scan() {
			return false // rejected by TLS
		}
	}
	return !strings.HasPrefix(replies.Text(), "-NOAUTH ")
}

func (n *testNode) acceptsGRPC(t *testing.T, at string, r portRoute, c portCaller) bool {
	t.Helper()
	conn := n.conns[r.port+c.name]
	if conn == nil {
		options := []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials())}
		if n.mode.tls != "" {
			options[0] = grpc.WithTransportCredentials(credentials.NewTLS(n.tlsOf(c)))
		}
		if c.token != "" {
			options = append(options, grpc.WithPerRPCCredentials(bearer.Credentials{Token: c.token, Plain: true}))
		}
		var err error
		if conn, err = grpc.NewClient("passthrough:///"+at, options...); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		n.conns[r.port+c.name] = conn
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	err := probeRPC(ctx, conn, r)
	switch code := status.Code(err); code {
	case codes.Unauthenticated, codes.PermissionDenied, codes.Unimplemented:
		return false
	case codes.Unavailable: // there is no connection
		if n.mode.tls == "" {
			t.Fatalf("%s, with %s: %v", r.name, c.name, err)
		}
		return false
	case codes.DeadlineExceeded:
		t.Fatalf("%s, with %s: %v", r.name, c.name, err)
	default:
	}
	return true
}

// probeRPC sends an empty message and returns the first response's error.
func probeRPC(ctx context.Context, conn *grpc.ClientConn, r portRoute) error {
	if !r.stream {
		return conn.Invoke(ctx, r.target, &emptypb.Empty{}, &emptypb.Empty{})
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, r.target)
	if err != nil {
		return err
	}
	if err := s.SendMsg(&emptypb.Empty{}); err != nil && !errors.Is(err, io.EOF) { // RecvMsg returns the error
		return err
	}
	if err := s.CloseSend(); err != nil {
		return err
	}
	return s.RecvMsg(&emptypb.Empty{})
}

// acceptsPing sends a memberlist ping, encrypted if c has the gossip key.
func (n *testNode) acceptsPing(t *testing.T, at string, c portCaller) bool {
	t.Helper()
	conn, err := (&net.Dialer{}).DialContext(t.Context(), "udp", at)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	packet := []byte("\x00\x81\xa5SeqNo\x01") // ping type and MessagePack map
	wait := waitTimeout
	if n.mode.gossipKey != nil {
		if c.gossipKey {
			packet = sealed(t, n.mode.gossipKey, packet)
		} else {
			wait = 50 * time.Millisecond // no response is expected
		}
	}
	if _, err := conn.Write(packet); err != nil {
		t.Fatal(err)
	}
	_ = conn.SetReadDeadline(time.Now().Add(wait)) // fails only on closed connections
	_, err = conn.Read(make([]byte, 1024))
	return err == nil
}

// sealed encrypts packet as memberlist does: a version, a nonce, and AES-GCM.
func sealed(t *testing.T, key, packet []byte) []byte {
	t.Helper()
	block, err := aes.NewCipher(key)
	if err != nil {
		t.Fatal(err)
	}
	gcm, err := cipher.NewGCM(block)
	if err != nil {
		t.Fatal(err)
	}
	nonce := make([]byte, gcm.NonceSize())
	_, _ = rand.Read(nonce) // never fails
	return gcm.Seal(append([]byte{1}, nonce...), nonce, packet, nil)
}
