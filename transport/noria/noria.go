// Package noria shares rate limits between the instances of a service, without a separate server. It is the only import that a
// service needs:
//
//	fleet, err := noria.Start(ctx, noria.Config{Join: []string{"dns://orders-gossip:7946"}, Label: "orders", PeerPort: 7947})
//	limits, err := fleet.NewMiddleware(noria.MiddlewareConfig{Rules: []noria.Rule{{Name: "ip", Limit: "100/m", Key: noria.ByIP()}}})
//	err = http.ListenAndServe(":8080", limits.HTTP(mux))
//
// Rules limit HTTP requests and gRPC calls. For other work, such as logins and jobs, see Fleet.NamedLimiter, Fleet.NamedSlots and
// Fleet.NamedScheduler.
//
// # How nodes find each other
//
// All instances of a service can have the same Config. Join contains the address of one of them, or a DNS name with
// the addresses of all. A node that finds no other node there is the first one.
//
//   - On one machine: Join "127.0.0.1:7946". The first process takes that port, and the next ones join it from free ports.
//   - On several machines: Join "10.0.0.1:7946" and "10.0.0.2:7946". A new node needs one other node that is up, so the first
//     two wait for each other.
//   - In Kubernetes: Join "dns://orders-gossip:7946", where orders-gossip is a headless Service with publishNotReadyAddresses: true, and
//     Name is the pod's name, which is the default.
//
// Without Join a node is the first of a fleet of its own, and others can join it at Fleet.Addr. Two processes without
// Join share nothing.
//
// Set Config.Secret to encrypt and authenticate the traffic between nodes. Without it, any process that reaches a node can
// join the fleet and reset limits.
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
	"github.com/noriahq/noria/cluster/snapshot"
	"github.com/noriahq/noria/transport/noria/internal/simulated"
	"github.com/noriahq/noria/transport/peer"
)

// Config configures Start. The zero value starts a fleet of one node, which others on the same machine can join.
type Config struct {
	// Name is the node's ID: 1 to 128 bytes, unique in the fleet, and preferably the same after a restart. Default:
	// the host name. If the node has no fixed port, the process ID is appended, so that two processes on one machine
	// have different names.
	Name string

	// Join contains the addresses of other nodes: HOST:PORT, dns://NAME:PORT, srv://NAME or file://PATH; see
	// discover.Parse. The node itself may be among them. Default: none, and the node is the first of a fleet of its
	// own.
	Join []string

	// Listen is the HOST:PORT for gossip, over UDP and TCP. Port 0 picks a free one. Default: the port in Join, or
	// 7946 if Join has none, or a free one if that port is in use. The default host is 127.0.0.1 if Join has no
	// address of another machine, and else all addresses.
	Listen string

	// PeerPort is the TCP port on which nodes forward checks to each other. A firewall has to pass it, like the port of Listen. Default:
	// a free port, which differs after each start.
	PeerPort int

	// Label is the name of the cluster, at most 64 bytes. Nodes with different labels never join each other, so give each service its
	// own. Default: "noria".
	Label string

	// StateDir is a directory in which the node saves its buckets, so that they survive a restart of all instances. Each instance needs
	// its own directory, and the same Name after a restart. Default: nothing is saved.
	StateDir string

	// Secret encrypts gossip and enables mutual TLS between nodes. It is a random value of at least 32 characters, such as the
	// output of "openssl rand -hex 32", and the same on all nodes. For rotation, separate up to 16 values by white space: the
	// first is used, and all are accepted. Node.GossipKeyring and the credentials in Peers each replace it for their port.
	// Default: none, and a node that other machines can reach logs a warning.
	Secret string

	// SecretMode adds a Secret to a running fleet in three rollouts: "accept" still sends plaintext, "use" encrypts but still
	// accepts plaintext, and "require" rejects it. Setting it without a Secret is an error. Default: "require".
	SecretMode string

	// StartWait is the longest that Start waits for the node to be ready. Default: 30s.
	StartWait time.Duration

	// Logger receives the node's log. Default: warnings and errors go to slog.Default().
	Logger *slog.Logger

	// Node has all other settings of the node, such as Zone and MaxKeys. Start sets Name, Gossip, Seeds, FindSeeds, Transport and
	// Logger. The default of Role is cluster.RoleAuto, with which a fleet of more than seven nodes chooses some as its holders.
	Node cluster.Config

	// Peers has the settings for requests between nodes, such as credentials, or a Mount on a server that the service
	// has. Default: a free port at the host of Listen. Start sets Logger.
	Peers peer.Config
}

