package cost

import (
	"cmp"
	"math"

	"github.com/noriahq/noria/cluster/internal/timing"
)

// Intervals of a core's regular messages: the defaults of core.Config.
const (
	Tick = timing.Tick
	Beat = timing.Heartbeat
	Call = timing.GatewayHeartbeat

	// RestingBeat replaces Beat while nothing happens.
	RestingBeat = timing.Fence / timing.HeartbeatsPerFence
)

// Beats returns the most beats a second that a holder sends; other messages take the place of some.
// It gets the same number of answers. For gateways see Calls.
func (f Fleet) Beats() float64 { return perSecond(Beat) * float64(f.Holders-1) }

// Heard returns the number of beats a second that a holder answers: those of other holders and of gateways.
func (f Fleet) Heard() float64 { return f.Beats() + f.called() }

// RestingBeats returns the number of beats a second that a holder sends and answers while nothing happens.
func (f Fleet) RestingBeats() float64 {
	return 2*perSecond(RestingBeat)*float64(f.Holders-1) + f.called()
}

// Calls returns the number of beats a second that a gateway sends.
func (f Fleet) Calls() float64 { return perSecond(Call) * float64(f.Holders) }

// called returns the number of beats a second that a holder gets from gateways.
func (f Fleet) called() float64 { return f.Calls() * float64(f.Gateways) / float64(f.Holders) }

// Changed returns the number of a holder's keys that change between two ticks, if all active keys are checked equally
// often.
func (f Fleet) Changed() float64 {
	keys := f.Active / float64(f.Holders)
	if keys == 0 {
		return 0
	}
	asked := f.Checks / float64(f.Holders) * Tick.Seconds()
	return keys * -math.Expm1(-asked/keys)
}

// Heirs returns the number of nodes that keep replicas of one holder.
func (f Fleet) Heirs() float64 {
	if f.Holders > 3 {
		return 1
	}
	return drawn(float64(f.Holders-1), f.PartitionsOf())
}

// drawn returns the expected number of distinct elements after random draws with replacement. The first argument is the size of
// the set, and the second the number of draws.
func drawn(of, draws float64) float64 {
	if of < 1 {
		return 0
	}
	if of == 1 {
		return 1
	}
	return of * -math.Expm1(draws*math.Log1p(-1/of))
}

// Replicas returns the number of messages with changed keys that a holder sends a second. If keys have changed in a tick, the
// heir that keeps their replicas gets a message, or several if the keys do not fit into one.
func (f Fleet) Replicas() float64 {
	heirs := f.Heirs()
	if heirs == 0 {
		return 0
	}
	each := f.Changed() / heirs
	full := each * float64(entryReserve+f.KeyLen+parcelReserve) / messageFull
	return perSecond(Tick) * heirs * (-math.Expm1(-each) + full)
}

// Sizes by which core splits its entries into messages: see core's parcelBytes.
const (
	entryReserve  = 100
	parcelReserve = 100
	messageFull   = 48 << 10
	parcelLeast   = 1024 // core counts a smaller parcel as this many bytes, because packing it takes time too
)

// ReplicaBytes returns the bytes a second that a holder sends in the messages of Replicas. A message groups changed keys by
// partition.
func (f Fleet) ReplicaBytes() float64 {
	changed := f.Changed() * perSecond(Tick)
	parcels := drawn(f.PartitionsOf(), f.Changed()) * perSecond(Tick)
	return changed*(ChangeBytes+float64(f.KeyLen)) + parcels*ParcelBytes + f.Replicas()*(TellBytes+LimitBytes+AnsweredBytes)
}

// A Change is the cost for the whole fleet when one holder joins or leaves.
type Change struct {
	Claims    float64 // messages in which holders claim partitions, including partitions that they already hold
	Moved     float64 // partitions that get another holder
	Filled    float64 // complete replicas that are sent again
	MovedKeys float64 // buckets that are sent to new holders, without those in replicas
	Bytes     float64 // bytes of the buckets in MovedKeys and of their replicas
	Wire      float64 // bytes of claims and their answers
	Within    float64 // seconds until a joining holder has its partitions
	Whole     float64 // seconds until the joining holder, on its own, has sent complete replicas of its partitions
}

// pace returns the bytes a second that a holder sends for moves that are not urgent.
func (f Fleet) pace() int { return cmp.Or(f.Pace, 4<<20) }

// claimedShare bounds a claim for partitions that a holder already has. Such a claim covers at most 1/claimedShare of all
// partitions.
const claimedShare = 16

// firstWithOneHeir is the smallest number of holders at which each has one heir. When a fleet reaches that size or falls below it,
// replicas of partitions that do not move get another heir too.
const firstWithOneHeir = 4

// claimsForAll returns how many claims a holder needs for all partitions that it already has, if there are n holders.
func claimsForAll(n float64) float64 { return max(1, claimedShare/n+0.5) }

// Join returns the cost when one more holder joins. The new holder claims its partitions from all other holders. They also send it
// claims for the partitions that they already hold.
func (f Fleet) Join() Change {
	n := float64(f.Holders + 1)
	c := f.change((n-1)+(n-1)*claimsForAll(n), n, n)
	c.Wire += (n - 1) * drawn(n, c.Moved) * (1 + float64(f.NameLen)) // each answer has the names of all holders of the claimed partitions
	each := max(parcelLeast, parcelReserve+f.Keys/float64(f.Partitions)*(entryReserve+float64(f.KeyLen)))
	c.Whole = c.Moved * each / float64(f.pace())
	c.Within = c.Whole / float64(f.Holders) // all others send at the same time
	if n == firstWithOneHeir {
		c.Whole += c.Within // the others send their replicas after their handoffs
	}
	return c
}

// Leave returns the cost when one holder leaves. The other holders claim its partitions. They also send it claims for the
// partitions that they already hold.
func (f Fleet) Leave() Change {
	n := float64(f.Holders)
	return f.change((n-1)*(n-1)+(n-1)*claimsForAll(n), n, n*(n-1))
}

// change returns the cost when one of n holders joins or leaves. The argument claims is the number of claims. On average a claim
// covers the fraction 1/sparse of all partitions.
func (f Fleet) change(claims, n, sparse float64) Change {
	p := float64(f.Partitions)
	c := Change{Claims: claims, Moved: p / n, Filled: 2 * p / n, MovedKeys: f.Keys / n}
	if n == firstWithOneHeir {
		c.Filled += p / n
	}
	c.Bytes = (c.MovedKeys + f.Keys*c.Filled/p) * (StateBytes + float64(f.KeyLen))
	moved, held := float64(ClaimedBytes+PlaceBytes), float64(ClaimedBytes+PlaceBytes)
	if sparse >= 64 {
		moved++
	}
	if n >= 64 {
		held++
	}
	c.Wire = claims*(TellBytes+AnsweredBytes) + (n-1)*p/n*(moved+held)
	return c
}
