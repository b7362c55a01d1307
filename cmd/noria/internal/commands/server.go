package commands

import (
	"context"
	"errors"
	"log/slog"
	"syscall"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/snapshot"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/transport/auth"
	"github.com/noriahq/noria/transport/console"
	"github.com/noriahq/noria/transport/gateway"
	"github.com/noriahq/noria/transport/keys"
	"github.com/noriahq/noria/transport/metrics"
	"github.com/noriahq/noria/transport/peer"
	"github.com/noriahq/noria/transport/reconnect"
	"github.com/noriahq/noria/transport/traces"
	"github.com/noriahq/noria/transport/watch"
)

// A server is one node with all its ports.
type server struct {
	settings settings
	log      *slog.Logger
	policy   *policy.Policy // the policy at the start; nil for none
	node     *cluster.Node
	peers    *peer.Transport
	locks    *locks
	keys     *keys.Service // of gossip
	stopping chan struct{} // closed when the node is no longer ready for new work
	ending   chan struct{} // closed when the node accepts no more requests
	state    *snapshot.Dir // nil for none
	systemd  notifier
	front    []door // the ports for clients
	admin    door
	auth     *auth.Handler    // answers sub-requests
	gateway  *gateway.Gateway // nil for none
	console  *console.Console
	reload   *reloader       // nil without a configuration file
	rules    *rules          // rules of Envoy's rate limit service; nil for none
	inForce  inForce         // the hashes of policy and rules
	hangup   <-chan struct{} // receives SIGHUP; may be nil
	files    watch.Group
	intake   intake // limits connections and requests
	host     Host   // applies to all ports
	limiter  *limiter
	declared map[string]Protocol // by the name of the port; tests compare them with the manual
	decided  *metrics.Decisions
	requests *metrics.Requests
	registry *prometheus.Registry
	traces   *traces.Sender // nil for none
	running  chan struct{}  // closed by run
	open     ports          // actual addresses; those of peer and gossip are set after node.Opened
}

// newServer returns the node that s describes. Its ports are open, but it does not serve yet.
func newServer(s settings, log *slog.Logger) (*server, error) {
	if err := s.check(); err != nil {
		return nil, err
	}
	takeLibraryLog(log)
	guard, err := openLocks(s, log)
	if err != nil {
		return nil, err
	}
	srv := &server{settings: s, log: log, locks: guard, declared: map[string]Protocol{}, stopping: make(chan struct{}), ending: make(chan struct{})}
	if srv.state, err = s.saves.open(s.name, s.label, s.role); err != nil {
		return nil, err
	}
	if err = srv.openTelemetry(); err != nil {
		srv.closeState()
		return nil, err
	}
	if srv.node, srv.peers, err = newNode(s, srv.prepared, log); err != nil {
		srv.traces.Stop()
		srv.closeState()
		return nil, &cli.Exit{Status: cli.StatusUsage, Err: err}
	}
	if guard.mesh != nil {
		guard.mesh.OnChange(srv.peers.Renew)
	}
	err = errors.Join(probe("gossip", s.listen[portGossip], true), probe("peer", s.listen[portPeer], false), srv.openDoors())
	if err != nil {
		srv.closeDoors()
		srv.traces.Stop()
		srv.closeState()
		return nil, err
	}
	return srv, nil
}

// prepared adds the server's guards and its directory for state to the configuration of a node.
func (s *server) prepared(p *peer.Config, c *cluster.Config) {
	s.guarded(p, c)
	c.State, c.StateEvery = s.state, s.settings.saves.every
	c.Known = s.settings.membersFile()
	c.Trace = s.traces.Hop()
}

func (s *server) closeState() {
	if s.state != nil {
		_ = s.state.Close() // all saves are complete
	}
}

// newNode returns the node that s describes, and its transport to other nodes. The function guard, which may be nil, adds TLS and
// encryption to the configurations of both.
func newNode(s settings, guard func(*peer.Config, *cluster.Config), log *slog.Logger) (*cluster.Node, *peer.Transport, error) {
	seeds, find := s.seeds()
	own, config := peer.Config{Listen: s.listen[portPeer], Advertise: s.advertise.peer, Logger: log.With("node", s.name)}, cluster.Config{
		Name:            s.name,
		Version:         s.version,
		Role:            s.role,
		Holders:         s.holders,
		FailureDomain:   s.domain,
		Label:           s.label,
		Gossip:          s.listen[portGossip],
		GossipAdvertise: s.advertise.gossip,
		Seeds:           seeds,
		FindSeeds:       find,
		SkipRefusing:    s.skipsRefusing(),
		Alone:           s.alone,
		MaxKeys:         s.maxKeys,
		LimitKeys:       s.bounds.limitKeys,
		PeerWait:        s.peerWait,
		HolderWait:      s.holderWait,
		Fence:           s.fence,
		ForgetAfter:     s.forget,
		MoveRate:        s.moveRate,
		Logger:          log,
	}
	if guard != nil {
		guard(&own, &config)
	}
	transport, err := peer.New(own)
	if err != nil {
		return nil, nil, err
	}
	config.Transport = transport
	node, err := cluster.New(config)
	return node, transport, err
}

