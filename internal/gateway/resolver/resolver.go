// Package resolver looks up the hosts of upstreams, and keeps their last addresses while DNS fails.
//
// It is no cache: every call starts a lookup or joins one, so connections follow a change immediately.
// Only "no such name" removes addresses.
package resolver

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"
)

const (
	// lookupTimeout lets the system's resolver, which waits 5 s for each name server, reach a third.
	lookupTimeout = 15 * time.Second

	// After slowLookup, callers go on with the last addresses, if there are any.
	slowLookup = time.Second

	// maxHosts only bounds what reloads leave behind.
	maxHosts = 10_000
)

// A Lookup returns the addresses of a host. If that does not exist, the error is a *net.DNSError with IsNotFound.
type Lookup func(ctx context.Context, host string) ([]netip.Addr, error)

// System returns the Lookup of r.
func System(r *net.Resolver) Lookup {
	return func(ctx context.Context, host string) ([]netip.Addr, error) {
		found, err := r.LookupNetIP(ctx, "ip", host)
		if isNotFound(err) { // that may hide a failure for one search domain or address family
			return (&net.Resolver{PreferGo: r.PreferGo, Dial: r.Dial, StrictErrors: true}).LookupNetIP(ctx, "ip", host)
		}
		return found, err
	}
}

func isNotFound(err error) bool {
	dns, ok := errors.AsType[*net.DNSError](err)
	return ok && dns.IsNotFound
}

// A Resolver is safe for concurrent use.
type Resolver struct {
	lookup Lookup

	mu    sync.Mutex
	hosts map[string]*entry // guarded by mu
}

// An entry is what is known about a host. Its fields are guarded by Resolver.mu.
type entry struct {
	addresses []netip.Addr
	err       error         // of the last lookup
	pending   chan struct{} // closed when the current lookup ends; nil without one
	began     time.Time     // of that lookup
}

// New returns a Resolver that uses lookup.
func New(lookup Lookup) *Resolver { return &Resolver{lookup: lookup, hosts: map[string]*entry{}} }

// Resolve returns the addresses of host, which the caller must not change, and the error of its last lookup.
// There are addresses despite an error if it is temporary. Without any, the error is never nil.
func (r *Resolver) Resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	r.mu.Lock()
	e := r.begin(ctx, host)
	pending, slow := e.pending, (<-chan time.Time)(nil)
	if len(e.addresses) > 0 {
		slow = time.After(time.Until(e.began.Add(slowLookup)))
	}
	r.mu.Unlock()
	select {
	case <-pending:
	case <-slow:
	case <-ctx.Done():
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(e.addresses) == 0 && e.pending == pending {
		return nil, &net.DNSError{Name: host, Err: "no response in time", UnwrapErr: ctx.Err(), IsTimeout: true}
	}
	return e.addresses, e.err
}

// begin returns the entry of host, with a lookup in progress. The caller holds r.mu.
func (r *Resolver) begin(ctx context.Context, host string) *entry {
	e := r.hosts[host]
	if e == nil {
		if len(r.hosts) == maxHosts {
			clear(r.hosts)
		}
		e = new(entry)
		r.hosts[host] = e
	}
	if e.pending == nil {
		e.pending, e.began = make(chan struct{}), time.Now()
		go r.update(context.WithoutCancel(ctx), host, e) // other callers may join it
	}
	return e
}

func (r *Resolver) update(ctx context.Context, host string, e *entry) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	found, err := r.lookup(ctx, host)
	if err == nil && len(found) == 0 {
		err = &net.DNSError{Name: host, Err: "no addresses", IsNotFound: true}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	e.err = err
	if err == nil || isNotFound(err) {
		e.addresses = found
	}
	close(e.pending)
	e.pending = nil
}
