// Package admit holds the policy in force, and takes a request from its credentials to a verdict. The gateway, the sub-requests of
// package auth and the middleware of package rules are its adapters: they read a request and write the answer, and decide nothing.
//
// This package is for building servers. Applications use transport/noria.
//
// Most programs do not need it, because each adapter makes its own Rules from a policy. A program that serves one policy
// through several adapters gives them the same Rules. It then has one copy of the API keys, fetches a key set once, and replaces the
// policy everywhere or nowhere.
package admit

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/transport/gateway/identity"
	"github.com/noriahq/noria/transport/internal/capability"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// Config configures Rules.
type Config struct {
	// Policy is the first policy in force. Default: nil, a policy without routes.
	Policy *policy.Policy

	// Ledger has the overrides, grants and API keys that are changed while the fleet runs: see cluster.Node.Ledger. Default: none.
	Ledger *ledger.Map

	// Traffic records requests and refusals, and the tiers of callers: see cluster.Node.Traffic. Default: none.
	Traffic *telemetry.Traffic

	// Logger logs conditions that cannot be decided. Default: no log.
	Logger *slog.Logger

	// FileLogger logs reloads of credential files, fetches of key sets, and warnings about callers. Default: Logger.
	FileLogger *slog.Logger
}

// At returns c with the Ledger and the Traffic of limiter, if that is a member of a fleet: a *cluster.Node, or a *noria.Fleet.
func (c Config) At(limiter any) Config {
	if node, _ := capability.Find[*cluster.Node](limiter); node != nil {
		c.Ledger, c.Traffic = node.Ledger(), node.Traffic()
	}
	return c
}

// Rules hold the policy in force. They are safe for concurrent use.
type Rules struct {
	config  Config
	current atomic.Pointer[Version]
	running chan struct{} // has an element while Run works

	schedulers verdict.Schedulers

	mu       sync.Mutex // held while a version is put in force
	adapters []adapter  // guarded by mu
}

// An adapter is an argument of Attach.
type adapter = func(*Version) (use func(), err error)

// A Version is one policy, prepared for requests. It is immutable, and a request keeps the version with which it began.
type Version struct {
	Policy  *policy.Policy   // never nil
	Callers *identity.Finder // finds the callers and client addresses of Policy

	ledger   *ledger.Map
	logger   *slog.Logger
	traffic  *telemetry.Traffic // nil for none
	routes   map[*policy.Route]*route
	replaced chan struct{} // closed when another version is in force

	schedulers *verdict.Schedulers       // shared by all versions
	overrides  atomic.Pointer[overrides] // a cache for currentOverrides
}

// New returns Rules with c.Policy in force. It reads the files of credentials that the policy names, and Run keeps them
// current. Errors wrap identity.ErrConfig.
func New(c Config) (*Rules, error) {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.FileLogger = cmp.Or(c.FileLogger, c.Logger)
	r := &Rules{config: c, running: make(chan struct{}, 1)}
	use, err := r.Prepare(c.Policy)
	if err != nil {
		return nil, err
	}
	r.config.Policy = nil
	use()
	return r, nil
}

// Current returns the version in force.
func (r *Rules) Current() *Version { return r.current.Load() }

// Attach adds an adapter that keeps state of its own for each version. The function prepare checks a version, and returns a
// function that makes the adapter use it, and that does not call r. Attach calls both for the version in force, and returns the
// error of prepare. An adapter is attached before the policy is first replaced, and stays for ever.
func (r *Rules) Attach(prepare func(*Version) (use func(), err error)) error {
	use, err := prepare(r.Current())
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.adapters = append(r.adapters, prepare)
	use()
	return nil
}

// Prepare checks p, which may be nil for a policy without routes. It returns a function that puts p in force for all later
// requests of all adapters. The error is that of the first adapter that cannot serve p, or one that New returns.
func (r *Rules) Prepare(p *policy.Policy) (use func(), err error) {
	v, err := r.newVersion(cmp.Or(p, &policy.Policy{}))
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	adapters := r.adapters
	r.mu.Unlock()
	uses := make([]func(), len(adapters))
	for i, prepare := range adapters {
		if uses[i], err = prepare(v); err != nil {
			return nil, err
		}
	}
	return sync.OnceFunc(func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, use := range uses {
			use()
		}
		if old := r.current.Swap(v); old != nil {
			close(old.replaced)
		}
	}), nil
}

// newVersion returns the version of p. It takes over the keys of the version in force where it can.
func (r *Rules) newVersion(p *policy.Policy) (*Version, error) {
	c := identity.Config{
		Identities: p.Identities, TrustedProxies: p.TrustedProxies, ClientHeader: p.ClientHeader, IPv6Bits: p.IPv6Bits, Logger: r.config.FileLogger,
		Ledger: r.config.Ledger,
	}
	if old := r.Current(); old != nil {
		c.Before = old.Callers
	}
	callers, err := identity.New(c)
	if err != nil {
		return nil, fmt.Errorf("identities: %w", err)
	}
	v := &Version{
		Policy: p, Callers: callers, ledger: r.config.Ledger, logger: r.config.Logger, traffic: r.config.Traffic,
		routes: map[*policy.Route]*route{}, replaced: make(chan struct{}), schedulers: &r.schedulers,
	}
	for _, one := range p.Routes {
		v.routes[one] = newRoute(one)
	}
	return v, nil
}

// Run keeps the credentials of the policy in force current until ctx ends, and returns nil. Every adapter's Run calls it, and one
// of the calls does the work at a time.
func (r *Rules) Run(ctx context.Context) error {
	select {
	case r.running <- struct{}{}:
		r.Follow(ctx, func(ctx context.Context, v *Version) {
			_ = v.Callers.Run(ctx) // it logs its own errors
		})
		<-r.running
	case <-ctx.Done():
	}
	return nil
}

// Follow calls work for the version in force, and for each later one, until ctx ends. The context of a call ends when its
// version is replaced, and the next call begins after it has returned.
func (r *Rules) Follow(ctx context.Context, work func(context.Context, *Version)) {
	for ctx.Err() == nil {
		v := r.Current()
		own, stop := context.WithCancel(ctx)
		var worker sync.WaitGroup
		worker.Go(func() { work(own, v) })
		select {
		case <-v.replaced:
		case <-ctx.Done():
		}
		stop()
		worker.Wait()
	}
}
