// Package noria shares rate limits between the instances of a service, without a separate server.
// It is the only import that a service needs:
//
//	fleet, err := noria.Start(ctx, noria.Config{Join: []string{"dns://orders-gossip:7946"}, Label: "orders", Secret: secret})
//	limits, err := fleet.NewMiddleware(noria.MiddlewareConfig{Rules: []noria.Rule{{Name: "ip", Limit: "100/m", Key: noria.ByIP()}}})
//	err = http.ListenAndServe(":8080", limits.HTTP(mux))
//
// Most services need only these names:
//   - [Start] joins the cluster, and [Fleet.Close] leaves it.
//   - [Rule] is a limit on HTTP requests and gRPC calls, keyed by [ByIP] or your own function.
//   - [Fleet.NewMiddleware] applies rules. The [Middleware] also looks up, resets and blocks keys.
//   - [Fleet.NamedLimiter] limits other work, such as logins and jobs.
//   - [Fleet.NamedScheduler] queues calls to an upstream with limited capacity.
//   - [Fleet.Health] reports problems.
//
// # Discovery
//
// All instances can share one Config. Join has the address of one, or a DNS name for all. A node
// that finds no others starts the cluster.
//   - One machine: Join "127.0.0.1:7946". The first process takes that port, and later ones join
//     from free ports.
//   - Several machines: Join "10.0.0.1:7946" and "10.0.0.2:7946". A new node needs one live peer,
//     so the first two wait for each other.
//   - Kubernetes: Join "dns://orders-gossip:7946", a headless Service with
//     publishNotReadyAddresses: true. Name defaults to the pod's name.
//
// Without Join, a node starts its own cluster, which others can join at Fleet.Addr.
//
// Beyond one machine, nodes need Config.Secret, which encrypts and authenticates their traffic.
package noria

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"syscall"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport/noria/internal/simulated"
	"github.com/noriahq/noria/transport/peer"
)

// Config configures Start. The zero value starts a single node that local processes can join.
type Config struct {
	// Name is the node's unique ID, 1 to 128 bytes, preferably stable across restarts. Default: the
	// name saved in StateDir, or else the host name, with a random suffix if it could collide or will
	// be saved.
	Name string

	// Join lists seeds, which may include this node: HOST:PORT, dns://NAME:PORT, srv://NAME or
	// file://PATH; see discover.Parse. Default: start a new cluster.
	Join []string

	// Listen is the gossip HOST:PORT, for UDP and TCP. Port 0 picks a free one. The default port is
	// Join's, else 7946, or a free one if taken. The default host is 127.0.0.1, or all addresses if
	// Join names another machine.
	Listen string

	// PeerPort is the TCP port for forwarded checks. Firewalls must allow it and Listen. Default: a
	// new free port at each start.
	PeerPort int

	// Label is the cluster name, at most 64 bytes. Only nodes with the same label join, so use one
	// per service. Default: "noria".
	Label string

	// StateDir optionally persists buckets across a full-cluster restart. Each instance needs its
	// own directory, which also keeps its Name.
	StateDir string

	// Secret encrypts gossip and enables mutual TLS between nodes. Give all nodes the same random
	// value of at least 32 characters, as from "openssl rand -hex 32". To rotate, list up to 16,
	// separated by white space: the first is used, and all are accepted. Node.GossipKeyring and
	// Peers' credentials override it for their ports. Start fails with ErrConfig if a port that other
	// machines can reach has no such protection, for which TLS must require a client certificate.
	Secret string

	// SecretMode adds a Secret to a running cluster in three rollouts: "accept" still sends
	// plaintext, "use" encrypts but accepts plaintext, and "require" rejects it. It requires
	// Secret. Default: "require".
	SecretMode string

	// Insecure lets a node start without a Secret although other machines can reach it. Any of them
	// can then join and reset limits. Use it in an isolated network, or until SecretMode has added a
	// Secret to a running cluster. It does not weaken a Secret.
	Insecure bool

	// StartWait is Start's readiness timeout. Default: 30s.
	StartWait time.Duration

	// Logger receives the node's log. Default: warnings and errors go to slog.Default().
	Logger *slog.Logger

	// Node has advanced settings, such as Zone and MaxKeys. Start sets Name, Gossip, Seeds,
	// FindSeeds, Transport and Logger. Role defaults to cluster.RoleAuto, which elects a subset as
	// holders above seven nodes.
	Node cluster.Config

	// Peers configures node-to-node requests, such as credentials or a Mount on the service's
	// server. Start sets Logger. Default: a free port on Listen's host.
	Peers peer.Config
}

const defaultStartWait = 30 * time.Second

// aloneAfter is the default of cluster.Config.AloneAfter: how long a node looks for peers before it
// starts its own cluster. With the last attempt and the election, the node serves within 15 s.
const aloneAfter = 7 * time.Second

var errStartTimeout = errors.New("Config.StartWait has elapsed")