// defaultWait is the default of Config.StartWait.
const defaultWait = 30 * time.Second

// aloneAfter is the default of cluster.Config.AloneAfter. With the last attempt and the election, the node serves within 15 s.
const aloneAfter = 7 * time.Second

// errSlow is the reason that Start reports when Config.StartWait passes before its context ends.
var errSlow = errors.New("Config.StartWait has elapsed")

// Start starts a node and returns when it is ready. If Join has a DNS name or a file that lists no running peer, as in a service's
// first rollout, the node serves alone within 15 s and keeps looking: see cluster.Config.AloneAfter.
//
// The node leaves the fleet when ctx ends or Close is called, so ctx is not a timeout: use Config.StartWait. A Fleet that is used
// after ctx has ended logs an error, and soon decides alone. If signal.NotifyContext ended ctx, the first minute is not logged.
//
// Start returns an error if the node fails, or if ctx ends or Config.StartWait passes before it is ready. Errors contain the
// reason, and wrap those of package cluster, such as cluster.ErrNameTaken, and context.Cause(ctx). The Fleet is never nil. After
// an error it decides in this process alone, so a service may log the error and continue. If StartWait has passed because no
// seed answers, the error wraps cluster.ErrNoSeed, and the node keeps joining in the background. So call Close after an error too.
// Another Start with the same port closes such a node and takes the port, unless the node has become ready.
//
// In a bubble of testing/synctest, real sockets would stop the clock. There Start returns an error that wraps
// cluster.ErrConfig, unless Config.Node has a GossipTransport. Package noriatest starts fleets that work in a bubble.
func Start(ctx context.Context, c Config) (_ *Fleet, err error) {
	c.StartWait = cmp.Or(c.StartWait, defaultWait)
	log := newLog(c.Logger)
	f := newFleet(log.logger())
	defer func() { f.startErr = err }()
	places, err := c.places()
	if err != nil {
		return f, err
	}
	if c, err = c.withShorthands(); err != nil {
		return f, err
	}
	if c, err = c.withSecret(); err != nil {
		return f, err
	}
	c.configAt(places[0], newLog(c.Logger)).warnIfOpen() // not in log, whose last warning explains a failed start
	if c.Node.GossipTransport == nil && simulated.Clock() {
		return f, fmt.Errorf("%w: real sockets stop the clock of a synctest bubble: use noriatest.Start", cluster.ErrConfig)
	}
	waiting, cancel := context.WithTimeoutCause(ctx, c.StartWait, errSlow)
	defer cancel()
	for i, at := range places {
		err = f.start(waiting, c.configAt(at, log), log)
		if !errors.Is(err, syscall.EADDRINUSE) || i == len(places)-1 {
			break
		}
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

// start starts a node with c. It returns nil when the node is ready, and else the reason why it is not. It sets f.run
// if the node keeps running.
func (f *Fleet) start(ctx context.Context, c Config, log *warningLog) error {
	joining.closeConflicting(c) //nolint:contextcheck // their contexts are not this one
	transport, err := peer.New(c.Peers)
	if err != nil {
		return fmt.Errorf("%w: %w", cluster.ErrConfig, err)
	}
	c.Node.Transport, c.Node.Role = transport, cmp.Or(c.Node.Role, cluster.RoleAuto)
	c.Node.AloneAfter, c.Node.Program = cmp.Or(c.Node.AloneAfter, aloneAfter), cmp.Or(c.Node.Program, ownProgram())
	r := &run{peers: transport, ended: make(chan struct{})}
	if c.StateDir != "" {
		if r.state, err = snapshot.Open(c.StateDir, c.Name, cmp.Or(c.Node.Label, "noria")); err != nil {
			return fmt.Errorf("open StateDir: %w", err)
		}
		c.Node.State = r.state
	}
	node, err := cluster.New(c.Node)
	if err != nil {
		return errors.Join(err, r.closeState())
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
	if errors.Is(err, errSlow) && len(status.Problems) == 0 { // a member with a wrong address or certificate would disturb the others
		f.run = r
		joining.add(r, c)
		return fmt.Errorf("%w; limits apply per process while it keeps joining", err)
	}
	r.leave(startLeaveWait) //nolint:contextcheck // ctx has ended
	_ = r.end()
	return err
}
