// Package gossip maintains the member set of the cluster: it joins other nodes, and reports the
// living and the missing members.
//
// This package is part of Noria's engine. Applications do not need it.
//
// It wraps hashicorp's memberlist and adds what a cluster needs: member sets that are reported once they have settled,
// a clear error for nodes of another cluster, a distinction between the runs of a node, and the repair of split
// clusters.
package gossip

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Errors of a Gossip's methods. Returned errors wrap one of them and add the details.
var (
	ErrClosed   = errors.New("gossip is closed")
	ErrMismatch = protocol.ErrMismatch  // it has another label, other ring parameters, or an unsupported release
	ErrIDTaken  = protocol.ErrNameTaken // see Config.RefuseTakenID
	ErrNoSeed   = protocol.ErrNoSeed
)

// A Gossip is this node's membership in the gossip. All methods are safe for concurrent use.
type Gossip struct {
	config      Config
	roster      *roster
	journal     *journal
	twins       *twins
	older       *olderNodes
	seeds       *seeds
	updates     chan []Member
	draining    atomic.Bool
	finishing   atomic.Bool
	allHeld     atomic.Bool
	policy      atomic.Uint64
	standing    atomic.Pointer[Standing]
	metaChanged chan struct{} // has an element when this node's metadata changed and was not sent yet
	ready       chan struct{} // closed when list is set
	list        memberList
	leave       chan struct{} // closed by Leave
	stop        chan struct{} // closed by Close
	done        chan struct{} // closed at the end of Run
	left        error         // what Leave returns; valid once done is closed

	drainSent   chan struct{} // closed when others have received this node's draining flag
	drainSentAt time.Time     // when that was; valid once drainSent is closed

	otherProgram atomic.Pointer[programOf] // the last member that reported another Config.Program

	publishing sync.Mutex
	published  View // the source of the last set for Updates; guarded by publishing

	mu      sync.Mutex
	wire    *wire // nil before Start; guarded by mu
	running bool  // guarded by mu
	leaving bool  // guarded by mu
	closed  bool  // guarded by mu
}

// New checks config completely and starts nothing.
func New(config Config) (*Gossip, error) {
	config, err := config.validate()
	if err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	g := &Gossip{
		config:      config,
		roster:      newRoster(nameOf(config.ID, config.Boot)),
		older:       newOlderNodes(),
		seeds:       &seeds{},
		updates:     make(chan []Member, 1),
		metaChanged: make(chan struct{}, 1),
		ready:       make(chan struct{}),
		drainSent:   make(chan struct{}),
		leave:       make(chan struct{}),
		stop:        make(chan struct{}),
		done:        make(chan struct{}),
	}
	g.standing.Store(&Standing{Candidate: config.Candidate})
	g.journal = newJournal(config.Logger)
	g.twins = newTwins(g.warnOfTwin)
	return g, nil
}

// Start opens Config.Bind, so that Addr is valid once it has returned. If the caller has not called Start, Run does. A caller
// that calls Start first gets its errors before anything runs. A caller that calls Start but not Run must call Close.
func (g *Gossip) Start() error {
	_, err := g.openWire()
	return err
}

// openWire returns the wire. The first call creates it.
func (g *Gossip) openWire() (*wire, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return nil, ErrClosed
	}
	if g.wire != nil {
		return g.wire, nil
	}
	host, port, err := net.SplitHostPort(g.config.PeerAddr)
	if err != nil || port == "0" {
		return nil, fmt.Errorf("gossip: peer address %q: expected a port that others can reach", g.config.PeerAddr)
	}
	w, err := g.config.newWire()
	if err != nil {
		return nil, err
	}
	g.wire = w
	if ip, err := netip.ParseAddr(host); err == nil && ip.IsUnspecified() {
		g.config.PeerAddr = net.JoinHostPort(w.ip.String(), port)
	}
	g.roster.put(g.roster.self, Member{
		ID: g.config.ID, Boot: g.config.Boot, Peer: g.config.PeerAddr, Clients: g.config.clientAddr(), Gossip: w.addr(), Draining: g.draining.Load(),
		Gateway: g.config.Gateway || g.config.Candidate, Policy: g.policy.Load(), Domain: g.config.Domain, Zone: g.config.Zone, Standing: g.Standing(),
	})
	return w, nil
}

// Addr returns the IP:port at which others reach this node's gossip, or "" before Start or Run has opened it.
func (g *Gossip) Addr() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.wire == nil {
		return ""
	}
	return g.wire.addr()
}