// Start starts a node and waits until it is ready. If Join's DNS name or file lists no running
// peer, as in a first rollout, the node serves alone within 15 s and keeps looking; see
// cluster.Config.AloneAfter.
//
// The node leaves when ctx ends or Close is called, so ctx is not a timeout: use Config.StartWait.
// Using the Fleet after ctx ends logs an error, and within a minute each limit follows its Outage
// mode. If ctx is from signal.NotifyContext, requests that finish after the signal are expected, so the
// error is logged only for a use over a minute later.
//
// Start fails if the node does, or if ctx or StartWait ends first. Errors wrap those of package
// cluster, such as cluster.ErrNameTaken, and context.Cause(ctx). If the node has stopped trying, they
// also wrap ErrStopped, and the service should exit. After other errors, such as ErrNoSeed at the end of
// StartWait, the node keeps joining in the background, and the service may continue while it watches
// Fleet.Done. Until that node is ready, another Start on the same port replaces it.
//
// The Fleet is never nil, and applies each limit's Outage mode after an error. Always call Close.
//
// Real sockets would stop a testing/synctest clock, so there Start fails with cluster.ErrConfig
// unless Node.GossipTransport is set. Use package noriatest instead.
func Start(ctx context.Context, c Config) (_ *Fleet, err error) {
	c.StartWait = cmp.Or(c.StartWait, defaultStartWait)
	log := newLog(c.Logger)
	f := newFleet(log.logger())
	defer func() {
		if f.run == nil {
			err = stopped(cmp.Or(err, cluster.ErrClosed))
		}
		f.startErr = err
	}()
	options, err := c.listenOptions()
	if err != nil {
		return f, err
	}
	if c, err = c.withShorthands(); err != nil {
		return f, err
	}
	if c, err = c.withSecret(); err != nil {
		return f, err
	}
	isNameSaved := false
	if c.Name == "" {
		c.Name = c.savedName()
		isNameSaved = c.Name != ""
	}
	// This does not warn in log, whose last warning explains a failed start.
	if err := c.configAt(options[0], newLog(c.Logger)).checkExposed(); err != nil {
		return f, err
	}
	if c.Node.GossipTransport == nil && simulated.Clock() {
		return f, fmt.Errorf("%w: real sockets stop the clock of a synctest bubble: use noriatest.Start", cluster.ErrConfig)
	}
	waiting, cancel := context.WithTimeoutCause(ctx, c.StartWait, errStartTimeout)
	defer cancel()
	err = f.startAtFirstFree(waiting, c, options, log)
	switch {
	case !errors.Is(err, cluster.ErrNameTaken):
	case isNameSaved:
		err = fmt.Errorf("%w; this name is saved in the state directory: stop that node first, or use an empty directory, which gets a unique name", err)
	case c.Name == "" && c.opensOwnPorts(): // another container has this host name
		c.Name = newName(true)
		err = f.startAtFirstFree(waiting, c, options, log)
	}
	if f.run == nil {
		if ctx.Err() != nil {
			f.canceled.Store(newCancellation(ctx, f.log))
		}
		return f, err
	}
	if err != nil {
		go f.awaitJoin(ctx)
	}
	context.AfterFunc(ctx, func() { f.linger(newCancellation(ctx, f.log)) }) //nolint:contextcheck // ctx has ended
	return f, err
}

// startAtFirstFree is start with the first of options whose port is free.
func (f *Fleet) startAtFirstFree(ctx context.Context, c Config, options []listenOption, log *warningLog) (err error) {
	for _, at := range options {
		if err = f.start(ctx, c.configAt(at, log), log); !errors.Is(err, syscall.EADDRINUSE) {
			break
		}
	}
	return err
}

// opensOwnPorts reports whether a second node can start from c, after the first has closed its ports.
func (c Config) opensOwnPorts() bool {
	return c.Node.GossipTransport == nil && c.Peers.Listener == nil && c.Peers.Mount == nil
}

// start starts a node and waits for readiness. It sets f.run if the node keeps running.
func (f *Fleet) start(ctx context.Context, c Config, log *warningLog) error {
	joining.closeConflicting(c) //nolint:contextcheck // their contexts are not this one
	transport, err := peer.New(c.Peers)
	if err != nil {
		return fmt.Errorf("%w: %w", cluster.ErrConfig, err)
	}
	c.Node.Transport, c.Node.Role = transport, cmp.Or(c.Node.Role, cluster.RoleAuto)
	c.Node.AloneAfter, c.Node.Program = cmp.Or(c.Node.AloneAfter, aloneAfter), cmp.Or(c.Node.Program, defaultProgram())
	r := &nodeRun{peers: transport, ended: make(chan struct{})}
	node, err := cluster.New(c.Node)
	if errors.Is(err, cluster.ErrStateDir) {
		return fmt.Errorf("StateDir: %w", err)
	}
	if err != nil {
		return err
	}
	r.node = node
	go r.serve(context.WithoutCancel(ctx), c.Node.Logger)
	select {
	case <-node.Ready():
		f.run = r
		f.wasReady.Store(true)
		return nil
	case <-r.ended:
		return r.err
	case <-ctx.Done():
	}
	status := node.Status()
	err = fmt.Errorf("node %q is not ready: %w", c.Node.Name, context.Cause(ctx))
	switch joinErr := node.JoinErr(); {
	case len(status.Members)+len(status.Problems) > 0 || len(c.Join) == 0:
		err = fmt.Errorf("%w%s", err, log.last())
	case errors.Is(joinErr, cluster.ErrNoSeed):
		err = fmt.Errorf("%w: %w", err, joinErr)
	default:
		err = fmt.Errorf("%w: %w: no response yet from %s", err, cluster.ErrNoSeed, strings.Join(c.Join, ", "))
	}
	// a member with a wrong address or certificate would disturb the others
	if errors.Is(err, errStartTimeout) && len(status.Problems) == 0 {
		f.run = r
		joining.add(r, c)
		return fmt.Errorf("%w; each limit follows its outage mode while it keeps joining", err)
	}
	r.leave(startLeaveTimeout) //nolint:contextcheck // ctx has ended
	_ = r.end()
	return err
}
