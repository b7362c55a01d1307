package cost

import (
	"math"
	"time"

	"github.com/noriahq/noria/cluster/internal/timing"
)

// Settings of gossip, copied from package gossip.
const (
	probeInterval  = timing.ProbeInterval
	pushPull       = 15 * time.Second
	retransmitMult = 8
)

// Sizes in bytes, excluding UDP, IP and node names.
const (
	pingBytes  = 57
	ackBytes   = 17
	nodeBytes  = 95 // a node's entry in a full sync
	aliveBytes = 88 // a join broadcast
)

// Packets returns a node's steady-state packets per second: one probe and one ack per interval.
func (f Fleet) Packets() float64 {
	if f.Nodes() < 2 {
		return 0
	}
	return 2 * perSecond(probeInterval)
}

// PacketBytes returns the bytes per second of Packets.
func (f Fleet) PacketBytes() float64 {
	return f.Packets() / 2 * (pingBytes + ackBytes + 2*float64(f.NameLen))
}

// Exchanges returns the full syncs per second that a node starts. They slow down above 32 nodes.
func (f Fleet) Exchanges() float64 {
	n, every := float64(f.Nodes()), pushPull
	if n > 32 {
		every *= time.Duration(math.Ceil(math.Log2(n)-5)) + 1
	}
	return perSecond(every)
}

// ExchangeBytes returns a node's outbound full sync bytes per second, including responses.
func (f Fleet) ExchangeBytes() float64 {
	return 2 * f.Exchanges() * float64(f.Nodes()) * (nodeBytes + 2*float64(f.NameLen))
}

// broadcastBytes returns the most bytes that a node sends to broadcast one join or leave.
func (f Fleet) broadcastBytes() float64 {
	return retransmitMult * math.Ceil(math.Log10(float64(f.Nodes()+1))) * (aliveBytes + 2*float64(f.NameLen))
}
