package borrow

import (
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
)

// hotPlaces and warmPlaces are the sizes of the two demand tables. If two warm keys share a place, one of them may get its lease
// only after the other. So there are twice as many places as leases. With 13,000 warm keys, one in ten still shares its place.
const (
	hotPlaces  = 1 << 12
	warmPlaces = 2 * leaseSets * LeaseWays
)

// demand counts the checks of keys in a span of time. It has a fixed size, and a count may be too low: if two keys share a place,
// only the one with more checks keeps its count (Misra and Gries, Finding repeated elements, 1982).
type demand struct {
	span    time.Duration
	carries uint64          // how many later spans continue a count; a check in one of them carries the count further
	places  []atomic.Uint64 // each packs 32 bits of the hash, a span number and a count
}

// The bits of a place below those of the hash.
const (
	spanBits  = 20
	countBits = 12

	maxDemand = 1<<countBits - 1 // the highest count
	hashMask  = 1<<64 - 1<<(spanBits+countBits)
	spanMask  = 1<<spanBits - 1
)

// add counts a check of the key with the hash h, at the time now. It returns the key's count, which may be too low.
func (t *demand) add(now bucket.Instant, h uint64) int64 {
	at := &t.places[h>>20%uint64(len(t.places))]
	key, span := h&hashMask, uint64(now)/uint64(t.span)&spanMask
	for {
		was := at.Load()
		count := was & maxDemand
		next := key | span<<countBits | 1
		switch {
		case (span-was>>countBits)&spanMask > t.carries: // the count has expired
		case was&hashMask == key:
			next += min(count, maxDemand-1)
		case count > 1:
			next = was - 1
		}
		if !at.CompareAndSwap(was, next) {
			continue
		}
		if next&hashMask != key {
			return 0
		}
		return int64(next & maxDemand)
	}
}
