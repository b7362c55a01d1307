package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/advice"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/denials"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/evacuation"
	"github.com/noriahq/noria/cluster/internal/holds"
	"github.com/noriahq/noria/cluster/internal/ledgersync"
	"github.com/noriahq/noria/cluster/internal/members"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/persist"
	"github.com/noriahq/noria/cluster/internal/scan"
	"github.com/noriahq/noria/cluster/internal/snapshot"
	"github.com/noriahq/noria/cluster/lease"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// Errors from a Node wrap one of these, or one of package bucket's.
var (
	ErrConfig    = protocol.ErrConfig
	ErrNotReady  = protocol.ErrNotReady
	ErrClosed    = protocol.ErrClosed
	ErrNameTaken = gossip.ErrIDTaken
	ErrMismatch  = members.ErrMismatch // it has another label, other ring parameters, or an unsupported release
	ErrNoSeed    = members.ErrNoSeed
	ErrNotSaved  = persist.ErrNotSaved // the files of the last save stay
	ErrTooLate   = protocol.ErrTooLate // Wait returns it

	ErrBucketsLost = protocol.ErrBucketsLost // Leave returns it
)

// A Node is one member of a cluster. Its methods are safe for concurrent use. It serves checks once
// Ready is closed.
type Node struct {
	// A goroutine takes locks in this order, and may skip any:
	//
	//  1. The locks of long operations. In ledgersync: amending, then writing; or completing. In
	//     persist: the save, then the journal's syncing, then its writing.
	//  2. Either the core's lock, which is private to internal/driver, or one of internal/holds. No
	//     code waits for a peer or the disk under these. The lock of internal/commit follows the core's.
	//  3. The locks of a store.Store, in the order that it documents.
	//  4. The locks of one leaf: the journal's buffer, the cached denials, a retry queue, or
	//     ledgersync's store and then its Map.

	self      localNode
	guard     *crash.Guard
	peers     *peers.Directory
	detector  *members.Detector
	driver    *driver.Driver
	store     *store.Store // buckets that this node holds
	replicas  *store.Store // replicas of other holders' buckets
	capacity  capacityStats
	journal   *persist.Journal
	voterFile *persist.VoterFile
	unknown   unknownSpend

	chargeNow chan struct{} // wakes the charger when a holder recovers, or a new one collects charges

	forwarder  forwarder
	checker    checker
	holder     holder
	borrower   *lease.Borrower
	denials    denials.Cache
	fallback   fallback
	refunds    *holds.Refunds // rolls back the charges of failed checks
	charger    charger
	saver      *persist.Saver
	membership membership
	readiness  readiness
	evacuator  *evacuation.Evacuator
	ledger     *ledgersync.Syncer // replicates overrides and API keys
	scheduler  *schedule.Service

	hot *telemetry.HotKeys

	traffic telemetry.Traffic
	scans   *scan.Queue[ListedKey, *LookupResult]

	policy   atomic.Uint64      // the hash from SetPolicy
	opened   chan struct{}      // closed when the ports are open
	peer     string             // the address of the transport; guarded by self.mu
	clients  string             // the address from SetClientAddr; guarded by self.mu
	stop     context.CancelFunc // ends Run; guarded by self.mu
	isClosed bool               // guarded by self.mu
	running  int                // calls of Run in progress; guarded by self.mu
	ownState *snapshot.Dir      // opened for Config.StateDir, and not yet closed; guarded by self.mu
}

