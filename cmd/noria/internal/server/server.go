// Package server runs a node: it opens its ports, reloads its files and stops it gracefully.
package server

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"runtime/debug"
	"syscall"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/listener"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/cmd/noria/internal/spendguard"
	"github.com/noriahq/noria/cmd/noria/internal/traces"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admin/console"
	"github.com/noriahq/noria/internal/admin/keys"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/port/reconnect"
	"github.com/noriahq/noria/internal/watch"
	"github.com/noriahq/noria/transport/auth"
	"github.com/noriahq/noria/transport/metrics"
	"github.com/noriahq/noria/transport/peer"
)

// A Server is one node with all its ports.
type Server struct {
	Settings   settings.Settings
	log        *slog.Logger
	policy     *policy.Policy // the policy at the start; nil for none
	Node       *cluster.Node
	peers      *peer.Transport
	Guards     *guards
	keys       *keys.Service // gossip keys
	stopping   chan struct{} // closed when readiness starts failing
	ending     chan struct{} // closed when the node accepts no more requests
	systemd    notifier
	Listeners  []listener.Server // client ports
	Admin      listener.Server
	admit      *admit.Rules // the active policy, for auth and gateway
	budgets    spendguard.Registry
	auth       *auth.Handler    // serves auth sub-requests
	gateway    *gateway.Gateway // nil for none
	startup    *startupQueue    // nil without a gateway
	callers    *callers.Service
	console    *console.Console
	reload     *reloader // nil without a configuration file
	rules      *rules    // rules of Envoy's rate limit service; nil for none
	configHash configHash
	hangup     <-chan struct{} // receives SIGHUP; may be nil
	files      watch.Group
	admission  admissionControl
	Host       listener.Host
	limiter    *limiter
	Declared   map[string]listener.Protocol // by port name; tests compare them with the manual
	decisions  *metrics.Decisions
	requests   *metrics.Requests
	Registry   *prometheus.Registry
	traces     *traces.Sender // nil for none
	running    chan struct{}  // closed by Run
	open       settings.Ports // bound addresses; see Addresses for peer and gossip
}

// New returns the node that s describes. Its ports are open, but it does not serve yet.
func New(s settings.Settings, log *slog.Logger) (*Server, error) {
	if err := s.Check(); err != nil {
		return nil, err
	}
	redirectStdLog(log)
	guard, err := LoadGuards(s, log)
	if err != nil {
		return nil, err
	}
	srv := &Server{
		Settings: s, log: log, Guards: guard, Declared: map[string]listener.Protocol{}, stopping: make(chan struct{}),
		ending: make(chan struct{}),
	}
	if err = s.State.Check(s.Role); err != nil {
		return nil, err
	}
	if err = srv.openTelemetry(); err != nil {
		return nil, err
	}
	if srv.Node, srv.peers, err = newNode(s, srv.configureNode, log); err != nil {
		srv.traces.Stop()
		if errors.Is(err, cluster.ErrStateDir) {
			return nil, cli.Usagef("--state: %w", err)
		}
		return nil, &cli.Exit{Status: cli.StatusUsage, Err: err}
	}
	if guard.mesh != nil {
		guard.mesh.OnChange(srv.peers.Renew)
	}
	err = errors.Join(Probe("gossip", s.Listen[settings.PortGossip], true),
		Probe("peer", s.Listen[settings.PortPeer], false), srv.openListeners())
	if err != nil {
		srv.closeListeners()
		srv.traces.Stop()
		_ = srv.Node.Close() // keep the first error
		return nil, err
	}
	return srv, nil
}

// configureNode adds the state directory and credentials.
func (s *Server) configureNode(p *peer.Config, c *cluster.Config) error {
	c.StateDir, c.StateEvery, c.StateSyncAlways = s.Settings.State.Dir(), s.Settings.State.Every, s.Settings.State.SyncsAlways()
	c.MembersFile = s.Settings.MembersFile()
	c.Trace = s.traces.Hop()
	c.RejectedReload = func() string { return rejectedReload(s.files.Rejected()) }
	return s.securePeers(p, c)
}

// newNode builds a node and its peer transport. configure, if non-nil, adjusts their configurations.
func newNode(
	s settings.Settings, configure func(*peer.Config, *cluster.Config) error, log *slog.Logger,
) (*cluster.Node, *peer.Transport, error) {
	seeds, find := s.Seeds()
	own, config := peer.Config{
		Listen: s.Listen[settings.PortPeer], Advertise: s.Advertise.Peer, Logger: log.With("node", s.Name),
	}, cluster.Config{
		Name:            s.Name,
		Version:         s.Version,
		Role:            s.Role,
		Holders:         s.Holders,
		FailureDomain:   s.Domain,
		Zone:            s.Zone,
		Label:           s.Label,
		Gossip:          s.Listen[settings.PortGossip],
		GossipAdvertise: s.Advertise.Gossip,
		Seeds:           seeds,
		FindSeeds:       find,
		SkipRefusing:    s.SkipsRefusing(),
		Alone:           s.Alone,
		MaxKeys:         s.MaxKeys,
		LimitKeys:       s.Bounds.LimitKeys,
		PeerWait:        s.PeerWait,
		HolderWait:      s.HolderWait,
		Fence:           s.Fence,
		ForgetAfter:     s.Forget,
		MoveRate:        s.MoveRate,
		Logger:          log,
	}
	if s.MaxKeys == 0 {
		boundKeys(&config, usableMemory(debug.SetMemoryLimit(-1), os.DirFS("/")))
	}
	if configure != nil {
		if err := configure(&own, &config); err != nil {
			return nil, nil, err
		}
	}
	transport, err := peer.New(own)
	if err != nil {
		return nil, nil, err
	}
	config.Transport = transport
	node, err := cluster.New(config)
	return node, transport, err
}

