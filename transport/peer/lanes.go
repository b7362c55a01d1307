package peer

import (
	"fmt"
	"time"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A laneSet implements protocol.Peer with one link per lane (traffic class). Each has its own queue
// and connection to avoid head-of-line blocking.
type laneSet struct {
	t     *Transport
	id    ring.Member
	links [protocol.LaneMoves + 1]*link
}

func newLaneSet(t *Transport, id ring.Member, addr string) *laneSet {
	p, c := &laneSet{t: t, id: id}, new(contact)
	for lane := range p.links {
		p.links[lane] = newLink(t, id, addr, protocol.Lane(lane), c)
	}
	return p
}

// Package cluster detects these methods by type assertion.
var _ interface {
	Lag() time.Duration
	Leaving()
	OnDisconnect(func())
	IsSlow(least, most time.Duration) bool
} = (*laneSet)(nil)

// Lag returns the round-trip allowance added to a check's timeout.
func (p *laneSet) Lag() time.Duration { return p.links[protocol.LaneChecks].lastContact().lag }

// IsSlow reports whether a silent peer may merely be busy: for the minimum time least plus a
// multiple of its response time, or during its first handshake, but never beyond the maximum time
// most. Local stalls do not count.
func (p *laneSet) IsSlow(least, most time.Duration) bool {
	checks, heartbeats := p.links[protocol.LaneChecks].lastContact(), p.links[protocol.LaneHeartbeats].lastContact()
	if checks.at != 0 {
		return p.t.now()-checks.at < min(least+max(checks.lag, heartbeats.lag), most)
	}
	connected := instant(p.links[protocol.LaneChecks].contact.connected.Load())
	return connected != 0 && p.t.now()-connected < most
}

// Send implements protocol.Peer. It queues req in its lane.
func (p *laneSet) Send(req *protocol.Request) { p.links[p.t.lanes.Pick(p.id, req)].forward(req) }

// ResetBackoff implements protocol.Peer. The member is alive, so its links skip their reconnect
// backoff.
func (p *laneSet) ResetBackoff() {
	for _, l := range p.links {
		l.retry()
	}
}

// Leaving suppresses warnings about the departing member's streams.
func (p *laneSet) Leaving() {
	for _, l := range p.links {
		l.leaving.Store(true)
	}
}

// OnDisconnect registers f, which is called when a stream breaks unexpectedly, even an idle one. It
// must precede the first Send, and f must not block.
func (p *laneSet) OnDisconnect(f func()) {
	for _, l := range p.links {
		l.onDisconnect = f
	}
}

// Close implements protocol.Peer.
func (p *laneSet) Close() {
	err := fmt.Errorf("%w: closed", protocol.ErrPeerLost)
	for _, l := range p.links {
		l.shutdown(err)
	}
	p.t.forget(p)
}
