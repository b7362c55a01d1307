package lease

import (
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
)

// demandPlaces is the size of the demand table.
const demandPlaces = 1 << 12

// demand counts the checks of keys in spans of hotTime. It has a fixed size, and a count may be too low: if two keys share a
// place, only the one with more checks keeps its count (Misra and Gries, Finding repeated elements, 1982).
type demand struct {
	places [demandPlaces]atomic.Uint64 // each packs 32 bits of the hash, a span number and a count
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
	at := &t.places[h>>20%demandPlaces]
	key, span := h&hashMask, uint64(now)/uint64(hotTime)&spanMask
	for {
		was := at.Load()
		count := was & maxDemand
		next := key | span<<countBits | 1
		switch {
		case was>>countBits&spanMask != span: // the count has expired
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
