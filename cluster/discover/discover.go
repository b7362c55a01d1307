// Package discover finds the gossip addresses of a cluster's nodes in DNS and in files, for clusters without a fixed
// list of addresses.
//
// This package is for applications.
//
// The method Find of a Finder can be used as cluster.Config.FindSeeds. It caches nothing, so each call reads names and files
// again.
package discover

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"
)

// Most is the largest number of addresses that Find returns. Further ones are left out.
const Most = 1000

// sourceWait limits the time for one source, so that a resolver that does not answer cannot keep a node from trying the other
// sources.
const sourceWait = 5 * time.Second

// A Finder looks for nodes in several sources. New creates one. It is safe for concurrent use.
type Finder struct {
	sources  []Source
	resolver *net.Resolver
}

// New returns a Finder for sources. It asks server, the HOST:PORT of a name server, or the system's resolver if server
// is empty.
func New(server string, sources ...Source) *Finder {
	f := &Finder{sources: slices.Clone(sources), resolver: net.DefaultResolver}
	if server != "" {
		f.resolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, server)
		}}
	}
	return f
}

// Find returns the addresses, IP:port or host:port, that its sources name, without duplicates and in the order of the
// sources. It waits some seconds at most. The error has the reason for each source that could not be read or names no
// node. Addresses from the other sources are returned together with the error.
func (f *Finder) Find(ctx context.Context) ([]string, error) {
	var (
		addrs []string
		wrong sourceErrors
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
			wrong = append(wrong, fmt.Errorf("%s: %w", s, err))
		}
		addrs = appendNew(addrs, found)
	}
	return addrs, wrong.asError()
}

// sourceErrors has the errors of several sources, which it formats as one line.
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

// asError returns e as an error, or nil if e is empty.
func (e sourceErrors) asError() error {
	if len(e) == 0 {
		return nil
	}
	return e
}

// readSource returns the addresses that one source names.
func (f *Finder) readSource(ctx context.Context, s Source) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, sourceWait)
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

// appendNew appends the addresses in b to the slice a, skipping duplicates. It stops when the slice has Most addresses.
func appendNew(a, b []string) []string {
	for _, addr := range b {
		if len(a) < Most && !slices.Contains(a, addr) {
			a = append(a, addr)
		}
	}
	return a
}
