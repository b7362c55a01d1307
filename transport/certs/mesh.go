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

	"github.com/noriahq/noria/transport/watch"
)

// ErrName is wrapped by errors about valid certificates that belong to another node or cluster.
var ErrName = errors.New("certificate name mismatch")

// MeshConfig configures a Mesh. The files are required.
type MeshConfig struct {
	// CAFile is the path of the CAs that sign nodes' certificates, in PEM. With several CAs, one can replace another.
	CAFile string

	// CertFile is the path of this node's certificate, followed by its intermediate CAs, in PEM. The certificate has
	// to be valid for clients and servers. KeyFile is the path of its private key, in PEM.
	CertFile, KeyFile string

	// Names are patterns for the names of nodes in certificates; see CheckName. A certificate without a name that
	// matches one of them does not belong to a node of this cluster. Default: DefaultNames.
	Names []string

	// Label is the cluster's label, and Self the name of this node.
	Label, Self string

	// Now returns the time, which is compared with the validity of certificates. Default: time.Now.
	Now func() time.Time

	// Logger receives the results of reading changed files. Default: none are logged.
	Logger *slog.Logger
}

// A Mesh authenticates the nodes of a cluster to each other. Each node has a certificate that names it, and both ends
// of a connection verify the other's. NewMesh returns one. It is safe for concurrent use.
type Mesh struct {
	config  MeshConfig
	names   []name
	files   *watch.Files
	current atomic.Pointer[trust]
	conns   connTracker
	changed func() // may be nil
}

// The type trust holds one consistent version of the certificate, key and CA files.
type trust struct {
	pair  tls.Certificate
	roots *x509.CertPool
	life  Lifetime            // of pair
	cas   []*x509.Certificate // in roots
}

// NewMesh reads the files of c. Errors wrap ErrConfig. It is also an error if other nodes with the same files would
// refuse this node's certificate.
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
	m := &Mesh{config: c, conns: connTracker{outlast: true}}
	for _, pattern := range c.Names {
		n, err := compileName(pattern, c.Label)
		if err != nil {
			return nil, fmt.Errorf("%w: name %q: %w", ErrConfig, clipText(pattern), err)
		}
		m.names = append(m.names, n)
	}
	const most = 1 << 20
	m.files = watch.New(most, func(contents [][]byte) error { return m.use(contents[0], contents[1], contents[2]) }, c.CAFile, c.CertFile, c.KeyFile)
	if err := m.files.Read(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return m, nil
}

// OnChange makes Run call f whenever changed files have come into use. f can then reopen connections that use the old
// ones. Call OnChange before Run, and at most once.
func (m *Mesh) OnChange(f func()) { m.changed = f }

// Run reads the files again when they change, until ctx ends. If other nodes would refuse this node with the new
// files, Run logs that, and the old ones stay in use. It returns nil.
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

// Ends returns the time at which the node's own certificate expires.
func (m *Mesh) Ends() time.Time { return m.current.Load().life.Ends }

// Lifetimes returns the lifetimes of the node's own certificate and of the CAs.
func (m *Mesh) Lifetimes() (own, cas Lifetime) {
	t := m.current.Load()
	return t.life, rootsLifetime(m.config.CAFile, t.cas, m.config.Now())
}

// use puts the files into use if the CAs in them accept this node's certificate.
func (m *Mesh) use(ca, cert, key []byte) error {
	c := m.config
	cas, err := parseCAs(ca)
	if err != nil {
		return fmt.Errorf("%s: %w", c.CAFile, err)
	}
	roots := poolOf(cas)
	pair, err := parseKeyPair(cert, key)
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
	m.current.Store(&trust{pair, roots, chainLifetime(c.CertFile, chain), cas})
	m.conns.setRoots(roots, c.Now())
	return nil
}

// Pool returns a pool of the CAs in b, which is in PEM. The pool has at least one CA.
func Pool(b []byte) (*x509.CertPool, error) {
	all, err := parseCAs(b)
	if err != nil {
		return nil, err
	}
	return poolOf(all), nil
}

// poolOf returns a pool of the given CAs.
func poolOf(all []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, ca := range all {
		pool.AddCert(ca)
	}
	return pool
}

// parseCAs returns the CAs in b, which is in PEM. It returns at least one CA.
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

// parseChain returns the certificates of pair, its own first, up to the first one that it cannot parse.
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

// verifyChain returns the chains that lead from the first certificate of chain to one of roots, and that are valid
// for usage at the time now. It returns an error if there is none.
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

// Server returns the configuration of a node that accepts connections: TLS 1.3, with a client certificate that one of
// the CAs has signed. The caller still has to call Is to check whose certificate it is. Each handshake uses the
// current files, and sessions are not resumed. The caller owns the configuration.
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

// Credentials wraps c, which must use the configuration from Server. The server then closes a node's connections within
// seconds after the CA of that node's certificate was removed. It does not close a connection because the certificate
// has expired. Otherwise a forgotten renewal would tear a fleet apart.
func (m *Mesh) Credentials(c credentials.TransportCredentials) credentials.TransportCredentials {
	return trackingCredentials{c, &m.conns, m.config.Now}
}

// Client returns the configuration of a node that connects to others: TLS 1.3, with a certificate that one of the CAs
// has signed for a node of this cluster. The address does not matter; the caller has to call Is to check which node
// it is. The caller owns the configuration.
func (m *Mesh) Client() *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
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

// Is returns nil if the other end of the connection with the state s is the named node, and otherwise an error that
// wraps ErrName. If node is "", any node of this cluster is accepted.
func (m *Mesh) Is(s tls.ConnectionState, node string) error {
	if len(s.PeerCertificates) == 0 {
		return fmt.Errorf("%w: no certificate presented", ErrName)
	}
	return m.checkNode(s.PeerCertificates[0], node)
}

// checkNode returns an error unless leaf is the certificate of the named node, or of any node of this cluster if node
// is "".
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
