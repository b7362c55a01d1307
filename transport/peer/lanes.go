package peer

import (
	"fmt"
	"time"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A laneSet is the links to one member, by protocol.Lane. Each opens its own stream and connection
// at its first request, so that no lane waits behind another: not in a queue, not for a full
// connection, and not for the peer to read. It implements protocol.Peer.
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
	IsSlow(least, most time.Duration) bool
} = (*laneSet)(nil)

// Lag returns the time that checks get on top of their Wait, for round trips to the peer.
func (p *laneSet) Lag() time.Duration { return p.links[protocol.LaneChecks].lastContact().lag }

// IsSlow reports whether the peer's silence may only mean that it is busy. That is so for the duration least
// plus a multiple of its recent response time, and while it has accepted a first connection but not
// responded on it yet. It is never so for longer than most. Stalls of this process do not count.
func (p *laneSet) IsSlow(least, most time.Duration) bool {
	checks, heartbeats := p.links[protocol.LaneChecks].lastContact(), p.links[protocol.LaneHeartbeats].lastContact()
	if checks.at != 0 {
		return p.t.now()-checks.at < min(least+max(checks.lag, heartbeats.lag), most)
	}
	connected := instant(p.links[protocol.LaneChecks].contact.connected.Load())
	return connected != 0 && p.t.now()-connected < most
}

// Ask implements protocol.Peer.
func (p *laneSet) Ask(a *protocol.Ask) { p.links[p.t.lanes.Pick(p.id, a)].ask(a) }

// Back implements protocol.Peer.
func (p *laneSet) Back() {
	for _, l := range p.links {
		l.retry()
	}
}

// Leaving records that the member leaves, so that the end of its streams is logged without a warning.
func (p *laneSet) Leaving() {
	for _, l := range p.links {
		l.leaving.Store(true)
	}
}

// Close implements protocol.Peer.
func (p *laneSet) Close() {
	err := fmt.Errorf("%w: closed", protocol.ErrPeerLost)
	for _, l := range p.links {
		l.shut(err)
	}
	p.t.forget(p)
}
