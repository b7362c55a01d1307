// Package cost estimates how many messages and bytes, and how much memory, each node of a fleet needs. Its functions are pure:
// they depend only on the size of the fleet and its load.
//
// This package is part of Noria's engine. Applications do not need it.
//
// Only tests import this package. The tests generate the tables of docs/background/costs.md and docs/tasks/sizing.md from it, and
// compare its figures with measurements of the real parts.
package cost

import (
	"fmt"
	"math"
	"time"
)

// A Fleet is a number of nodes and their load.
type Fleet struct {
	Holders    int
	Gateways   int     // nodes that hold no partitions
	Partitions int     // the number of partitions of the ring
	Keys       float64 // buckets that are not full
	Checks     float64 // checks a second, spread evenly over all nodes
	Active     float64 // keys that get checks, all equally often
	KeyLen     int     // bytes of a key
	NameLen    int     // bytes of a node's name
	Pace       int     // core.Config.Pace; 0 for its default
}

// Auto returns a fleet of the given size whose nodes have the role auto, and have room for their keys.
func Auto(nodes int) Fleet {
	holders := min(nodes, max(7, int(math.Sqrt(float64(nodes)))))
	return Fleet{Holders: holders, Gateways: nodes - holders}
}

// Ring is the default number of partitions.
const Ring = 16_384

// Nodes returns the number of nodes.
func (f Fleet) Nodes() int { return f.Holders + f.Gateways }

// Ways returns the number of node-to-holder links in the fleet. Every node connects to every other holder.
func (f Fleet) Ways() int { return f.Holders * (f.Nodes() - 1) }

// Each is the number of streams on each link that Ways counts. One stream is for checks, the other for heartbeats, and
// each has a TCP connection of its own. Links between holders have one more, for replicas and handoffs. The model leaves out the
// stream that sync checks open.
const Each = 2

// Streams returns the number of streams in the fleet.
func (f Fleet) Streams() int { return Each*f.Ways() + f.Holders*(f.Holders-1) }

// HolderStreams returns the number of streams that begin or end at one holder.
func (f Fleet) HolderStreams() int { return Each*(f.Holders-1+f.Nodes()-1) + 2*(f.Holders-1) }

// GatewayStreams returns the number of streams that begin at one gateway. None ends there.
func (f Fleet) GatewayStreams() int { return Each * f.Holders }

// Local returns the share of all checks that are decided on the node that gets them, without leases and cached denials.
//
// A holder decides on its part of all keys, and a gateway on none. If the fleet has N nodes, one check in N is decided where it
// arrives.
func (f Fleet) Local() float64 { return 1 / float64(f.Nodes()) }

// Forwarded returns the number of checks a second that are sent to another node.
func (f Fleet) Forwarded() float64 { return f.Checks * (1 - f.Local()) }

// PartitionsOf returns the number of partitions of one holder.
func (f Fleet) PartitionsOf() float64 { return float64(f.Partitions) / float64(f.Holders) }

// Tolerance is the largest accepted relative error of the estimates.
const Tolerance = 0.2

// Near compares the measurement got with the estimate want. If they differ by more than Tolerance, it returns an error that names
// the figure.
func Near(what string, got, want float64) error {
	if math.IsNaN(got) || math.IsNaN(want) || math.Abs(got-want) > Tolerance*math.Abs(got) {
		return fmt.Errorf("%s: counted %.6g, the model says %.6g: more than %.0f %% off", what, got, want, 100*Tolerance)
	}
	return nil
}

// perSecond returns the frequency, per second, of an event that happens every d.
func perSecond(d time.Duration) float64 { return 1 / d.Seconds() }
