package members

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// HandshakeWait is how long a node may take to respond at its peer port.
const HandshakeWait = time.Second

// A full search tries up to maxRelays relays, and a node runs up to maxSearches at a time. Otherwise
// the loss of a zone would cost each node a handshake per pair of lost and surviving holders.
const maxRelays, maxSearches = 8, 8

// probes reach a member in three ways: at its gossip port, at its peer port, and at its peer port through a relay.
type probes struct {
	self       ring.Member
	gossip     Prober
	handshaker Handshaker
	relayer    protocol.Relayer // nil if the transport cannot relay
	isFailing  func(*gossip.Member) bool
	searches   chan struct{}                   // a semaphore for full searches
	members    atomic.Pointer[[]gossip.Member] // the last Assessment.Members
}

func endpointOf(m *gossip.Member) protocol.Endpoint { return protocol.Endpoint{ID: m.ID, Addr: m.Peer} }

// all returns the members, sorted by ID. The caller must not change them.
func (p *probes) all() []gossip.Member {
	if all := p.members.Load(); all != nil {
		return *all
	}
	return nil
}

func (p *probes) byID(id ring.Member) *gossip.Member {
	all := p.all()
	if i, ok := slices.BinarySearchFunc(all, id, func(m gossip.Member, id ring.Member) int { return cmp.Compare(m.ID, id) }); ok {
		return &all[i]
	}
	return nil
}

func (p *probes) byIncarnation(inc core.Incarnation) *gossip.Member {
	if m := p.byID(inc.ID); m != nil && m.Boot == inc.Boot {
		return m
	}
	return nil
}

func (p *probes) isHolder() bool {
	self := p.byID(p.self)
	return self != nil && !self.Gateway
}

func (p *probes) isBetweenHolders(m *gossip.Member) bool { return !m.Gateway && p.isHolder() }

// scale stretches an interval with the size of the cluster, for work that all members may do at the same time.
func (p *probes) scale(interval time.Duration) time.Duration {
	return interval * time.Duration(1+len(p.all())/100)
}

// handshake probes m's peer port. isClosed means that it refuses, hangs up, or belongs to another
// process. A timeout sets neither result.
func (p *probes) handshake(ctx context.Context, m *gossip.Member, via protocol.Endpoint) (responds, isClosed bool) {
	ctx, cancel := context.WithTimeout(ctx, HandshakeWait)
	defer cancel()
	var h protocol.Hello
	var err error
	if via.ID == "" {
		h, err = p.handshaker.Handshake(ctx, m.Peer)
	} else {
		h, err = p.relayer.Probe(ctx, endpointOf(m), via)
	}
	if err != nil {
		return false, errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, protocol.ErrPeerHungUp)
	}
	return h.Boot == m.Boot, h.Boot != m.Boot
}

// respondsDirectly reports whether m responds at either port.
func (p *probes) respondsDirectly(ctx context.Context, m *gossip.Member) bool {
	if p.gossip.Probe(ctx, *m) {
		return true
	}
	responds, _ := p.handshake(ctx, m, protocol.Endpoint{})
	return responds
}

// keepsConnection reports whether m responds at its gossip port, or keeps a connection there open, as
// a paused process does. That takes many seconds to find out. onAccept is called once it has connected.
func (p *probes) keepsConnection(ctx context.Context, m *gossip.Member, onAccept func()) bool {
	id, boot, err := p.gossip.Identify(ctx, m.Gossip, onAccept)
	return errors.Is(err, gossip.ErrSilent) || err == nil && id == m.ID && boot == m.Boot
}

// showsLife reports whether any kind of probe reaches m. It takes longer than respondsDirectly only
// if m's gossip port accepts a connection.
func (p *probes) showsLife(ctx context.Context, m *gossip.Member) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var indirect, connected sync.WaitGroup
	var hasAccepted atomic.Bool
	isRelayed, isKept := false, false
	crash.Go(ctx, &indirect, func() { _, isRelayed = p.findRelay(ctx, m, false) })
	crash.Go(ctx, &connected, func() { isKept = p.keepsConnection(ctx, m, func() { hasAccepted.Store(true) }) })
	responds := p.respondsDirectly(ctx, m)
	indirect.Wait()
	if responds || isRelayed || !hasAccepted.Load() {
		cancel()
	}
	connected.Wait()
	return responds || isRelayed || isKept
}

// findRelay returns the first holder through which m responds. It tries two between holders, and
// otherwise one, because gateways are many. A full search tries all of pickRelays.
func (p *probes) findRelay(ctx context.Context, m *gossip.Member, isFull bool) (via protocol.Endpoint, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, HandshakeWait)
	defer cancel()
	var probing sync.WaitGroup
	var first sync.Once
	try := func(relays []*gossip.Member) {
		for _, relay := range relays {
			crash.Go(ctx, &probing, func() {
				if responds, _ := p.handshake(ctx, m, endpointOf(relay)); responds {
					first.Do(func() { via, ok = endpointOf(relay), true })
					cancel()
				}
			})
		}
	}
	relays, few := p.pickRelays(m, isFull), 1
	if p.isBetweenHolders(m) {
		few = 2
	}
	try(relays[:min(len(relays), few)])
	if isFull && len(relays) > few {
		select {
		case p.searches <- struct{}{}:
			defer func() { <-p.searches }()
			try(relays[few:])
		case <-ctx.Done():
		}
	}
	probing.Wait()
	return via, ok
}

// pickRelays returns up to maxRelays random holders that may reach m, alternating between zones.
// Holders that are leaving or failing come last, and only for a full search or if there are no others.
func (p *probes) pickRelays(m *gossip.Member, isFull bool) []*gossip.Member {
	if p.relayer == nil {
		return nil
	}
	var turns [maxRelays][]*gossip.Member // the nth holder of each zone
	var poor []*gossip.Member
	all, picked := p.all(), map[string]int{}
	for _, i := range rand.Perm(len(all)) {
		switch relay, turn := &all[i], picked[all[i].Zone]; {
		case relay.Gateway || relay.ID == p.self || relay.ID == m.ID || turn == maxRelays:
		case relay.Draining || p.isFailing(relay):
			poor = append(poor, relay)
		default:
			turns[turn], picked[relay.Zone] = append(turns[turn], relay), turn+1
		}
	}
	relays := slices.Concat(turns[:]...)
	if isFull || len(relays) == 0 {
		relays = append(relays, poor...)
	}
	return relays[:min(len(relays), maxRelays)]
}
