package share

import (
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A Charge is a cost to deliver to a key's holder. It was either already incurred, or admitted by a
// share (this node's fraction of the limit while the holder was unreachable).
type Charge struct {
	Partition ring.Partition
	Request   bucket.Request

	single *idCharge // nil if this is the key's aggregate charge
	share  *share    // nil if single is set
}

// An idCharge is a request charged individually, so that the holder can deduplicate it by ID and
// settle its reservation. If req.Cost is 0, the cost is in the key's aggregate and only the ID is
// sent; see ids.go.
type idCharge struct {
	share    *share // nil for an already incurred cost
	part     ring.Partition
	req      bucket.Request // with copies of its strings
	created  bucket.Instant
	repeats  int // admitted duplicates
	inFlight bool
	settled  *bucket.Settlement

	refunded bool // the request may be admitted again
}

type chargeID struct{ key, id string }

// maxIDCharges bounds individual charges, about 400 bytes each; the rest are aggregated. Requests
// without a reservation may use half.
const maxIDCharges = 50_000

// maxOwed prevents overflow. It exceeds 20 maximum-size buckets.
const maxOwed = 1 << 61

// AddCost records an already incurred cost for the next holder, and deducts it from this node's
// share. It returns false if too many are pending.
func (s *Shares) AddCost(now, lost bucket.Instant, members int, p ring.Partition, req *bucket.Request) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byID[chargeID{req.Key, req.ID}] != nil {
		return true // duplicate
	}
	if len(s.byID)-s.idOnlyCount >= maxIDCharges {
		return false
	}
	s.addCharge(newIDCharge(now, p, req))
	if sh := s.shareOf(now, lost, members, p, req); sh != nil {
		sh.usedAt = now
		sh.overdraw(now, members, &req.Limit, req.Cost)
	}
	return true
}

// recordCharge records cost for a request that sh just admitted. The caller holds mu.
func (s *Shares) recordCharge(now bucket.Instant, p ring.Partition, sh *share, req *bucket.Request, cost int64) {
	sh.coldStart = req.ColdStart
	isKnown := s.byID[chargeID{req.Key, req.ID}] != nil // an earlier attempt was refunded in flight
	room := maxIDCharges
	if req.Reserve == 0 {
		room /= 2
	}
	if req.ID != "" && cost == req.Cost && len(s.byID)-s.idOnlyCount < room && !isKnown && sh.reserved < maxOwed {
		c := newIDCharge(now, p, req)
		c.share, c.req.Served = sh, req.Reserve == 0 // a served cost is charged in full, even if the bucket is overdrawn
		s.addCharge(c)
		sh.reserved += cost
		return
	}
	s.addOwed(req.Key, sh, cost)
	s.recordID(now, p, req)
}

func newIDCharge(now bucket.Instant, p ring.Partition, req *bucket.Request) *idCharge {
	c := &idCharge{part: p, req: *req, created: now}
	c.req.Key, c.req.ID, c.req.Limit.Zone = strings.Clone(req.Key), strings.Clone(req.ID), strings.Clone(req.Limit.Zone)
	return c
}

// addCharge requires mu.
func (s *Shares) addCharge(c *idCharge) {
	s.byID[chargeID{c.req.Key, c.req.ID}] = c
	s.addPending(c.part, 1)
}

// addPending requires mu.
func (s *Shares) addPending(p ring.Partition, count int) {
	s.pending[p] += count
	if s.pending[p] == 0 {
		delete(s.pending, p)
	}
}

// addOwed increases key's aggregate charge. The caller holds mu.
func (s *Shares) addOwed(key string, sh *share, cost int64) {
	if sh.owed == 0 && cost > 0 {
		s.owing[strings.Clone(key)] = sh
		s.addPending(sh.part, 1)
	}
	sh.owed = min(sh.owed+cost, maxOwed)
}

// subtractOwed decreases key's aggregate charge, down to 0. The caller holds mu.
func (s *Shares) subtractOwed(key string, sh *share, cost int64) {
	if sh.owed > 0 && sh.owed <= cost {
		delete(s.owing, key)
		s.addPending(sh.part, -1)
	}
	sh.owed = max(sh.owed-cost, 0)
}

// Uncharge cancels the charge for an ID-less request that the holder also charged. The share gets no refund.
func (s *Shares) Uncharge(key string, cost int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if sh := s.byKey[key]; sh != nil {
		s.subtractOwed(key, sh, cost)
	}
}

