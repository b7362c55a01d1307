package certs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/internal/watch"
)

// Roots is the last valid version of a client CA file. It is safe for concurrent use.
type Roots struct {
	path    string
	logger  *slog.Logger
	files   *watch.Files
	current atomic.Pointer[caBundle]
	conns   connTracker
}

type caBundle struct {
	all  []*x509.Certificate
	pool *x509.CertPool
}

// NewRoots reads the PEM file at path. Errors wrap ErrConfig. logger may be nil.
func NewRoots(path string, logger *slog.Logger) (*Roots, error) {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	r := &Roots{path: path, logger: logger}
	const most = 1 << 20
	r.files = watch.New(most, func(contents [][]byte) error {
		all, err := parseCAs(contents[0])
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		now := &caBundle{all, poolOf(all)}
		r.current.Store(now)
		r.conns.setRoots(now.pool, time.Now())
		return nil
	}, path)
	if err := r.files.Read(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return r, nil
}

// Run reloads the file until ctx ends, logging and ignoring invalid versions, and returns nil. It
// also closes tracked connections whose certificates have become invalid.
func (r *Roots) Run(ctx context.Context) error {
	var sweeping sync.WaitGroup
	sweeping.Go(func() { r.conns.run(ctx, time.Now) })
	defer sweeping.Wait()
	return r.files.Run(ctx, func(err error) {
		if err != nil {
			r.logger.Error("client CA reload failed; keeping the previous CAs", "err", err)
			return
		}
		r.logger.Info("client CAs reloaded")
	})
}

// Lifetime returns the lifetime of the file.
func (r *Roots) Lifetime() Lifetime { return rootsLifetime(r.path, r.current.Load().all, time.Now()) }

// Ask makes the server configuration c request client certificates from r's current CAs. If
// required, it rejects clients without one. A nil r changes nothing.
func (r *Roots) Ask(c *tls.Config, required bool) {
	if r == nil {
		return
	}
	c.ClientAuth = tls.VerifyClientCertIfGiven
	if required {
		c.ClientAuth = tls.RequireAndVerifyClientCert
	}
	base := c.Clone()
	c.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		now := base.Clone()
		now.ClientCAs = r.current.Load().pool
		now.SessionTicketsDisabled = true // a resumed session would not be verified again
		return now, nil
	}
}