// New returns a node with the configuration c. It opens only Config.StateDir; Run opens the ports.
// Errors wrap ErrConfig or ErrStateDir.
func New(c Config) (_ *Node, err error) {
	c = c.withDefaults()
	if err := c.check(); err != nil {
		return nil, err
	}
	name := ring.Member(c.Name)
	if err := name.Validate(); err != nil {
		return nil, fmt.Errorf("%w: Name: %w", ErrConfig, err)
	}
	builder, err := ring.NewBuilder(c.Ring)
	if err != nil {
		return nil, fmt.Errorf("%w: Ring: %w", ErrConfig, err)
	}
	empty, err := builder.Table(nil)
	if err != nil {
		return nil, fmt.Errorf("%w: Ring: %w", ErrConfig, err)
	}
	if c.ringFingerprint == 0 {
		c.ringFingerprint = ring.Fingerprint()
	}
	base := time.Now()
	n := &Node{hot: telemetry.NewHotKeys(), opened: make(chan struct{})}
	n.self.config, n.self.name, n.self.boot, n.self.log = c, name, uint64(base.UnixNano()), c.Logger.With("node", c.Name)
	n.self.base, n.self.clock, n.self.ready = base, clock.New(base), make(chan struct{})
	n.self.events = telemetry.NewEvents(name)
	n.guard = crash.NewGuard(n.self.log, func() { n.peers.SetView(nil) }, ErrPanicked, ErrNotReady)
	defer func() {
		if err != nil {
			_ = n.Close() // keep the first error
		}
	}()
	if err := n.openState(); err != nil {
		return nil, err
	}
	if err := n.openPeers(empty.Params()); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if err := n.openCore(empty.Params().Partitions); err != nil {
		return nil, err
	}
	n.connectRequestPath()
	n.connectMembership()
	n.scheduler = schedule.New(schedule.Config{
		CheckAll: n.CheckAll, Charge: n.Charge, Logger: n.self.log,
		Network: schedulerNetwork{guard: n.guard, peers: n.peers, driver: n.driver},
	})
	if _, err := gossip.New(n.gossipConfig("127.0.0.1:0")); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	c.warnUnsafeFence(n.self.log)
	return n, nil
}

func (n *Node) gossipConfig(peer string) gossip.Config {
	c, hello := n.self.config, n.self.hello()
	if c.FindSeeds != nil {
		c.FindSeeds = n.detector.Find
	}
	return gossip.Config{
		ID: n.self.name, Boot: n.self.boot, Gateway: c.Role == RoleGateway, Bind: c.Gossip,
		Advertise: c.GossipAdvertise, SharedPort: c.SharedPort, PeerAddr: peer, Label: c.Label,
		Program: c.Program, SkipOtherLabels: c.AloneAfter > 0,
		RefuseTakenID: true, Candidate: c.Role == RoleAuto, Domain: shortDomain(c.FailureDomain),
		Zone: shortDomain(c.Zone), RingFingerprint: c.ringFingerprint,
		RingParams: hello.Ring, Protocol: hello.Protocol, Newest: hello.Newest, Transport: c.GossipTransport, Settle: c.Settle,
		ClientAddr: n.clients, Near: c.Seeds, Find: c.FindSeeds, SkipRefusing: c.SkipRefusing, Keyring: c.GossipKeyring, Logger: n.self.log,
	}
}

// Run opens the ports, joins through Config.Seeds and Config.FindSeeds, retrying as needed, and
// serves. Call it once. It returns nil when ctx ends or Close is called. Errors wrap ErrNameTaken
// or ErrMismatch if the cluster rejects this node.
//
// A panic in the node, even on a caller's goroutine, is contained: the node stops as if it had
// crashed, and Run logs the stack and returns an error that wraps ErrPanicked.
func (n *Node) Run(ctx context.Context) error {
	n.self.mu.Lock()
	if n.isClosed {
		n.self.mu.Unlock()
		return ErrClosed
	}
	n.running++
	n.self.mu.Unlock()
	err := n.run(ctx)
	n.self.mu.Lock()
	n.running--
	n.self.mu.Unlock()
	if closeErr := n.releaseState(); err == nil {
		return closeErr
	}
	return err
}

