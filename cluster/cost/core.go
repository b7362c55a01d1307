package cost

import (
	"cmp"
	"math"

	"github.com/noriahq/noria/cluster/internal/timing"
)

// Default intervals of core.Config.
const (
	Tick             = timing.Tick
	heartbeat        = timing.Heartbeat
	gatewayHeartbeat = timing.GatewayHeartbeat

	// idleHeartbeat is the heartbeat interval of an idle holder.
	idleHeartbeat = timing.Fence / timing.HeartbeatsPerFence
)

// Heartbeats returns a holder's maximum heartbeats per second, each with a response. Other messages replace some.
func (f Fleet) Heartbeats() float64 { return perSecond(heartbeat) * float64(f.Holders-1) }

// HeartbeatsReceived returns the heartbeats per second that a holder receives, including from gateways.
func (f Fleet) HeartbeatsReceived() float64 { return f.Heartbeats() + f.gatewayHeartbeatsPerHolder() }

// IdleHeartbeats returns the heartbeats per second that an idle holder sends and receives.
func (f Fleet) IdleHeartbeats() float64 {
	return 2*perSecond(idleHeartbeat)*float64(f.Holders-1) + f.gatewayHeartbeatsPerHolder()
}

// GatewayHeartbeats returns a gateway's heartbeats per second.
func (f Fleet) GatewayHeartbeats() float64 { return perSecond(gatewayHeartbeat) * float64(f.Holders) }

func (f Fleet) gatewayHeartbeatsPerHolder() float64 {
	return f.GatewayHeartbeats() * float64(f.Gateways) / float64(f.Holders)
}

// Changed returns a holder's changed keys per tick, under uniform load.
func (f Fleet) Changed() float64 {
	keys := f.Active / float64(f.Holders)
	if keys == 0 {
		return 0
	}
	checks := f.Checks / float64(f.Holders) * Tick.Seconds()
	return keys * -math.Expm1(-checks/keys)
}

// heirs returns the number of nodes that keep replicas of one holder.
func (f Fleet) heirs() float64 {
	if f.Holders > 3 {
		return 1
	}
	return expectedDistinct(float64(f.Holders-1), f.partitionsOf())
}

// expectedDistinct is for random draws with replacement from a set of the given size.
func expectedDistinct(population, draws float64) float64 {
	if population < 1 {
		return 0
	}
	if population == 1 {
		return 1
	}
	return population * -math.Expm1(draws*math.Log1p(-1/population))
}

// Replicas returns a holder's replication messages per second: at least one per tick and heir with changes.
func (f Fleet) Replicas() float64 {
	heirs := f.heirs()
	if heirs == 0 {
		return 0
	}
	each := f.Changed() / heirs
	full := each * float64(entryReserve+f.KeyLen+parcelReserve) / messageFull
	return perSecond(Tick) * heirs * (-math.Expm1(-each) + full)
}

// Sizes by which core splits messages into per-partition chunks (parcels): see core/parcel.go.
const (
	entryReserve  = 100
	parcelReserve = 100
	messageFull   = 48 << 10
	minParcelCost = 1024 // the minimum charged, since packing takes time too
)

// ReplicaBytes returns the bytes per second of Replicas.
func (f Fleet) ReplicaBytes() float64 {
	changed := f.Changed() * perSecond(Tick)
	parcels := expectedDistinct(f.partitionsOf(), f.Changed()) * perSecond(Tick)
	return changed*(ChangeBytes+float64(f.KeyLen)) + parcels*ParcelBytes + f.Replicas()*(CoreMessageBytes+LimitBytes+EmptyResponseBytes)
}

// A Change is the cluster-wide cost of one holder joining or leaving. A claim is a node's request
// for its new partitions, sent to all others. A recheck is a claim for partitions that it already
// holds.
type Change struct {
	Claims    float64 // claim messages, including rechecks of held partitions
	Moved     float64 // partitions handed off
	Filled    float64 // full replicas resent
	movedKeys float64 // buckets handed off
	Bytes     float64 // of those buckets and the replicas
	Wire      float64 // bytes of claims and responses
	Within    float64 // seconds until a joining holder has its partitions
	Whole     float64 // seconds until it has fully replicated them
}

// pace returns the throttled transfer rate in bytes per second.
func (f Fleet) pace() int { return cmp.Or(f.MoveRate, 4<<20) }

// recheckShare limits a recheck to 1/recheckShare of all partitions.
const recheckShare = 16

// firstWithOneHeir is the holder count from which each has one heir. Crossing it also moves the
// replicas of unmoved partitions.
const firstWithOneHeir = 4

// rechecks returns how many claims one of n holders needs to recheck its partitions.
func rechecks(n float64) float64 { return max(1, recheckShare/n+0.5) }

// Join returns the cost of adding a holder, which claims from all others while they recheck with it.
func (f Fleet) Join() Change {
	n := float64(f.Holders + 1)
	c := f.change((n-1)+(n-1)*rechecks(n), n, n)
	c.Wire += (n - 1) * expectedDistinct(n, c.Moved) * (1 + float64(f.NameLen)) // responses name the holders
	each := max(minParcelCost, parcelReserve+f.Keys/float64(f.Partitions)*(entryReserve+float64(f.KeyLen)))
	c.Whole = c.Moved * each / float64(f.pace())
	c.Within = c.Whole / float64(f.Holders) // the others send concurrently
	if n == firstWithOneHeir {
		c.Whole += c.Within // replicas follow handoffs
	}
	return c
}

// Leave returns the cost of removing a holder. The others claim its partitions and recheck their own.
func (f Fleet) Leave() Change {
	n := float64(f.Holders)
	return f.change((n-1)*(n-1)+(n-1)*rechecks(n), n, n*(n-1))
}

// change assumes n holders, and that the average claim covers 1/sparse of all partitions.
func (f Fleet) change(claims, n, sparse float64) Change {
	p := float64(f.Partitions)
	c := Change{Claims: claims, Moved: p / n, Filled: 2 * p / n, movedKeys: f.Keys / n}
	if n == firstWithOneHeir {
		c.Filled += p / n
	}
	c.Bytes = (c.movedKeys + f.Keys*c.Filled/p) * (StateBytes + float64(f.KeyLen))
	moved, held := float64(ClaimedBytes+PlaceBytes), float64(ClaimedBytes+PlaceBytes)
	if sparse >= 64 {
		moved++
	}
	if n >= 64 {
		held++
	}
	c.Wire = claims*(CoreMessageBytes+EmptyResponseBytes) + (n-1)*p/n*(moved+held)
	return c
}
