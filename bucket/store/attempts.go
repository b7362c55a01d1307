package store

import (
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
)

// An Attempt identifies one try of a multi-limit check across nodes. Until it succeeds, it has a
// Hold on each of its charges. The zero value means none.
type Attempt struct {
	Coordinator uint64 // the coordinating node
	Number      uint64 // its sequence number
}

// The methods below require the shard lock.

// joinCharge adds a duplicate request's hold to the original charge, and returns that charge, or
// nil if it added none. A duplicate outside any attempt makes the charge final, that is, not
// refundable.
func (rf *refunds) joinCharge(now bucket.Instant, part int, r *bucket.Request, by Attempt) *charge {
	if r.ID == "" || r.Cost == 0 {
		return nil
	}
	c := rf.findNamed(part, r.Key, chargeName(r.ID))
	switch {
	case c == nil || c.final || slices.Contains(c.attempts, by):
		return nil
	case by == (Attempt{}):
		c.final = true
		rf.queueHold(c, Attempt{})
		return nil
	}
	c.id = strings.Clone(r.ID)
	c.attempts = append(c.attempts, by)
	c.until = max(c.until, now+bucket.Instant(HoldFor))
	if c.isReplicated {
		rf.queueHold(c, by)
	}
	return c
}

// confirmCharge finalizes the charge for r's ID, because another node admitted r or its cost was
// already incurred.
func (rf *refunds) confirmCharge(part int, r *bucket.Request) {
	if c := rf.findNamed(part, r.Key, chargeName(r.ID)); c != nil && !c.final {
		c.final = true
		rf.queueHold(c, Attempt{})
	}
}

// forgetName removes r's ID from the index of charges, after r was charged outside any attempt.
// Otherwise a duplicate of r could add a hold to an older charge. That of a reservation stays for
// lastRound: its round is over, so a hold on it refunds nothing.
func (rf *refunds) forgetName(part int, r *bucket.Request) {
	if k := rf.findCharges(part, r.Key); k != nil && r.ID != "" && rf.lastRound(part, r) == 0 {
		delete(k.named, chargeName(r.ID)) // an older charge, whose ID left the cache
	}
}

// lastRound returns the round of the last charge with r's ID, or 0. A new reservation needs a higher
// one, or that charge's refund would cancel it. The charge can outlast its reservation, which may be
// evicted, and whose retention does not pause without a quorum.
func (rf *refunds) lastRound(part int, r *bucket.Request) uint64 {
	if c := rf.findNamed(part, r.Key, chargeName(r.ID)); c != nil {
		return c.round
	}
	return 0
}

// eachChargeOf visits the charges for r that the attempt may hold, and fills in an imported charge's ID.
func (rf *refunds) eachChargeOf(part int, r *bucket.Request, by Attempt, do func(*charge)) {
	k := rf.findCharges(part, r.Key)
	if k == nil {
		return
	}
	name := chargeName(r.ID)
	if c := k.named[name]; c != nil {
		c.id = strings.Clone(r.ID)
		do(c)
	}
	for _, c := range k.imported[by] {
		if name == 0 || c.name == name {
			do(c)
		}
	}
}

// releaseHold reports whether the attempt held c. Releasing the last hold sets c.refunded, and the
// caller then refunds.
func (rf *refunds) releaseHold(c *charge, by Attempt) bool {
	at := slices.Index(c.attempts, by)
	if at < 0 || c.final {
		return false
	}
	c.recordRelease(by)
	c.unindexImportedHold(by)
	if c.attempts = slices.Delete(c.attempts, at, at+1); len(c.attempts) == 0 {
		c.final, c.refunded = true, true
		if c.name == 0 && !c.isReplicated && !c.imported { // no other node knows the charge
			rf.dropCharge(rf.table.shardIndex(c.part), c)
		}
	}
	return true
}
