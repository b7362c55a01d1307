package certs

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/noriahq/noria/internal/port/socket"
	"github.com/noriahq/noria/internal/watch"
)

// ErrName is wrapped by errors about valid certificates that belong to another node or cluster.
var ErrName = errors.New("certificate name mismatch")

// MeshConfig configures a Mesh. The files are required.
type MeshConfig struct {
	// CAFile is the path of the CAs that sign nodes' certificates, in PEM. With several CAs, one can replace another.
	CAFile string

	// CertFile is the path of this node's PEM certificate and intermediates, valid for client and
	// server use. KeyFile is the path of its PEM private key.
	CertFile, KeyFile string

	// Names are patterns, one of which a node's certificate must match; see CheckName. Default: DefaultNames.
	Names []string

	// Label is the cluster's label, and Self the name of this node.
	Label, Self string

	// Now is the clock for validity checks. Default: time.Now.
	Now func() time.Time

	// Logger receives reload results. Default: discard.
	Logger *slog.Logger
}

// A Mesh authenticates a cluster's nodes with mutual TLS and per-node certificates. It is safe for
// concurrent use.
type Mesh struct {
	config  MeshConfig
	names   []namePattern
	files   *watch.Files
	current atomic.Pointer[meshCerts]
	conns   connTracker
	changed func() // may be nil
}

// meshCerts is one consistent version of the certificate, key and CA files.
type meshCerts struct {
	pair  tls.Certificate
	roots *x509.CertPool
	life  Lifetime            // of pair
	cas   []*x509.Certificate // in roots
}

// NewMesh reads c's files, and fails if peers with the same CAs would reject this node. Errors wrap
// ErrConfig.
func NewMesh(c MeshConfig) (*Mesh, error) {
	if c.CAFile == "" || c.CertFile == "" || c.KeyFile == "" {
		return nil, fmt.Errorf("%w: CA, certificate and key files are all required", ErrConfig)
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if len(c.Names) == 0 {
		c.Names = []string{DefaultNames}
	}
	m := &Mesh{config: c, conns: connTracker{ignoreExpiry: true}}
	for _, pattern := range c.Names {
		n, err := compileName(pattern, c.Label)
		if err != nil {
			return nil, fmt.Errorf("%w: name %q: %w", ErrConfig, clipText(pattern), err)
		}
		m.names = append(m.names, n)
	}
	const most = 1 << 20
	m.files = watch.New(most, func(contents [][]byte) error {
		return m.load(contents[0], contents[1], contents[2])
	}, c.CAFile, c.CertFile, c.KeyFile)
	if err := m.files.Read(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return m, nil
}

// OnChange makes Run call f after each successful reload, so it can reopen connections. Call it at
// most once, before Run.
func (m *Mesh) OnChange(f func()) { m.changed = f }

// Run reloads changed files until ctx ends, and returns nil. It logs and ignores files with which
// peers would reject this node.
func (m *Mesh) Run(ctx context.Context) error {
	var sweeping sync.WaitGroup
	sweeping.Go(func() { m.conns.run(ctx, m.config.Now) })
	defer sweeping.Wait()
	return m.files.Run(ctx, func(err error) {
		if err != nil {
			m.config.Logger.Error("peer certificate reload failed; keeping the previous certificates", "err", err)
			return
		}
		m.config.Logger.Info("peer certificates reloaded", "ends", m.Ends())
		if m.changed != nil {
			m.changed()
		}
	})
}

// Ends returns the expiry of the node's certificate.
func (m *Mesh) Ends() time.Time { return m.current.Load().life.Ends }

// Lifetimes returns the lifetimes of the node's own certificate and of the CAs.
func (m *Mesh) Lifetimes() (own, cas Lifetime) {
	t := m.current.Load()
	return t.life, rootsLifetime(m.config.CAFile, t.cas, m.config.Now())
}

// load activates the files if their CAs accept this node's certificate.
func (m *Mesh) load(ca, cert, key []byte) error {
	c := m.config
	cas, err := parseCAs(ca)
	if err != nil {
		return fmt.Errorf("%s: %w", c.CAFile, err)
	}
	roots := poolOf(cas)
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return fmt.Errorf("%s, %s: %w", c.CertFile, c.KeyFile, err)
	}
	chain, err := parseChain(pair)
	if err != nil {
		return fmt.Errorf("%s: %w", c.CertFile, err)
	}
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		if _, err := verifyChain(chain, roots, usage, c.Now()); err != nil {
			return fmt.Errorf("%s with %s: other nodes would reject it: %w", c.CertFile, c.CAFile, err)
		}
	}
	if err := m.checkNode(chain[0], c.Self); err != nil {
		return fmt.Errorf("%s: other nodes would reject it: %w", c.CertFile, err)
	}
	m.current.Store(&meshCerts{pair, roots, chainLifetime(c.CertFile, chain), cas})
	m.conns.setRoots(roots, c.Now())
	return nil
}

