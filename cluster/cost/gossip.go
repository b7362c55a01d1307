package cost

import (
	"math"
	"time"

	"github.com/noriahq/noria/cluster/internal/timing"
)

// Settings of gossip, copied from package gossip.
const (
	ProbeInterval  = timing.ProbeInterval
	PushPull       = 15 * time.Second
	RetransmitMult = 8
)

// Sizes in bytes, of packets without UDP and IP.
const (
	pingBytes  = 57 // a probe, without its two names
	ackBytes   = 17 // the answer to a probe
	nodeBytes  = 95 // a node's entry in a full state (field names, addresses, versions, metadata), without its two names
	aliveBytes = 88 // news of a joining node, without its two names
)

// Packets returns the packets a second that a node sends while no node joins or leaves. In each interval it probes one
// other node, and is probed once.
func (f Fleet) Packets() float64 {
	if f.Nodes() < 2 {
		return 0
	}
	return 2 * perSecond(ProbeInterval)
}

// PacketBytes returns the bytes per second of the packets that Packets counts.
func (f Fleet) PacketBytes() float64 {
	return f.Packets() / 2 * (pingBytes + ackBytes + 2*float64(f.NameLen))
}

// Exchanges returns how many times a second a node begins to exchange its full state with another one. In fleets of more than 32
// nodes that is rarer.
func (f Fleet) Exchanges() float64 {
	n, every := float64(f.Nodes()), PushPull
	if n > 32 {
		every *= time.Duration(math.Ceil(math.Log2(n)-5)) + 1
	}
	return perSecond(every)
}

// ExchangeBytes returns the bytes a second that a node sends in exchanges, including those that others begin.
func (f Fleet) ExchangeBytes() float64 {
	return 2 * f.Exchanges() * float64(f.Nodes()) * (nodeBytes + 2*float64(f.NameLen))
}

// NewsBytes returns the largest number of bytes that each node sends to spread the news of one node that joins or
// leaves.
func (f Fleet) NewsBytes() float64 {
	return RetransmitMult * math.Ceil(math.Log10(float64(f.Nodes()+1))) * (aliveBytes + 2*float64(f.NameLen))
}
