package share

import (
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A Charge is a cost that the holder of a key still has to take from its bucket. It comes either from requests that a share
// admitted, or from a cost that has already been incurred.
type Charge struct {
	Partition ring.Partition
	Request   bucket.Request

	single *idCharge // the request, if it is charged by its ID; nil if the Charge is the sum of the key's other requests
	share  *share    // the share that admitted the sum; nil if single is set
}

// An idCharge is a request that is charged on its own, with its ID. It is either a request that a share admitted, or a cost that
// has already been incurred. If a holder has charged the same request before, it recognizes the ID and does not charge it again. A
// reservation can then also be settled at the holder.
//
// If the Cost of req is 0, the cost is part of the key's sum, and the holder gets only the ID: see ids.go.
type idCharge struct {
	share   *share // the share that admitted the request; nil for a cost that was already incurred
	part    ring.Partition
	req     bucket.Request // with copies of its strings
	made    bucket.Instant
	repeats int  // how often the same request was repeated and admitted again
	sent    bool // the charge is on its way to the holder
	settled *bucket.Settlement

	refunded bool // the tokens were given back, and the request may be admitted again
}

type chargeID struct{ key, id string }

// maxSingle is the largest number of requests that are charged on their own, some 400 bytes each. Further requests become part
// of a key's sum. Requests without a reservation use at most half of that number.
const maxSingle = 50_000

// maxOwed bounds the sums of a share's charges, so that they cannot overflow. It is more than 20 of the largest buckets.
const maxOwed = 1 << 61

// AddCost records a charge for req, a cost that has already been incurred, for the next holder. It also takes the cost from this
// node's share, which then admits less until there is a holder. It returns false if there are too many such costs.
func (s *Shares) AddCost(now, lost bucket.Instant, members int, p ring.Partition, req *bucket.Request) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byID[chargeID{req.Key, req.ID}] != nil {
		return true // the same cost was recorded before
	}
	if len(s.byID)-s.sentIDs >= maxSingle {
		return false
	}
	s.addCharge(newIDCharge(now, p, req))
	if sh := s.shareOf(now, lost, members, p, req); sh != nil {
		sh.used = now
		sh.overdraw(now, members, &req.Limit, req.Cost)
	}
	return true
}

// recordCharge records a charge of cost tokens for req, which sh has just admitted, for the next holder. The caller holds mu.
func (s *Shares) recordCharge(now bucket.Instant, p ring.Partition, sh *share, req *bucket.Request, cost int64) {
	isKnown := s.byID[chargeID{req.Key, req.ID}] != nil // an earlier attempt was refunded while its charge was on its way
	room := maxSingle
	if req.Reserve == 0 {
		room /= 2
	}
	if req.ID != "" && cost == req.Cost && len(s.byID)-s.sentIDs < room && !isKnown && sh.reserved < maxOwed {
		c := newIDCharge(now, p, req)
		c.share, c.req.Served = sh, req.Reserve == 0 // the holder takes all of a served cost, however much the bucket owes
		s.addCharge(c)
		sh.reserved += cost
		return
	}
	s.owe(req.Key, sh, cost)
	s.recordID(now, p, req)
}

// newIDCharge returns an idCharge for req with copies of its strings.
func newIDCharge(now bucket.Instant, p ring.Partition, req *bucket.Request) *idCharge {
	c := &idCharge{part: p, req: *req, made: now}
	c.req.Key, c.req.ID, c.req.Limit.Zone = strings.Clone(req.Key), strings.Clone(req.ID), strings.Clone(req.Limit.Zone)
	return c
}

// addCharge adds c. The caller holds mu.
func (s *Shares) addCharge(c *idCharge) {
	s.byID[chargeID{c.req.Key, c.req.ID}] = c
	s.addDue(c.part, 1)
}

// addDue adds the given count to the number of undelivered charges of partition p. The caller holds mu.
func (s *Shares) addDue(p ring.Partition, count int) {
	s.due[p] += count
	if s.due[p] == 0 {
		delete(s.due, p)
	}
}

// owe adds cost to the sum of key, which the next holder will be charged. sh is the share of key. The caller holds mu.
func (s *Shares) owe(key string, sh *share, cost int64) {
	if sh.owed == 0 && cost > 0 {
		s.owing[strings.Clone(key)] = sh
		s.addDue(sh.part, 1)
	}
	sh.owed = min(sh.owed+cost, maxOwed)
}

// reduceDebt subtracts cost from the sum that sh owes for key, down to 0. The caller holds mu.
func (s *Shares) reduceDebt(key string, sh *share, cost int64) {
	if sh.owed > 0 && sh.owed <= cost {
		delete(s.owing, key)
		s.addDue(sh.part, -1)
	}
	sh.owed = max(sh.owed-cost, 0)
}

// Uncharge cancels the charge for a request without an ID that a share has admitted, because the holder has charged it too. The
// share does not get the tokens back.
func (s *Shares) Uncharge(key string, cost int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if sh := s.byKey[key]; sh != nil {
		s.reduceDebt(key, sh, cost)
	}
}

