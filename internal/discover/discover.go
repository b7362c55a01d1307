// Package discover finds gossip addresses in DNS and files.
//
// Use Finder.Find as cluster.Config.FindSeeds. It caches nothing.
package discover

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
)

// MaxAddrs is the maximum number of addresses that Find returns.
const MaxAddrs = gossip.MaxFound

// sourceTimeout keeps a hung resolver from blocking other sources.
const sourceTimeout = 5 * time.Second

// A Finder looks for nodes in several sources. New creates one. It is safe for concurrent use.
type Finder struct {
	sources  []Source
	resolver *net.Resolver
}

// New returns a Finder that queries the DNS server at HOST:PORT, or the system resolver if server is empty.
func New(server string, sources ...Source) *Finder {
	f := &Finder{sources: slices.Clone(sources), resolver: net.DefaultResolver}
	if server != "" {
		f.resolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, server)
		}}
	}
	return f
}

// Find returns deduplicated host:port addresses in source order, within seconds. The error
// describes each failed or empty source; addresses from the others are still returned.
func (f *Finder) Find(ctx context.Context) ([]string, error) {
	var (
		addrs []string
		errs  sourceErrors
	)
	for _, s := range f.sources {
		found, err := f.readSource(ctx, s)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if err == nil && len(found) == 0 {
			err = errors.New("lists no nodes yet")
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", s, err))
		}
		addrs = appendNew(addrs, found)
	}
	return addrs, errs.asError()
}

// sourceErrors joins errors on one line.
type sourceErrors []error

// Unwrap returns all errors of e.
func (e sourceErrors) Unwrap() []error { return e }

// Error implements error.
func (e sourceErrors) Error() string {
	texts := make([]string, len(e))
	for i, err := range e {
		texts[i] = err.Error()
	}
	return strings.Join(texts, "; ")
}

func (e sourceErrors) asError() error {
	if len(e) == 0 {
		return nil
	}
	return e
}

func (f *Finder) readSource(ctx context.Context, s Source) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	switch s.kind {
	case kindHosts:
		return f.lookupHosts(ctx, s.name, s.port)
	case kindServices:
		return f.lookupServices(ctx, s.name)
	case kindFile:
		return f.readAddrs(ctx, s.name)
	default:
		return []string{net.JoinHostPort(s.name, s.port)}, nil
	}
}

// appendNew appends b to a without duplicates, up to MaxAddrs addresses.
func appendNew(a, b []string) []string {
	for _, addr := range b {
		if len(a) < MaxAddrs && !slices.Contains(a, addr) {
			a = append(a, addr)
		}
	}
	return a
}
