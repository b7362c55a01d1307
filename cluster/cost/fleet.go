// Package cost estimates a node's traffic and memory as pure functions of cluster size and load.
//
// This package is part of Noria's engine. Applications do not need it. Only tests import it, to
// compare it with measurements and to generate the tables in cluster/cost/README.md and
// docs/tasks/sizing.md.
//
// This package is outside the contract of docs/reference/go-packages.md, and may change in any release.
package cost

import (
	"fmt"
	"math"
	"time"
)

// A Fleet is a cluster's size and load.
type Fleet struct {
	Holders    int
	Gateways   int // nodes that hold no partitions
	Partitions int
	Keys       float64 // buckets that are not full
	Checks     float64 // per second, spread evenly over nodes
	Active     float64 // keys checked, uniformly
	KeyLen     int     // bytes
	NameLen    int     // bytes per node name
	MoveRate   int     // core.Config.MoveRate; 0 for its default
}

// Auto returns a cluster of nodes with the role auto and enough capacity.
func Auto(nodes int) Fleet {
	holders := min(nodes, max(7, int(math.Sqrt(float64(nodes)))))
	return Fleet{Holders: holders, Gateways: nodes - holders}
}

// Ring is the default number of partitions.
const Ring = 16_384

// Nodes returns the number of nodes.
func (f Fleet) Nodes() int { return f.Holders + f.Gateways }

// links returns the number of links. Every node connects to every other holder.
func (f Fleet) links() int { return f.Holders * (f.Nodes() - 1) }

// StreamsPerLink is the number of streams, and TCP connections, per link: for checks and for heartbeats.
// Holders add one for replicas and handoffs. The sync check stream is not modeled.
const StreamsPerLink = 2

// Streams returns the cluster's stream count.
func (f Fleet) Streams() int { return StreamsPerLink*f.links() + f.Holders*(f.Holders-1) }

// holderStreams returns a holder's inbound and outbound streams.
func (f Fleet) holderStreams() int { return StreamsPerLink*(f.Holders-1+f.Nodes()-1) + 2*(f.Holders-1) }

// gatewayStreams returns a gateway's streams, all outbound.
func (f Fleet) gatewayStreams() int { return StreamsPerLink * f.Holders }

// local returns the fraction of checks that arrive at their holder, ignoring leases and cached denials.
func (f Fleet) local() float64 { return 1 / float64(f.Nodes()) }

// forwarded returns the forwarded checks per second.
func (f Fleet) forwarded() float64 { return f.Checks * (1 - f.local()) }

// partitionsOf returns the partitions per holder.
func (f Fleet) partitionsOf() float64 { return float64(f.Partitions) / float64(f.Holders) }

// tolerance is the largest accepted relative error of the estimates.
const tolerance = 0.2

// Near returns an error naming what unless the measurement got is within tolerance of the estimate want.
func Near(what string, got, want float64) error {
	if math.IsNaN(got) || math.IsNaN(want) || math.Abs(got-want) > tolerance*math.Abs(got) {
		return fmt.Errorf("%s: counted %.6g, the model says %.6g: more than %.0f %% off", what, got, want, 100*tolerance)
	}
	return nil
}

func perSecond(d time.Duration) float64 { return 1 / d.Seconds() }
