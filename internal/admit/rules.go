// Package admit holds the current policy, and takes a request from its credentials to a verdict.
// Its adapters (the gateway, and packages auth and rules) only read requests and write responses.
//
// Each adapter creates its own Rules by default. Adapters that share Rules also share API keys and
// key sets, and reload atomically.
package admit

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/policy"
)

// Config configures Rules.
type Config struct {
	// Policy is the initial policy. Default: no routes.
	Policy *policy.Policy

	// Ledger has the overrides, grants and API keys set at run time: see cluster.Node.Ledger. Default: none.
	Ledger *ledger.Map

	// Traffic records requests, rejections and callers' tiers: see cluster.Node.Traffic. Default: none.
	Traffic *telemetry.Traffic

	// Logger logs conditions that cannot be decided. Default: no log.
	Logger *slog.Logger

	// FileLogger logs reloads of credential files, fetches of key sets, and warnings about callers. Default: Logger.
	FileLogger *slog.Logger
}

// At returns c with the Ledger and Traffic of node, unless that is nil.
func (c Config) At(node *cluster.Node) Config {
	if node != nil {
		c.Ledger, c.Traffic = node.Ledger(), node.Traffic()
	}
	return c
}

// Rules hold the current policy. They are safe for concurrent use.
type Rules struct {
	config  Config
	current atomic.Pointer[Version]
	running chan struct{} // has an element while Run works

	schedulers verdict.Schedulers

	mu       sync.Mutex // held while a version is activated
	adapters []adapter  // guarded by mu
}

type adapter = func(*Version) (use func(), err error)

// A Version is an immutable, prepared policy. A request keeps the one that it began with.
type Version struct {
	Policy  *policy.Policy   // never nil
	Callers *identity.Finder // finds the callers and client addresses of Policy

	ledger   *ledger.Map
	logger   *slog.Logger
	traffic  *telemetry.Traffic // nil for none
	routes   map[*policy.Route]*route
	replaced chan struct{} // closed when another version is activated

	schedulers *verdict.Schedulers       // shared by all versions
	overrides  atomic.Pointer[overrides] // a cache for currentOverrides
}

// New returns Rules for c.Policy. It reads the credential files, which Run keeps current. Errors
// wrap identity.ErrConfig.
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

// Current returns the active version.
func (r *Rules) Current() *Version { return r.current.Load() }

// Attach permanently adds an adapter with per-version state, before the first reload. prepare
// validates a version, and returns a function that activates it and must not call r. Attach calls
// both for the current version.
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

// Prepare validates p (nil means no routes), and returns a function that activates it in all
// adapters. The error is an adapter's, or as from New.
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

// newVersion reuses the current version's keys where it can.
func (r *Rules) newVersion(p *policy.Policy) (*Version, error) {
	c := identity.Config{
		Identities: p.Identities, TrustedProxies: p.TrustedProxies, ClientHeader: p.ClientHeader, IPv6Bits: p.IPv6Bits,
		Logger: r.config.FileLogger,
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

// Run reloads credentials until ctx ends, and returns nil. Of concurrent calls, one does the work.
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

// Follow calls work for the current and each later version in sequence, until ctx ends. A call's
// context ends when its version is replaced.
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
