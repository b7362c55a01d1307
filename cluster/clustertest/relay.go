package clustertest

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// This file relays messages through a third node when a direct link is broken. A blocked message
// is given up once the channel waits is closed.

// errBlocked means that a message was silently dropped.
var errBlocked = errors.New("the network blocks the message")

// Probe implements protocol.Relayer.
func (w *memTransport) Probe(ctx context.Context, to, via protocol.Endpoint) (protocol.Hello, error) {
	p := path{from: w, to: to, via: via}
	target, err := p.travel(ctx.Done())
	if err != nil {
		return protocol.Hello{}, err
	}
	hello, h := target.serving()
	if h == nil || hello.ID != to.ID || !p.travelBack(ctx.Done()) {
		return protocol.Hello{}, protocol.ErrPeerLost
	}
	return hello, nil
}

// Route implements protocol.Relayer.
func (w *memTransport) Route(id ring.Member, via protocol.Endpoint) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for e, p := range w.peers {
		if e.to == id && p.via != via {
			close(p.replaced)
			w.peers[e] = path{w, p.to, via, make(chan struct{})}
		}
	}
}

// hasDirectPeer reports whether w can relay to id.
func (w *memTransport) hasDirectPeer(id ring.Member) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for e, p := range w.peers {
		if e.to == id && p.via.ID == "" {
			return true
		}
	}
	return false
}

// A path is direct if via is zero, and relayed otherwise.
type path struct {
	from     *memTransport
	to, via  protocol.Endpoint
	replaced chan struct{} // closed when the route changes
}

func (e *wirePeer) path() (p path, isOpen bool) {
	e.wire.mu.Lock()
	defer e.wire.mu.Unlock()
	p, isOpen = e.wire.peers[e]
	return p, isOpen
}

// travel is Net.travel along p, and returns the destination.
func (p path) travel(waits <-chan struct{}) (*memTransport, error) {
	if p.via.ID == "" {
		return p.from.hop(p.to.Addr, waits)
	}
	relay, err := p.from.hop(p.via.Addr, waits)
	switch {
	case errors.Is(err, errBlocked):
		return nil, err
	case err != nil || !relay.hasDirectPeer(p.to.ID):
		return nil, protocol.ErrPeerLost
	}
	return relay.hop(p.to.Addr, waits)
}

func (w *memTransport) hop(addr string, waits <-chan struct{}) (*memTransport, error) {
	if !w.wires.net.travel(w.host, addr, waits) {
		return nil, errBlocked
	}
	to := w.wires.find(addr)
	if to == nil || !w.wires.net.accepts(w.host, addr) {
		return nil, fmt.Errorf("%w: %w", protocol.ErrPeerLost, syscall.ECONNREFUSED)
	}
	return to, nil
}

// travelBack is Net.travel for a response.
func (p path) travelBack(waits <-chan struct{}) bool {
	n := p.from.wires.net
	if p.via.ID == "" {
		return n.travel(p.to.Addr, p.from.host, waits)
	}
	return n.travel(p.to.Addr, hostOf(p.via.Addr), waits) && n.travel(p.via.Addr, p.from.host, waits)
}

// responds is Net.responds along p.
func (p path) responds() bool {
	n := p.from.wires.net
	if p.via.ID == "" {
		return n.responds(p.from.host, p.to.Addr)
	}
	return n.responds(p.from.host, p.via.Addr) && n.responds(p.via.Addr, p.to.Addr)
}
