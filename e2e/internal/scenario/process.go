package scenario

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/peer"
)

// The defaults of noria serve and noria.Start, which cluster.Config does not have.
const (
	serverDrainTimeout   = 25 * time.Second
	embeddedDrainTimeout = 20 * time.Second
	embeddedAloneAfter   = 7 * time.Second
)

const gossipPort, peerPort = ":7946", ":7947"

// A process is one run of a node. Only the runner's goroutine writes its fields, except for the
// errors, which are set before their channels close.
type process struct {
	name, host string
	node       *cluster.Node
	inspector  clustertest.Inspector
	admin      http.Handler
	calls      sync.WaitGroup // in flight
	cancel     context.CancelFunc

	killed   chan struct{}
	ended    chan struct{} // Run has returned, and the state directory is closed
	runErr   error
	left     chan struct{} // Leave has returned; nil before the stop
	leaveErr error

	isVoter, isPaused, isCutOff, hasVanished bool

	verdict *Verdict // the latest

	view     uint64    // the hash of its membership view
	assigned []nodeSet // each key's target and heir in that view
}

// launch runs a node on a host.
func launch(network *clustertest.Net, host string, c cluster.Config) (*process, error) {
	listener, err := network.Listen(host + peerPort)
	if err != nil {
		return nil, err
	}
	dial := func(ctx context.Context, addr string) (net.Conn, error) { return network.Dial(ctx, host, addr) }
	if c.Transport, err = peer.New(peer.Config{Listener: listener, Dialer: dial}); err != nil {
		return nil, err
	}
	c.Gossip = host + gossipPort
	if c.GossipTransport, err = network.Transport(c.Gossip); err != nil {
		return nil, err
	}
	node, err := cluster.New(c)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	p := &process{
		name: c.Name, host: host, node: node, inspector: clustertest.Inspect(node), admin: api.NewAdmin(node), cancel: cancel,
		killed: make(chan struct{}), ended: make(chan struct{}),
	}
	go func() {
		defer close(p.ended)
		p.runErr = errors.Join(node.Run(ctx), node.Close())
	}()
	select {
	case <-node.Opened():
	case <-p.ended:
	}
	return p, nil
}

// stop begins a graceful stop. A server hands off while its requests finish, and an embedding
// service closes its node after them.
func (p *process) stop(isEmbedded bool) {
	p.left = make(chan struct{})
	go func() {
		defer close(p.left)
		timeout := serverDrainTimeout
		if isEmbedded {
			timeout = embeddedDrainTimeout
			p.calls.Wait()
		}
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		if !isEmbedded {
			_ = p.node.HandOver(ctx) // Leave returns the same error
			p.calls.Wait()
		}
		p.leaveErr = errors.Join(p.node.Leave(ctx), ctx.Err())
	}()
}

// kill closes the process's sockets first, so that it sends nothing while it shuts down.
func (p *process) kill(network *clustertest.Net) {
	close(p.killed)
	network.Kill(p.host)
	network.Thaw(p.host)
	network.SetDelay(p.host, 0)
	p.cancel()
}

func (p *process) isLeaving() bool { return p.left != nil }

// isServing reports whether a load balancer would send requests to the process.
func (p *process) isServing() bool { return isClosed(p.node.Ready()) && !p.isLeaving() && !p.isPaused }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