// cancelCharge cancels the charge for req. It returns false if req's cost is part of the key's sum, from which the caller has to
// subtract it. The caller holds mu.
func (s *Shares) cancelCharge(req *bucket.Request) bool {
	c := s.byID[chargeID{req.Key, req.ID}]
	switch {
	case c == nil:
		return false
	case c.sent && !c.isOnlyID():
		c.settled, c.refunded = &bucket.Settlement{Key: c.req.Key, ID: c.req.ID}, true // settle the charge that is on its way at a cost of 0
	case !c.sent:
		s.drop(c)
	}
	return !c.isOnlyID()
}

// TakeCharges removes and returns charges of the partitions for which isReachable returns true. The argument limit is their
// maximum number. The caller passes each of them to Delivered once the holder has it, and otherwise to PutBack. isReachable is
// called with a lock held, and must not call s.
func (s *Shares) TakeCharges(limit int, isReachable func(ring.Partition) bool) (charges []Charge) {
	s.mu.Lock()
	defer s.mu.Unlock()
	look := sweepShares
	for _, c := range s.byID { // the order is random, so that in time all are found
		look--
		if len(charges) >= limit/2 || look < 0 { // leave room for sums
			break
		}
		if c.sent || !isReachable(c.part) {
			continue
		}
		c.sent = true
		charges = append(charges, Charge{Partition: c.part, Request: c.req, single: c})
	}
	look = sweepShares
	for key, sh := range s.owing {
		look--
		if len(charges) == limit || look < 0 {
			break
		}
		if !isReachable(sh.part) {
			continue
		}
		cost := min(sh.owed, max(sh.limit.Burst, bucket.MaxCost))
		charges = append(charges, Charge{Partition: sh.part, Request: bucket.Request{Key: key, Limit: sh.limit, Cost: cost}, share: sh})
		s.addDue(sh.part, 1) // the charge counts as due until it is delivered
		s.reduceDebt(key, sh, cost)
	}
	return charges
}

// PutBack takes back a charge that was not delivered, so that TakeCharges returns it again.
func (s *Shares) PutBack(c Charge) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.single != nil {
		c.single.sent = false
		return
	}
	sh := s.byKey[c.Request.Key]
	if sh == nil { // Sweep has dropped the share in the meantime, because it owed nothing
		sh = c.share
		s.byKey[strings.Clone(c.Request.Key)] = sh
	}
	s.owe(c.Request.Key, sh, c.Request.Cost)
	s.addDue(c.Partition, -1)
}

// Delivered removes c after the holder was charged. If the request was settled in the meantime, it keeps c and returns the
// settlement. The caller then sends the settlement to the holder and calls Settled.
func (s *Shares) Delivered(c Charge) *bucket.Settlement {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.single == nil {
		s.addDue(c.Partition, -1)
		return nil
	}
	if c.single.settled != nil {
		return c.single.settled
	}
	s.drop(c.single)
	return nil
}

// Settled removes c after its holder has got the settlement.
func (s *Shares) Settled(c Charge) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drop(c.single)
}

// drop forgets c. The caller holds mu.
func (s *Shares) drop(c *idCharge) {
	delete(s.byID, chargeID{c.req.Key, c.req.ID})
	s.addDue(c.part, -1)
	if c.isOnlyID() {
		s.sentIDs--
	}
	if c.share != nil {
		c.share.reserved -= c.req.Cost
	}
}

// Settle records settlements of reservations that this node's shares admitted, as long as the holder has not been charged for
// them. It returns one answer for each settlement. In an answer, Known is false if this node has no such reservation. If it has
// none of the reservations, Settle may return nil.
func (s *Shares) Settle(all []bucket.Settlement) (answers []bucket.Settled) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.byID) == 0 {
		return nil
	}
	answers = make([]bucket.Settled, len(all))
	for i := range all {
		st := &all[i]
		c := s.byID[chargeID{st.Key, st.ID}]
		if c == nil || c.req.Reserve == 0 {
			continue
		}
		answers[i] = bucket.Settled{Known: true, Reserved: c.req.Cost, Charged: c.req.Cost}
		switch {
		case c.settled != nil:
		case st.Renew > 0:
			c.req.Reserve = max(c.req.Reserve, st.Renew)
		default:
			c.settled = &bucket.Settlement{Key: c.req.Key, ID: c.req.ID, Cost: st.Cost, Outcome: st.Outcome}
		}
		if c.settled != nil {
			answers[i].Charged = c.settled.Cost
		}
	}
	return answers
}

// Pending returns the number of undelivered charges of the given partitions. Without arguments it counts those of all partitions.
func (s *Shares) Pending(partitions ...ring.Partition) (count int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range partitions {
		count += s.due[p]
	}
	if len(partitions) == 0 {
		for _, due := range s.due {
			count += due
		}
	}
	return count
}