// Run takes part in the gossip until ctx ends, Close is called or Leave has finished, and then returns nil. To other nodes, the
// end of ctx and a call of Close look like a crash. Run may be called only once. Some goroutines of memberlist may wait for
// answers for up to ten seconds after Run has returned.
//
// Run returns the error of OlderErr if the older nodes outnumber the members. Then, and if the cause of ctx's end wraps
// ErrMismatch, it first tells those nodes that this one has left.
func (g *Gossip) Run(ctx context.Context) error {
	w, err := g.beginRun()
	if err != nil {
		return err
	}
	defer close(g.done)
	config := g.config.memberlist()
	d := delegate{g, w}
	config.Transport, config.Logger = w, log.New(g.journal, "", 0)
	config.Delegate, config.Events, config.Conflict, config.Merge, config.Alive = d, d, d, d, d
	config.BindPort = w.port
	ctx, cancel := context.WithCancelCause(ctx)
	var children sync.WaitGroup
	defer children.Wait()
	defer cancel(nil)
	crash.Go(ctx, &children, func() { w.routeStreams(ctx, func(r io.Reader, c net.Conn) { g.answerIntroduction(w, r, c) }) })
	list, err := g.createList(config)
	if err != nil {
		return errors.Join(fmt.Errorf("gossip at %s: %w", w.addr(), err), w.Shutdown())
	}
	g.list = list
	close(g.ready)

	crash.Go(ctx, &children, func() { g.journal.run(ctx) })
	crash.Go(ctx, &children, func() { g.publishSets(ctx) })
	crash.Go(ctx, &children, func() { g.rejoin(ctx) })
	crash.Go(ctx, &children, func() { g.announceChanges(ctx, list) })
	var outnumbered error
	crash.Go(ctx, &children, func() {
		outnumbered = g.awaitOlderMajority(ctx)
		cancel(outnumbered)
	})
	g.left = g.waitForEnd(ctx, list)
	cancel(nil)
	if errors.Is(context.Cause(ctx), ErrMismatch) {
		g.withdrawFromOlder(ctx)
	}
	_ = list.Shutdown() // fails only if the transport's Shutdown does, which no longer matters
	children.Wait()
	return outnumbered
}

// A memberList is the part of memberlist.Memberlist that a Gossip uses.
type memberList = interface {
	Join(addrs []string) (int, error)
	UpdateNode(timeout time.Duration) error
	Leave(timeout time.Duration) error
	Ping(node string, addr net.Addr) (time.Duration, error)
	GetHealthScore() int
	Shutdown() error
}

// createList starts memberlist. A test's Config.Transport may supply a model of it instead, because one process cannot run the
// gossip of a thousand nodes.
func (g *Gossip) createList(config *memberlist.Config) (memberList, error) {
	if t, ok := g.config.Transport.(interface {
		ModelList(config *memberlist.Config) memberList
	}); ok {
		return t.ModelList(config), nil
	}
	return memberlist.Create(config)
}

// beginRun opens the wire and makes sure that Run is called only once.
func (g *Gossip) beginRun() (*wire, error) {
	w, err := g.openWire()
	if err != nil {
		return nil, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.closed:
		return nil, ErrClosed
	case g.running:
		return nil, errors.New("gossip: Run was already called")
	}
	g.running = true
	return w, nil
}

// waitForEnd waits until ctx ends, Close is called or Leave is called. After a call of Leave, it leaves the cluster and returns
// any error. In the other cases it returns ErrClosed.
func (g *Gossip) waitForEnd(ctx context.Context, list memberList) error {
	for {
		select {
		case <-ctx.Done():
			return ErrClosed
		case <-g.stop:
			return ErrClosed
		case <-g.leave:
			return g.leaveCluster(ctx, list)
		}
	}
}

// SetDraining announces to all members whether this node is about to leave. It returns at once; the others learn it some gossip
// intervals later.
func (g *Gossip) SetDraining(draining bool) {
	if g.draining.Swap(draining) != draining {
		g.queueUpdate()
	}
}

// SetFinishing sets Member.Finishing, which is announced only while the node is draining. It does not block.
func (g *Gossip) SetFinishing(finishing bool) {
	if g.finishing.Swap(finishing) != finishing && g.draining.Load() {
		g.queueUpdate()
	}
}

// SetPolicy sends all members the hash of this node's policy, which they see in Member.Policy. Like SetDraining it returns at
// once.
func (g *Gossip) SetPolicy(hash uint64) {
	if g.policy.Swap(hash) != hash {
		g.queueUpdate()
	}
}

// SetAllHeld announces to all members that each partition has had a holder. They see it in Member.AllHeld. Like SetDraining it
// returns at once.
func (g *Gossip) SetAllHeld() {
	if !g.allHeld.Swap(true) {
		g.queueUpdate()
	}
}

// SetHeard does nothing.
//
// Deprecated: a node probes every Config.ProbeInterval, whatever else it hears from the members.
func (g *Gossip) SetHeard(bool) {}

// queueUpdate makes Run send this node's changed metadata.
func (g *Gossip) queueUpdate() {
	select {
	case g.metaChanged <- struct{}{}:
	default:
	}
}

// Close ends Run without an announcement, like a crash, and waits until Run has ended. Further calls do nothing.
func (g *Gossip) Close() error {
	g.mu.Lock()
	running, first, w := g.running, !g.closed, g.wire
	g.closed = true
	g.mu.Unlock()
	if first {
		close(g.stop)
	}
	switch {
	case running:
		<-g.done
		return nil
	case w != nil:
		return w.Shutdown()
	}
	return nil
}

// View returns the node's present knowledge of the cluster. Unlike Updates, it does not wait until changes have settled. The
// caller owns the result. Before Start there are no members.
func (g *Gossip) View() View { return g.roster.view(time.Now()) }

// Forget removes id from View's Missing, so that this node stops looking for it. It does not remove a living member.
func (g *Gossip) Forget(id ring.Member) { g.roster.forget(id) }

// Members returns the members of View.
func (g *Gossip) Members() []Member { return g.View().Members }