// Pool returns a nonempty pool of the PEM CAs in b.
func Pool(b []byte) (*x509.CertPool, error) {
	all, err := parseCAs(b)
	if err != nil {
		return nil, err
	}
	return poolOf(all), nil
}

func poolOf(all []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, ca := range all {
		pool.AddCert(ca)
	}
	return pool
}

func parseCAs(b []byte) (all []*x509.Certificate, err error) {
	for rest := bytes.TrimSpace(b); len(rest) > 0; rest = bytes.TrimSpace(rest) {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			return nil, errors.New("not PEM")
		}
		if block.Type != "CERTIFICATE" {
			return nil, fmt.Errorf("contains a %s, expected only certificates", clipText(block.Type))
		}
		ca, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		all = append(all, ca)
	}
	if len(all) == 0 {
		return nil, errors.New("no certificate found")
	}
	return all, nil
}

// parseChain returns pair's certificates, leaf first, up to the first parse error.
func parseChain(pair tls.Certificate) ([]*x509.Certificate, error) {
	chain := []*x509.Certificate{pair.Leaf}
	for _, der := range pair.Certificate[1:] {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return chain, err
		}
		chain = append(chain, c)
	}
	return chain, nil
}

func verifyChain(chain []*x509.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage, now time.Time) ([][]*x509.Certificate, error) {
	if len(chain) == 0 {
		return nil, errors.New("no certificate")
	}
	between := x509.NewCertPool()
	for _, c := range chain[1:] {
		between.AddCert(c)
	}
	return chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: between, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{usage}})
}

// Server returns a new TLS 1.3 configuration that requires a client certificate from one of the
// CAs. The caller must still check the identity with Is. Each handshake uses the current files, and
// sessions are not resumed.
func (m *Mesh) Server() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		ClientAuth: tls.RequireAndVerifyClientCert, // the CAs are set in each handshake
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			now := m.current.Load()
			return &tls.Config{
				MinVersion: tls.VersionTLS13, NextProtos: []string{"h2"}, Time: m.config.Now, SessionTicketsDisabled: true,
				Certificates: []tls.Certificate{now.pair}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: now.roots,
			}, nil
		},
	}
}

// Credentials wraps c, which must use Server's configuration, to close a node's connections within
// seconds of its CA's removal. Expiry closes none, so a missed renewal cannot partition the
// cluster.
func (m *Mesh) Credentials(c credentials.TransportCredentials) credentials.TransportCredentials {
	return trackingCredentials{c, &m.conns, m.config.Now}
}

// Client returns a new TLS 1.3 configuration that accepts any node of this cluster, at any address.
// The caller must check which with Is.
func (m *Mesh) Client() *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		CurvePreferences:   socket.PeerKeyExchanges(),
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection verifies the certificate, without a host name
		VerifyConnection: func(s tls.ConnectionState) error {
			if _, err := verifyChain(s.PeerCertificates, m.current.Load().roots, x509.ExtKeyUsageServerAuth, m.config.Now()); err != nil {
				return err
			}
			return m.checkNode(s.PeerCertificates[0], "")
		},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &m.current.Load().pair, nil },
	}
}

// Is returns an error wrapping ErrName unless the peer is the named node or, for "", any node of
// this cluster.
func (m *Mesh) Is(s tls.ConnectionState, node string) error {
	if len(s.PeerCertificates) == 0 {
		return fmt.Errorf("%w: no certificate presented", ErrName)
	}
	return m.checkNode(s.PeerCertificates[0], node)
}

func (m *Mesh) checkNode(leaf *x509.Certificate, node string) error {
	patterns := make([]string, len(m.names))
	for i, n := range m.names {
		if n.matches(leaf, node) {
			return nil
		}
		patterns[i] = strings.ReplaceAll(n.pattern, "{label}", m.config.Label)
	}
	wanted := strings.Join(patterns, " or ")
	if node != "" {
		wanted = strings.ReplaceAll(wanted, "{name}", node)
	}
	return fmt.Errorf("%w: issued for %s, expected %s", ErrName, namesOf(leaf), wanted)
}
