package bucket

import (
	"slices"
	"strings"
)

// An Attempt identifies one attempt at a check of several limits, on all nodes that take part in it. The zero Attempt
// means no attempt.
type Attempt struct {
	Asker  uint64 // the node that decides whether the attempt succeeds
	Number uint64 // counts the attempts of Asker
}

// The caller of each method below has locked the shard.

// joinCharge is for a request that got a remembered answer. It adds a hold of the attempt on the original charge, and returns that
// charge, or nil if it adds no hold. If there is no attempt, it makes that charge final.
func (rf *refunds) joinCharge(now Instant, part int, r *Request, by Attempt) *charge {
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
	c.until = max(c.until, now+Instant(HoldFor))
	if c.isReplicated {
		rf.queueHold(c, by)
	}
	return c
}

// confirmCharge makes the charge for r's ID final, so that no attempt can give it up. It is called when another node
// has admitted r, or when r's cost has already occurred.
func (rf *refunds) confirmCharge(part int, r *Request) {
	if c := rf.findNamed(part, r.Key, chargeName(r.ID)); c != nil && !c.final {
		c.final = true
		rf.queueHold(c, Attempt{})
	}
}

// forgetName is for a request that was charged without an attempt. No later request with its ID can join a charge.
func (rf *refunds) forgetName(part int, r *Request) {
	if k := rf.findCharges(part, r.Key); k != nil && r.ID != "" {
		delete(k.named, chargeName(r.ID)) // an older charge, whose ID was forgotten
	}
}

// eachChargeOf calls the function do with the charges for r that the given attempt may hold. It tells an imported charge the ID of r.
func (rf *refunds) eachChargeOf(part int, r *Request, by Attempt, do func(*charge)) {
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

// releaseHold ends the hold of an attempt on c, and reports whether there was one. If it was the last hold, it sets c.refunded, and
// the caller makes the refund.
func (rf *refunds) releaseHold(c *charge, by Attempt) bool {
	at, all := slices.Index(c.attempts, by), rf.byShard[rf.table.shardIndex(c.part)]
	if at < 0 || c.final || all == nil || all.queue.indexOf(c) < 0 { // dropOldestCharge drops a charge without setting final
		return false
	}
	c.recordGivenUp(by)
	c.unlistImportedHold(by)
	if c.attempts = slices.Delete(c.attempts, at, at+1); len(c.attempts) == 0 {
		c.final, c.refunded = true, true
		if c.name == 0 && !c.isReplicated && !c.imported { // no other node knows the charge
			rf.dropCharge(rf.table.shardIndex(c.part), c)
		}
	}
	return true
}
