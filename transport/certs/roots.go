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

	"github.com/noriahq/noria/transport/watch"
)

// Roots are the CAs that sign clients' certificates, in the last valid version of a file. It is safe for concurrent
// use.
type Roots struct {
	path    string
	logger  *slog.Logger
	files   *watch.Files
	current atomic.Pointer[authorities]
	conns   connTracker
}

// authorities are the CAs of one version of the file.
type authorities struct {
	all  []*x509.Certificate
	pool *x509.CertPool
}

// NewRoots reads the CAs in the file at path, in PEM. Errors wrap ErrConfig. If logger is nil, nothing is logged.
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
		now := &authorities{all, poolOf(all)}
		r.current.Store(now)
		r.conns.setRoots(now.pool, time.Now())
		return nil
	}, path)
	if err := r.files.Read(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return r, nil
}

// Run reads the file again when it changes, until ctx ends. If the new file is not valid, it logs that, and changes
// nothing. It also closes the connections of Credentials and HTTP whose certificates are no longer valid. It returns
// nil.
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

// Ask makes a server with the configuration c ask clients for a certificate that one of r's CAs has signed. If required
// is set, the server refuses clients without one. Each handshake uses the current version of the file. A nil r changes
// nothing.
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
