// Package members implements joining and failure detection.
//
// A Joiner joins the seeds, and looks for missing members. A Detector corrects gossip's member list
// with four signals:
//
//	exits.go  the peer port refuses connections, and probes fail  the member has exited
//	dns.go    DNS has stopped listing it, and probes fail         the member has exited
//	grace.go  gossip has dropped it, but heartbeats arrive        it stays in the view
//	links.go  gossip lists it, but the direct link is broken      relay requests; without any route, it leaves the view
//
// The first two also apply to members that gossip has dropped, for as long as they are absent:
// missing, but still counted by the core. Package core decides what the signals mean for the quorum.
package members

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A Handshaker does a handshake with a peer address. protocol.Transport implements it.
type Handshaker interface {
	Handshake(ctx context.Context, addr string) (protocol.Hello, error)
}

// Core is what a Detector reads from the node's core. Its methods are safe for concurrent use.
type Core interface {
	ResponsiveFor(id ring.Member) time.Duration // see core.ResponsiveFor
	Absent() []core.Incarnation                 // see core.Core.Absent
}

// A Prober is the part of *gossip.Gossip that a Detector uses.
type Prober interface {
	Probe(ctx context.Context, m gossip.Member) bool
	Identify(ctx context.Context, addr string, onAccept func()) (id ring.Member, boot uint64, err error)
	Rejoin(ctx context.Context)
	Members() []gossip.Member
}

// DetectorConfig configures a Detector. Only Find is optional.
type DetectorConfig struct {
	Self      ring.Member
	Transport Handshaker // links are monitored if it is also a protocol.Relayer
	Core      Core
	IsSlow    func(ring.Member) bool                  // reports whether the member's silence may only mean that it is busy
	Find      func(context.Context) ([]string, error) // returns the gossip addresses that DNS lists
	NextTick  func() <-chan struct{}                  // returns a channel that is closed within about a second
	Log       *slog.Logger
}

// A Detector combines the signals of member failures. Its methods are safe for concurrent use, and
// only Run and Find block.
type Detector struct {
	config   DetectorConfig
	changed  chan struct{}
	tasks    tasks
	probes   probes
	exits    exits
	links    links
	listings listings
	grace    gracePeriods
	departed departures
}

// NewDetector returns a Detector, which probes nothing before Run.
func NewDetector(c DetectorConfig) *Detector {
	d := &Detector{config: c, changed: make(chan struct{}, 1)}
	relayer, _ := c.Transport.(protocol.Relayer)
	d.probes = probes{self: c.Self, handshaker: c.Transport, relayer: relayer, isFailing: d.links.isFailing, searches: make(chan struct{}, maxSearches)}
	d.exits = exits{
		probes: &d.probes, tasks: &d.tasks, changed: d.changed, relayOf: d.departed.relayOf,
		examined: Incarnations{}, exited: Incarnations{}, dropped: map[core.Incarnation]time.Time{},
	}
	d.links = links{
		probes: &d.probes, tasks: &d.tasks, core: c.Core, changed: d.changed, onAlive: d.exits.withdraw, isSlow: c.IsSlow, log: c.Log,
		byIncarnation: map[core.Incarnation]*link{},
	}
	d.listings = listings{probes: &d.probes, byIncarnation: map[core.Incarnation]*listing{}}
	d.departed = departures{probes: &d.probes, links: &d.links, byIncarnation: map[core.Incarnation]*departure{}}
	d.grace = gracePeriods{links: &d.links, changed: d.changed}
	return d
}

// Run examines members until ctx ends.
func (d *Detector) Run(ctx context.Context, g Prober) error {
	d.probes.gossip = g
	defer d.tasks.open(ctx)()
	if d.config.Find != nil {
		d.tasks.start(func(ctx context.Context) {
			for d.awaitTick(ctx) {
				d.reviewListings(ctx)
			}
		})
	}
	d.tasks.start(func(ctx context.Context) {
		for d.awaitTick(ctx) {
			d.reviewDepartures(ctx)
		}
	})
	for d.awaitTick(ctx) {
		d.exits.recheck()
	}
	return ctx.Err()
}

func (d *Detector) absent() Incarnations {
	absent := Incarnations{}
	for _, inc := range d.config.Core.Absent() {
		absent[core.Incarnation{ID: inc.ID, Boot: inc.Boot}] = struct{}{}
	}
	return absent
}

func (d *Detector) awaitTick(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return false
	case <-d.config.NextTick():
		return true
	}
}

// Changed is signaled when Assess or Unreachable may have changed.
func (d *Detector) Changed() <-chan struct{} { return d.changed }

