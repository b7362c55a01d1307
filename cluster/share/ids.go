package share

import (
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A client may repeat a request that a share admitted, with the same ID, at this node or later at the next holder. Usually such a
// request is charged on its own. If its cost is part of the key's sum instead, the holder gets its ID separately.

const (
	// maxIDs is the largest number of IDs, some 400 bytes each. The IDs of further requests are not recorded, so such a request
	// is charged again if it is repeated.
	maxIDs = 50_000

	// idAge is how long an ID is kept for the next holder, which then remembers it for the same time.
	idAge = 2 * time.Minute
)

// isOnlyID reports whether c has only an ID, because its cost is part of the key's sum.
func (c *idCharge) isOnlyID() bool { return c.req.Cost == 0 }

// recordID records the ID of req, which a share admitted and whose cost is part of the key's sum. The caller holds mu.
func (s *Shares) recordID(now bucket.Instant, p ring.Partition, req *bucket.Request) {
	if req.ID == "" || s.sentIDs >= maxIDs || s.byID[chargeID{req.Key, req.ID}] != nil {
		return
	}
	c := newIDCharge(now, p, req)
	c.req.Cost, c.req.Reserve = 0, 0
	s.addCharge(c)
	s.sentIDs++
}

// recall reports whether req is a repetition: a share has admitted it before, or its cost has already been incurred. It is then
// allowed, and takes nothing. The caller holds mu.
func (s *Shares) recall(req *bucket.Request) bool {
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

// forgetRepeat undoes one recall of req, and reports whether there was one. The caller holds mu.
func (s *Shares) forgetRepeat(req *bucket.Request) bool {
	c := s.byID[chargeID{req.Key, req.ID}]
	if c == nil || c.repeats == 0 {
		return false
	}
	c.repeats--
	return true
}

// dropOldIDs drops IDs that have waited too long for a holder. The caller holds mu.
func (s *Shares) dropOldIDs(now bucket.Instant) {
	left := sweepShares
	for _, c := range s.byID { // the order is random, so all old IDs are dropped sooner or later
		left--
		if s.sentIDs == 0 || left < 0 {
			return
		}
		if c.isOnlyID() && !c.sent && now.Sub(c.made) > idAge {
			s.drop(c)
		}
	}
}
