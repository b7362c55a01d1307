package share

import (
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Clients may retry a request admitted in degraded mode, here or at the next holder. If its cost
// was aggregated, the holder gets its ID separately for deduplication.

const (
	// maxIDs bounds the IDs, about 400 bytes each. Beyond it, retries are charged again.
	maxIDs = 50_000

	// idTTL applies here, and again at the next holder.
	idTTL = 2 * time.Minute
)

// isOnlyID reports whether c's cost was aggregated.
func (c *idCharge) isOnlyID() bool { return c.req.Cost == 0 }

// recordID records the ID of an aggregated request. The caller holds mu.
func (s *Shares) recordID(now bucket.Instant, p ring.Partition, req *bucket.Request) {
	if req.ID == "" || s.idOnlyCount >= maxIDs || s.byID[chargeID{req.Key, req.ID}] != nil {
		return
	}
	c := newIDCharge(now, p, req)
	c.req.Cost, c.req.Reserve = 0, 0
	s.addCharge(c)
	s.idOnlyCount++
}

// recordRepeat reports whether req duplicates a recorded charge, and is thus allowed for free. The
// caller holds mu.
func (s *Shares) recordRepeat(req *bucket.Request) bool {
	if req.ID == "" || req.Cost == 0 {
		return false
	}
	c := s.byID[chargeID{req.Key, req.ID}]
	if c == nil || c.refunded {
		return false
	}
	c.repeats++
	return true
}

// forgetRepeat undoes one recordRepeat, if any. The caller holds mu.
func (s *Shares) forgetRepeat(req *bucket.Request) bool {
	c := s.byID[chargeID{req.Key, req.ID}]
	if c == nil || c.repeats == 0 {
		return false
	}
	c.repeats--
	return true
}

// dropOldIDs requires mu.
func (s *Shares) dropOldIDs(now bucket.Instant) {
	left := sweepBatch
	for _, c := range s.byID { // random order eventually covers all
		left--
		if s.idOnlyCount == 0 || left < 0 {
			return
		}
		if c.isOnlyID() && !c.inFlight && now.Sub(c.created) > idTTL {
			s.drop(c)
		}
	}
}
