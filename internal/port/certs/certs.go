// Package certs loads server and node TLS certificates, and reloads them when their files change.
package certs

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/internal/watch"
)

// ErrConfig is wrapped by errors about a Config, and about the files that it names.
var ErrConfig = errors.New("invalid TLS configuration")

// Config configures a Pair. CertFile and KeyFile are required.
type Config struct {
	// CertFile is the path of a certificate, followed by its intermediate CAs, in PEM.
	CertFile string

	// KeyFile is the path of the certificate's private key, in PEM.
	KeyFile string

	// Now is the clock for validity checks. Default: time.Now.
	Now func() time.Time

	// Logger receives reload results. Default: discard.
	Logger *slog.Logger
}

// A Pair is the last valid version of a certificate and its key. It is safe for concurrent use.
type Pair struct {
	now     func() time.Time
	logger  *slog.Logger
	files   *watch.Files
	current atomic.Pointer[loadedCert]
}

type loadedCert struct {
	cert tls.Certificate
	life Lifetime
}

// New reads the files of c. Errors wrap ErrConfig. New logs an expired certificate as an error but accepts it, because
// clients will report the expiry anyway.
func New(c Config) (*Pair, error) {
	if c.CertFile == "" || c.KeyFile == "" {
		return nil, fmt.Errorf("%w: both a certificate file and a key file are required", ErrConfig)
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	const most = 1 << 20
	p := &Pair{now: c.Now, logger: c.Logger}
	p.files = watch.New(most, func(contents [][]byte) error {
		if err := p.load(c.CertFile, contents[0], contents[1]); err != nil {
			return fmt.Errorf("%s, %s: %w", c.CertFile, c.KeyFile, err)
		}
		return nil
	}, c.CertFile, c.KeyFile)
	if err := p.files.Read(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if ends := p.Ends(); p.now().After(ends) {
		p.logger.Error("certificate expired", "ended", ends)
	}
	return p, nil
}

// Run reloads changed files until ctx ends, and returns nil. It logs and rejects a certificate that
// does not match its key or, unless the old one has expired, is outside its validity period.
func (p *Pair) Run(ctx context.Context) error {
	return p.files.Run(ctx, func(err error) {
		if err != nil {
			p.logger.Error("certificate reload failed; keeping the previous certificate", "err", err)
			return
		}
		p.logger.Info("certificate reloaded", "ends", p.Ends())
	})
}

// Config returns a new server configuration for TLS 1.2 and 1.3, HTTP/2 and HTTP/1.1. Each
// handshake uses the current certificate; open connections keep theirs.
func (p *Pair) Config() *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS12,
		NextProtos:     []string{"h2", "http/1.1"},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &p.current.Load().cert, nil },
	}
}

// Ends returns the earliest expiry of the certificate and its intermediates.
func (p *Pair) Ends() time.Time { return p.current.Load().life.Ends }

// Lifetime returns the lifetime of the current certificate.
func (p *Pair) Lifetime() Lifetime { return p.current.Load().life }

func (p *Pair) load(file string, cert, key []byte) error {
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return err
	}
	chain, _ := parseChain(pair) // clients may not need an intermediate that cannot be parsed
	if old := p.current.Load(); old != nil {
		now, begins, ends := p.now(), pair.Leaf.NotBefore, pair.Leaf.NotAfter
		if now.After(ends) && !now.After(old.cert.Leaf.NotAfter) {
			return fmt.Errorf("expired at %v", ends)
		}
		if now.Before(begins) && !now.After(old.cert.Leaf.NotAfter) {
			return fmt.Errorf("not valid until %v", begins)
		}
	}
	p.current.Store(&loadedCert{pair, chainLifetime(file, chain)})
	return nil
}

// ShowServer presents the current certificate as a client, for tls.Config.GetClientCertificate.
func (p *Pair) ShowServer(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	return &p.current.Load().cert, nil
}