// cancelCharge returns false if the caller must subtract req's cost from the aggregate instead. The
// caller holds mu.
func (s *Shares) cancelCharge(req *bucket.Request) bool {
	c := s.byID[chargeID{req.Key, req.ID}]
	switch {
	case c == nil:
		return false
	case c.inFlight && !c.isOnlyID():
		c.settled, c.refunded = &bucket.Settlement{Key: c.req.Key, ID: c.req.ID}, true // settle the in-flight charge at 0
	case !c.inFlight:
		s.drop(c)
	}
	return !c.isOnlyID()
}

// TakeCharges dequeues up to limit charges of reachable partitions. Pass each to Delivered or
// PutBack. isReachable runs under a lock and must not call s.
func (s *Shares) TakeCharges(limit int, isReachable func(ring.Partition) bool) (charges []Charge) {
	s.mu.Lock()
	defer s.mu.Unlock()
	scanBudget := sweepBatch
	for _, c := range s.byID { // random order eventually covers all
		scanBudget--
		if len(charges) >= limit/2 || scanBudget < 0 { // leave room for aggregates
			break
		}
		if c.inFlight || !isReachable(c.part) {
			continue
		}
		c.inFlight = true
		charges = append(charges, Charge{Partition: c.part, Request: c.req, single: c})
	}
	scanBudget = sweepBatch
	for key, sh := range s.owing {
		scanBudget--
		if len(charges) == limit || scanBudget < 0 {
			break
		}
		if !isReachable(sh.part) {
			continue
		}
		cost := min(sh.owed, max(sh.limit.Burst, bucket.MaxCost))
		req := bucket.Request{Key: key, Limit: sh.limit, Cost: cost, ColdStart: sh.coldStart}
		charges = append(charges, Charge{Partition: sh.part, Request: req, share: sh})
		s.addPending(sh.part, 1) // pending until delivered
		s.subtractOwed(key, sh, cost)
	}
	return charges
}

// PutBack requeues an undelivered charge.
func (s *Shares) PutBack(c Charge) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.single != nil {
		c.single.inFlight = false
		return
	}
	sh := s.byKey[c.Request.Key]
	if sh == nil { // swept while it owed nothing
		sh = c.share
		s.byKey[strings.Clone(c.Request.Key)] = sh
	}
	s.addOwed(c.Request.Key, sh, c.Request.Cost)
	s.addPending(c.Partition, -1)
}

// Delivered removes c once the holder has it. If the request was settled meanwhile, it keeps c and
// returns the settlement; forward that and call Settled.
func (s *Shares) Delivered(c Charge) *bucket.Settlement {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.single == nil {
		s.addPending(c.Partition, -1)
		return nil
	}
	if c.single.settled != nil {
		return c.single.settled
	}
	s.drop(c.single)
	return nil
}

// Settled removes c once the holder has its settlement.
func (s *Shares) Settled(c Charge) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drop(c.single)
}

// drop requires mu.
func (s *Shares) drop(c *idCharge) {
	delete(s.byID, chargeID{c.req.Key, c.req.ID})
	s.addPending(c.part, -1)
	if c.isOnlyID() {
		s.idOnlyCount--
	}
	if c.share != nil {
		c.share.reserved -= c.req.Cost
	}
}

// Settle settles locally admitted reservations that are not yet delivered. It returns one result
// each, with Known false for unknown ones, or possibly nil if all are unknown.
func (s *Shares) Settle(all []bucket.Settlement) (results []bucket.Settled) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.byID) == 0 {
		return nil
	}
	results = make([]bucket.Settled, len(all))
	for i := range all {
		st := &all[i]
		c := s.byID[chargeID{st.Key, st.ID}]
		if c == nil || c.req.Reserve == 0 {
			continue
		}
		results[i] = bucket.Settled{Known: true, Reserved: c.req.Cost, Charged: c.req.Cost}
		switch {
		case c.settled != nil:
		case st.Renew > 0:
			c.req.Reserve = max(c.req.Reserve, st.Renew)
		default:
			c.settled = &bucket.Settlement{Key: c.req.Key, ID: c.req.ID, Cost: st.Cost, Outcome: st.Outcome}
		}
		if c.settled != nil {
			results[i].Charged = c.settled.Cost
		}
	}
	return results
}

// Pending counts the undelivered charges of the given partitions, or of all if none are given.
func (s *Shares) Pending(partitions ...ring.Partition) (count int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range partitions {
		count += s.pending[p]
	}
	if len(partitions) == 0 {
		for _, due := range s.pending {
			count += due
		}
	}
	return count
}
