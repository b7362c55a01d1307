package server

import (
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/listener"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/internal/policy/xds"
	"github.com/noriahq/noria/internal/port/shed"
	"github.com/noriahq/noria/internal/watch"
	"github.com/noriahq/noria/transport/rls"
)

// rules runs Envoy's rate limit service with rules from a directory or an xDS control plane.
type rules struct {
	log         *slog.Logger
	service     *rls.Service
	files       *watch.Files      // nil with plane
	plane       *xds.Client       // nil with files
	publishHash func(hash uint64) // called at startup and after each change

	applied, rejected atomic.Uint64 // reload counts
	stale             atomic.Bool   // the last reload was rejected
	inUse             atomic.Pointer[descriptors.Rules]
}

// newRules returns a rate limit service without rules. For the argument, see rls.Config.Awaited.
func (s *Server) newRules(awaited bool) (*rules, error) {
	f := &s.Settings.RLS
	l := s.instrumented("rls")
	service, err := rls.New(rls.Config{
		Limiter: l, Meter: l, Ledger: s.Node.Ledger(), Traffic: s.Node.Traffic(),
		Headers: f.Headers, Costs: f.Costs, Awaited: awaited, Logger: s.log,
	})
	return &rules{log: s.log, service: service, publishHash: s.configHash.setRules}, err
}

// openRules loads --rls-config.
func (s *Server) openRules() (*rules, error) {
	r, err := s.newRules(false)
	if err != nil {
		return nil, err
	}
	r.files = s.Settings.RLS.Files(r.apply).Always()
	if err := r.files.Read(); err != nil {
		return nil, &cli.Exit{Status: cli.StatusUsage, Err: settings.WithIgnoreHint(err)}
	}
	s.log.Info("starting with rate limit rules", "domains", r.inUse.Load().Domains())
	return r, nil
}

// current returns the active rules, or nil. r may be nil.
func (r *rules) current() *descriptors.Rules {
	if r == nil {
		return nil
	}
	return r.inUse.Load()
}

func (r *rules) apply(read *descriptors.Rules, hash uint64) {
	for _, why := range read.LeftOut() {
		r.log.Warn("skipped a file without rate limits", "err", why)
	}
	r.service.Use(read)
	r.inUse.Store(read)
	r.publishHash(hash)
}

// routes returns the HTTP routes, if r is non-nil. Health checks are unauthenticated, as over gRPC.
func (r *rules) routes(l *limiter, access listener.Access) []listener.Route {
	if r == nil {
		return nil
	}
	return []listener.Route{
		{Path: rls.Path, Access: access, Entry: shed.RLS, Handler: r.service},
		{
			Path: rls.HealthPath, Access: listener.Anyone, Priority: listener.Exempt, AnyOrigin: true,
			Handler: rls.Health(func() bool { return l.Status().Ready }),
		},
	}
}

// run applies valid rule changes until ctx ends.
func (r *rules) run(ctx context.Context) error {
	if r.plane != nil {
		return r.plane.Run(ctx)
	}
	return r.files.Run(ctx, r.recordResult)
}

func (r *rules) recordResult(err error) {
	r.stale.Store(err != nil)
	if err != nil {
		r.rejected.Add(1)
		r.log.Error("rule reload failed; keeping the previous rate limit rules", "err", settings.WithIgnoreHint(err))
		return
	}
	r.applied.Add(1)
	r.log.Info("rate limit rules reloaded", "domains", r.inUse.Load().Domains())
}
