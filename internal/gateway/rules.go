package gateway

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/gateway/upstream"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

// rules is a policy with its runtime state.
type rules struct {
	*admit.Version
	logger   *slog.Logger
	backends map[*policy.Route]*backend

	keyFiles map[string]*upstreamKey // by path
	mounts   plugin.Mounts

	headerBound int64 // the server's, in bytes
}

// A backend is a route with its runtime state.
type backend struct {
	route     *policy.Route
	upstreams *upstream.Tracker
	transport *connections
	key       *upstreamKey // nil for none
	proxy     *httputil.ReverseProxy
	grpcProxy *httputil.ReverseProxy
	shed      shedCache

	ownKeys map[string]*upstreamKey // by upstream name; nil for upstreams that use key

	maxDuration atomic.Int64 // decaying maximum of how long reservations were held, in nanoseconds
}

// recordDuration updates maxDuration. Concurrent updates may be lost.
func (s *backend) recordDuration(d time.Duration) {
	longest := int64(d)
	if was := s.maxDuration.Load(); longest < was {
		longest = was - (was-longest)/16
	}
	s.maxDuration.Store(longest)
}

// prepareRules returns a function that activates v. It reads files but opens no connections.
func (g *Gateway) prepareRules(v *admit.Version) (use func(), err error) {
	p := v.Policy
	if len(p.Routes) == 0 {
		return nil, fmt.Errorf("%w: the policy has no routes, so there is nothing to forward", ErrConfig)
	}
	r := &rules{
		Version: v, logger: g.config.Logger, backends: make(map[*policy.Route]*backend, len(p.Routes)), keyFiles: map[string]*upstreamKey{},
	}
	r.headerBound = g.rules.Load().headerBoundFor(p)
	previous := g.rules.Load().trackers()
	r.mounts.Routes = map[*policy.Route]plugin.Begin{}
	for _, route := range p.Routes {
		r.mounts.Routes[route] = plugin.BeginPlain
		if len(route.Upstreams) == 0 {
			return nil, fmt.Errorf("%w: route %s has no upstreams", ErrConfig, route.Name)
		}
		if route.MaxHeader > r.headerBound {
			return nil, fmt.Errorf("%w: route %s has a max_header of %d bytes, but the gateway started with room for %d; restart it to allow more",
				ErrConfig, route.Name, route.MaxHeader, r.headerBound)
		}
		if r.backends[route], err = newBackend(g.config, route, previous[route.Name]); err != nil {
			return nil, err
		}
		if err := r.openKeys(r.backends[route]); err != nil {
			return nil, fmt.Errorf("%w: route %s: %w", ErrConfig, route.Name, err)
		}
	}
	for _, one := range g.plugins {
		if err := one.Mount(v, &r.mounts); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrConfig, err)
		}
	}
	return func() {
		for _, old := range g.rules.Swap(r).trackers() {
			old.Retire()
		}
	}, nil
}

// trackers returns the upstreams by route name. r may be nil.
func (r *rules) trackers() map[string]*upstream.Tracker {
	if r == nil {
		return nil
	}
	all := make(map[string]*upstream.Tracker, len(r.backends))
	for route, s := range r.backends {
		all[route.Name] = s.upstreams
	}
	return all
}

// newBackend continues the upstreams' state from previous, which may be nil.
func newBackend(c Config, route *policy.Route, previous *upstream.Tracker) (_ *backend, err error) {
	s := &backend{route: route, ownKeys: map[string]*upstreamKey{}}
	if s.transport, err = newConnections(c, route); err != nil {
		return nil, err
	}
	s.upstreams = upstream.NewTracker(upstream.Config{
		Route: route, Connect: s.transport.connect, NewCheck: s.newHealthCheck, Resolve: c.Resolve, ResolveEvery: c.intervals.resolve, Logger: c.Logger,
		Target: func(r *http.Request, to *upstream.Server) *http.Request {
			out := s.requestFor(r, to.URL)
			s.setOwnHeaders(out, to)
			return out
		},
	}, previous)
	s.proxy = newProxy(c, s)

	// A timed flush can send the headers of a response without messages before its end. They hold the
	// status, which clients accept only with that end. Streams are flushed regardless.
	s.grpcProxy = new(*s.proxy)
	s.grpcProxy.FlushInterval = 0
	return s, nil
}

func (s *backend) proxyFor(r *http.Request) http.Handler {
	if problem.IsGRPC(r) {
		return s.grpcProxy
	}
	return s.proxy
}

func (r *rules) run(ctx context.Context) {
	var children sync.WaitGroup
	for _, task := range r.mounts.Tasks {
		children.Go(func() { task(ctx) })
	}
	for path, k := range r.keyFiles {
		children.Go(func() { k.run(ctx, path, r.logger) })
	}
	for _, s := range r.backends {
		children.Go(func() { s.upstreams.Run(ctx) })
		if pair := s.transport.clientCert; pair != nil {
			children.Go(func() { _ = pair.Run(ctx) }) // logs its own errors
		}
	}
	children.Wait()
}

func formatID(n uint64) string { return strconv.FormatUint(n, 36) }