// openListeners opens the client and admin ports.
func (s *Server) openListeners() error {
	s.limiter = &limiter{
		Node: s.Node, stopping: s.stopping, nextExpiry: s.nextExpiry, admin: func() string { return s.open[settings.PortAdmin] },
	}
	s.limiter.rollsOutSecret = s.Settings.Guards.RollsOutSecret()
	s.admission.gate = s.newGate()
	b := &s.Settings.Bounds
	s.Host = listener.Host{
		Gate: s.admission.gate, Requests: s.requests, Traces: s.traces, Reconnector: reconnect.New(b.ConnAge),
		Reconnects: b.ConnAge > 0, Streams: b.Streams,
	}
	s.Guards.API.Rejections = func(protocol string) func(error) { return s.decisions.ErrorCounter(protocol, s.clientLimiter()) }
	var err error
	if s.policy, err = settings.PolicyOf(s.Settings); err != nil {
		return err
	}
	s.configHash.publish = s.Node.SetPolicy
	if s.admit, err = admit.New(admit.Config{Policy: s.policy, Logger: s.log}.At(s.Node)); err == nil {
		s.budgets.Node, s.budgets.Rules = s.Node, s.admit
		l := s.instrumented("auth")
		s.auth, err = auth.New(auth.Config{Rules: s.admit, Limiter: l, Meter: l, Logger: s.log})
	}
	if err != nil {
		return &cli.Exit{Status: cli.StatusUsage, Err: err}
	}
	if s.Settings.RLS.Dir != "" {
		if s.rules, err = s.openRules(); err != nil {
			return err
		}
	}
	if err = s.followControlPlane(); err != nil {
		return err
	}
	if s.callers, err = callers.New(callers.Config{Node: s.Node, Rules: s.admit, Descriptors: s.rules.current}); err != nil {
		return err
	}
	if s.console, err = console.New(console.Config{
		Node: consoleNode{s.Node, s.clientLimiter()}, Admin: s.Guards.Admin.SeesKeys, Logger: s.log.With("node", s.Settings.Name),
	}); err != nil {
		return err
	}
	s.publishPolicy(s.Settings, s.policy)
	var errs []error
	for id, declare := range s.Protocols() {
		if addr := s.Settings.Listen[id]; declare != nil && addr != "" {
			s.open[id], err = s.OpenPort(settings.PortTable()[id], addr, declare)
			errs = append(errs, err)
		}
	}
	errs = append(errs, s.openEnvoyCompatPorts())
	if err := errors.Join(errs...); err != nil {
		return err
	}
	s.Node.SetClientAddr(s.open[settings.PortGRPC])
	return nil
}

// Run serves until ctx ends or an error occurs, and then stops gracefully. It must be called only once.
func (s *Server) Run(ctx context.Context) error {
	close(s.running)
	defer s.Node.Close()
	own, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	g, failed := errgroup.WithContext(own)
	g.Go(func() error { return runError(s.Node.Run(failed)) })
	for _, d := range append([]listener.Server{s.Admin}, s.Listeners...) {
		g.Go(func() error { return d.Serve(d.Listener) })
	}
	s.startBackground(failed, g)
	g.Go(func() error {
		select {
		case <-ctx.Done():
		case <-failed.Done():
		}
		defer stop()
		return s.leave(failed)
	})
	return g.Wait()
}

func (s *Server) startBackground(ctx context.Context, g *errgroup.Group) {
	ctx = s.files.Context(ctx)
	g.Go(func() error { return s.onHangup(ctx) })
	g.Go(func() error { return s.systemd.watch(ctx, func() { s.Node.Status() }) })
	g.Go(func() error { return s.Guards.run(ctx) })
	g.Go(func() error { return s.warnExpiring(ctx) })
	g.Go(func() error { return s.admit.Run(ctx) })
	g.Go(func() error { return s.budgets.Run(ctx) })
	g.Go(func() error { return s.admission.gate.Run(ctx) })
	for _, l := range s.admission.listeners {
		g.Go(func() error { return l.Run(ctx) }) // closes connections of clients that accept no data
	}
	if s.Settings.Bounds.ConnAge > 0 {
		g.Go(func() error { return s.rebalanceClients(ctx) })
	}
	if s.gateway != nil {
		g.Go(func() error { return s.gateway.Run(ctx) })
		g.Go(func() error { s.startup.run(s.Node.Ready(), s.stopping); return nil })
	}
	if s.reload != nil {
		g.Go(func() error { return s.reload.run(ctx, s) })
	}
	if s.rules != nil {
		g.Go(func() error { return s.rules.run(ctx) })
	}
}

// runError adds an exit status to err.
func runError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, cluster.ErrNameTaken), errors.Is(err, cluster.ErrMismatch), errors.Is(err, cluster.ErrConfig),
		errors.Is(err, syscall.EADDRINUSE):
		return &cli.Exit{Status: cli.StatusUsage, Err: err}
	}
	return &cli.Exit{Status: cli.StatusFailed, Err: err}
}