// openDoors opens the ports for clients, and the admin port.
func (s *server) openDoors() error {
	s.limiter = &limiter{Node: s.node, stopping: s.stopping, nextEnd: s.nextEnd, admin: func() string { return s.open[portAdmin] }}
	s.intake.gate = s.newGate()
	b := &s.settings.bounds
	s.host = Host{Gate: s.intake.gate, Requests: s.requests, Traces: s.traces, Asker: reconnect.New(b.connAge), Renews: b.connAge > 0, Streams: b.streams}
	s.locks.api.Refusals = func(protocol string) func(error) { return s.decided.ErrorCounter(protocol, s.limiter) }
	var err error
	if s.policy, err = policyOf(s.settings); err != nil {
		return err
	}
	s.inForce.say = s.node.SetPolicy
	subRequests := auth.Config{Policy: s.policy, Limiter: s.counted("auth"), Logger: s.log}
	if proxies(s.policy) {
		subRequests.FileLogger = slog.New(slog.DiscardHandler) // the gateway reads the same files, and logs the same errors
	}
	if s.auth, err = auth.New(subRequests); err != nil {
		return &cli.Exit{Status: cli.StatusUsage, Err: err}
	}
	if s.settings.rls.dir != "" {
		if s.rules, err = openRules(s.settings.rls, s.counted("rls"), s.inForce.useRules, s.log); err != nil {
			return err
		}
	}
	if err = s.followPlane(); err != nil {
		return err
	}
	if s.console, err = console.New(console.Config{Node: s.node, Admin: s.locks.admin.SeesKeys, Logger: s.log.With("node", s.settings.name)}); err != nil {
		return err
	}
	s.goBy(s.policy)
	var wrong []error
	for id, declare := range s.protocols() {
		if addr := s.settings.listen[id]; declare != nil && addr != "" {
			s.open[id], err = s.openPort(portTable()[id], addr, declare)
			wrong = append(wrong, err)
		}
	}
	wrong = append(wrong, s.openStandIn())
	if err := errors.Join(wrong...); err != nil {
		return err
	}
	s.node.SetClientAddr(s.open[portGRPC])
	return nil
}

// run serves until ctx ends or an error occurs, and then stops gracefully. It must be called only once.
func (s *server) run(ctx context.Context) error {
	close(s.running)
	defer s.closeState()
	own, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	g, failed := errgroup.WithContext(own)
	g.Go(func() error { return runError(s.node.Run(failed)) })
	for _, d := range append([]door{s.admin}, s.front...) {
		g.Go(func() error { return d.serve(d.listener) })
	}
	s.attend(failed, g)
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

// attend starts the node's background work in g. It ends with ctx.
func (s *server) attend(ctx context.Context, g *errgroup.Group) {
	ctx = s.files.Context(ctx)
	g.Go(func() error { return s.onHangup(ctx) })
	g.Go(func() error { return s.systemd.watch(ctx, func() { s.node.Status() }) })
	g.Go(func() error { return s.locks.run(ctx) })
	g.Go(func() error { return s.remind(ctx) })
	g.Go(func() error { return s.auth.Run(ctx) })
	g.Go(func() error { return s.intake.gate.Run(ctx) })
	for _, l := range s.intake.listeners {
		g.Go(func() error { return l.Run(ctx) }) // closes connections of clients that accept no data
	}
	if s.settings.bounds.connAge > 0 {
		g.Go(func() error { return s.askAfterChanges(ctx) })
	}
	if s.gateway != nil {
		g.Go(func() error { return s.gateway.Run(ctx) })
	}
	if s.reload != nil {
		g.Go(func() error { return s.reload.run(ctx, s) })
	}
	if s.rules != nil {
		g.Go(func() error { return s.rules.run(ctx) })
	}
}

// runError returns err, which ended a node, with its exit status.
func runError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, cluster.ErrNameTaken), errors.Is(err, cluster.ErrMismatch), errors.Is(err, cluster.ErrConfig), errors.Is(err, syscall.EADDRINUSE):
		return &cli.Exit{Status: cli.StatusUsage, Err: err}
	}
	return &cli.Exit{Status: cli.StatusFailed, Err: err}
}