// OnError records a failed request to m.
func (d *Detector) OnError(m *gossip.Member, err error) {
	switch {
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, protocol.ErrPeerLost):
		d.exits.suspect(m)
		d.links.suspect(m, true)
	case errors.Is(err, protocol.ErrPeerRefused):
		d.links.suspect(m, true)
	case errors.Is(err, protocol.ErrPeerSilent):
		d.links.suspect(m, false)
	}
}

// OnDisconnect probes m if it is a holder. The next failed request may come too late: a gateway
// sends one heartbeat per second, and by then a killed pod's address is silent, which proves nothing.
func (d *Detector) OnDisconnect(m *gossip.Member) {
	if current := d.probes.byIncarnation(incarnationOf(m)); current != nil && !current.Gateway {
		d.exits.suspect(current)
	}
}

// ProbeGateways finds out which gateways have exited. They rarely get requests, so no error shows it.
func (d *Detector) ProbeGateways() {
	for _, m := range d.probes.all() {
		if m.Gateway && m.ID != d.config.Self {
			d.exits.suspect(&m)
		}
	}
}

// OnResponse records m's first response after an error.
func (d *Detector) OnResponse(m *gossip.Member) { d.links.onResponse(m) }

// OnConnect gives a new Peer of m the route that is known to work.
func (d *Detector) OnConnect(m *gossip.Member) {
	if via := d.links.relayOf(m); via.ID != "" {
		d.probes.relayer.Route(m.ID, via)
	}
}

// An Assessment is the basis of a view.
type Assessment struct {
	Members  []gossip.Member // those that gossip lists, and those in a grace period; sorted by ID
	Excluded Incarnations    // to leave out of the view: Exited, and silent or stepped-down members that no route reaches
	Exited   Incarnations    // to pass to core.Core.MarkExited; one that is not among Members is returned only once
}

// Assess combines all signals with the gossiped and current members, both sorted by ID. steppedDown
// may be "". Calls must not overlap.
func (d *Detector) Assess(gossiped, inView []gossip.Member, steppedDown ring.Member) Assessment {
	members := d.grace.extend(gossiped, inView, time.Now())
	d.departed.track(members, time.Now())
	d.probes.members.Store(&members)
	if d.config.Find != nil {
		d.listings.track(members, time.Now())
	}
	exited := d.exits.collect(time.Now())
	a := Assessment{Members: members, Exited: exited, Excluded: d.links.exclude(exited, steppedDown)}
	d.departed.remove(a.Exited)
	if slices.ContainsFunc(members, func(m gossip.Member) bool { return a.Exited.Has(&m) && !m.Draining && !m.Gateway }) {
		for _, m := range d.departed.leavers(time.Now()) { // a holder has crashed, so a failover is waiting
			d.exits.suspect(&m)
		}
	}
	return a
}

// Unreachable returns the holders that are alive, but whose direct link has stayed broken for some
// seconds, sorted by ID.
func (d *Detector) Unreachable() []ring.Member { return d.links.unreachable() }

// IsIsolated reports whether the member id is alive, but left out of the view because no route reaches it.
func (d *Detector) IsIsolated(id ring.Member) bool { return d.links.isExcluded(id) }

// Incarnations is a set of member incarnations (process lifetimes). The exit of one says nothing
// about others with its ID, because a node may briefly use a live member's name.
type Incarnations map[core.Incarnation]struct{}

// Has reports whether r has this incarnation of m.
func (r Incarnations) Has(m *gossip.Member) bool {
	_, ok := r[incarnationOf(m)]
	return ok
}

func incarnationOf(m *gossip.Member) core.Incarnation {
	return core.Incarnation{ID: m.ID, Boot: m.Boot}
}

// tasks starts goroutines as children of Detector.Run.
type tasks struct {
	mu    sync.Mutex
	spawn func(func(context.Context)) // nil outside of Run; guarded by mu
}

// open lets tasks start with ctx. The returned function cancels them, and waits for their end.
func (t *tasks) open(ctx context.Context) (stop func()) {
	var running sync.WaitGroup
	ctx, cancel := context.WithCancel(ctx)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.spawn = func(f func(context.Context)) { crash.Go(ctx, &running, func() { f(ctx) }) }
	return func() {
		t.mu.Lock()
		t.spawn = nil
		t.mu.Unlock()
		cancel()
		running.Wait()
	}
}

// start runs f in a goroutine. Outside of Run it returns false instead.
func (t *tasks) start(f func(context.Context)) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.spawn != nil {
		t.spawn(f)
	}
	return t.spawn != nil
}