func (n *Node) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(n.guard.Context(ctx))
	defer cancel()
	n.load(ctx)
	if n.guard.Err() != nil {
		return n.guard.Log()
	}
	if err := n.ledger.Load(); err != nil {
		return err
	}
	g, err := n.open(cancel)
	if err != nil {
		return err
	}
	n.beginJournal()
	_, peer := n.Addrs()
	n.self.log.Info("listening", "gossip", g.Addr(), "peer", peer)
	if hasLoopbackPeer(g.Addr(), peer) {
		n.self.log.Warn("other machines cannot forward checks to this node's loopback peer address",
			"gossip", g.Addr(), "peer", peer, "help", n.self.advise(advice.LoopbackPeer))
	}
	close(n.opened)
	tasks, ctx := errgroup.WithContext(ctx)
	for _, run := range n.tasks(g) {
		tasks.Go(func() (err error) {
			defer n.guard.Catch(&err)
			return run(ctx)
		})
	}
	tasks.Go(func() error {
		<-ctx.Done()
		return n.self.config.Transport.Close()
	})
	err = n.guard.Await(tasks.Wait, cancel)
	n.driver.Stop()
	n.peers.SetView(nil)
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// load reads the saved buckets and members.
func (n *Node) load(ctx context.Context) {
	defer n.guard.Catch(nil)
	n.saver.Load(ctx)
	n.membership.joiner.LoadKnown()
}

func (n *Node) beginJournal() {
	defer n.guard.Catch(nil)
	n.saver.BeginJournal()
}

// open starts the transport and gossip, and keeps stop for Close.
func (n *Node) open(stop context.CancelFunc) (*gossip.Gossip, error) {
	n.self.mu.Lock()
	defer n.self.mu.Unlock()
	switch {
	case n.isClosed:
		return nil, ErrClosed
	case !n.self.started.IsZero():
		return nil, fmt.Errorf("%w: Run was already called", ErrClosed)
	}
	n.self.started, n.stop = time.Now(), stop
	peer, err := n.self.config.Transport.Listen()
	if err != nil {
		return nil, err
	}
	g, err := gossip.New(n.gossipConfig(peer))
	if err == nil {
		err = g.Start()
	}
	if errors.Is(err, gossip.ErrNoAddress) {
		err = fmt.Errorf("%w; %s", err, n.self.advise(advice.NoAddress))
	}
	if err != nil {
		return nil, errors.Join(err, n.self.config.Transport.Close())
	}
	n.self.gossip, n.peer = g, peer
	g.SetPolicy(n.policy.Load())
	return g, nil
}

// Addrs returns the bound gossip and transport addresses. They are empty until Run has opened them.
func (n *Node) Addrs() (gossip, peer string) {
	n.self.mu.Lock()
	defer n.self.mu.Unlock()
	if n.self.gossip == nil {
		return "", ""
	}
	return n.self.gossip.Addr(), n.peer
}

// ShareCount returns how many nodes split a limit under bucket.Share: the members, including missing
// ones. It is 0 before the node has joined, and keeps its last value after the node stops.
func (n *Node) ShareCount() int { return n.driver.Counted() }

// SetPolicy gossips this node's policy hash (0 for none), so that Status shows mismatches. It does
// not block and may be called at any time.
func (n *Node) SetPolicy(hash uint64) {
	n.self.mu.Lock()
	defer n.self.mu.Unlock()
	n.policy.Store(hash)
	if n.self.gossip != nil {
		n.self.gossip.SetPolicy(hash)
	}
}

// SetClientAddr sets the host:port advertised in MemberStatus.Clients. A wildcard host is replaced
// by that of the peer address. It has no effect after Run has begun.
func (n *Node) SetClientAddr(addr string) {
	n.self.mu.Lock()
	defer n.self.mu.Unlock()
	n.clients = addr
}

// Opened returns a channel that is closed when the node's ports are open.
func (n *Node) Opened() <-chan struct{} { return n.opened }

// Ready returns a channel that is closed once the node has joined, has its partitions and replicas,
// and all responsive members use the same ring. A gateway also waits for a holder. Status.Problems
// explains a delay. Checks are served slightly earlier.
func (n *Node) Ready() <-chan struct{} { return n.self.ready }

// Close stops Run like a crash, without notifying peers or waiting. To hand off the buckets, call
// Leave first. Config.StateDir is released when Run returns, or immediately if it is not running.
func (n *Node) Close() error {
	n.self.mu.Lock()
	n.isClosed = true
	if n.stop != nil {
		n.stop()
	}
	n.self.mu.Unlock()
	return n.releaseState()
}
