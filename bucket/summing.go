package bucket

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket/limit"
)

// A merge of two branches adds their spend (see branch.go), including the charges of checks that are in
// flight and will roll back. Such a charge must be refunded exactly once.
//
// Charges form a stack, whose bottom is the spend that both copies had. A charge above it is in one
// copy only, and stays refundable. One within it is refundable only if both copies still hold it,
// because the sum may already include its refund.

// A sum is what a merge did to one key, in units.
type sum struct {
	incoming int64 // the other copy's debt
	added    int64 // the part of it that this copy lacked
}

// common returns the spend that both copies had.
func (s sum) common() int64 { return s.incoming - s.added }

// maxCancellations bounds a shard's list. Beyond it the oldest are dropped, and their charges stay.
const maxCancellations = 1 << 8

// cancellationFor exceeds the time for which a holder without a quorum keeps its holds.
const cancellationFor = 6 * time.Minute

// A cancellation is a rollback that may have arrived before the copy that has its charge. Requests with
// an ID have none, because the ID arrives after the hold, and would make a retry free.
type cancellation struct {
	attempt Attempt
	until   Instant
}

// cancellations lists the recent ones of a shard, oldest first.
type cancellations []cancellation

func (cs cancellations) with(now Instant, by Attempt) cancellations {
	for len(cs) >= maxCancellations || len(cs) > 0 && cs[0].until < now {
		cs = cs[1:]
	}
	return append(cs, cancellation{by, now + Instant(cancellationFor)})
}

func (cs cancellations) has(now Instant, by Attempt) bool {
	return slices.ContainsFunc(cs, func(c cancellation) bool { return c.attempt == by && c.until >= now })
}

func (cs cancellations) haveExpired(now Instant) bool {
	return len(cs) == 0 || cs[len(cs)-1].until < now
}

// recordSum bounds the refunds of local charges, and those of the incoming holds in place. It returns the incoming holds
// whose rollback has already arrived. Call it between beginMerge and endMerge.
func (rf *refunds) recordSum(now Instant, part int, sums map[string]sum, incoming []Reserved) (canceled []holdState) {
	sh := rf.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	all := rf.ensureShard(rf.table.shardIndex(part))
	refundedAbove := map[string]int64{} // by key, in units
	for _, c := range slices.Backward(slices.Collect(all.queue.all())) {
		switch s, isSummed := sums[c.perKey.key.key]; {
		case !isSummed || c.part != part:
		case !c.final:
			rf.boundBySum(now, c, s, refundedAbove[c.perKey.key.key])
		case !c.imported:
			refundedAbove[c.perKey.key.key] += max(c.refundedUnits, 0)
		}
	}
	for i := range incoming {
		r := &incoming[i]
		s, isSummed := sums[r.Key]
		if !isSummed || r.kind() != kindHold {
			continue
		}
		h, ok := decodeHold(r)
		switch c := rf.findNamed(part, h.key, h.name); {
		case !ok, h.isFinal, h.isReleased, c != nil && !c.final:
		case c != nil, h.refundable-h.cost < s.common(): // a token of a quota or window is one unit
			r.Least = 0
		default:
			r.Debt = limit.MaxDebt // see importReceipt
			if all.canceled.has(now, h.attempt) {
				canceled = append(canceled, h)
			}
		}
	}
	return canceled
}

// boundBySum limits the refund of c, a local charge, unless confirmInBothCopies follows. refundedAbove
// is the refunds of later charges, which do not lower c in the stack. The caller holds the shard lock.
func (rf *refunds) boundBySum(now Instant, c *charge, s sum, refundedAbove int64) {
	r := rf.table.find(c.part, c.perKey.key.key)
	if r == nil || !compatiblePlans(rf.plans.at(r.plan()), c.plan) {
		return
	}
	slack := rf.maxRefund(now, r, c)
	refundedSince := c.plan.Units(int64(min(c.perKey.creditsOf(c).refunded-c.credits.refunded, limit.MaxDebt)))
	switch {
	case slack-max(refundedSince-refundedAbove, 0)-c.receipt.Units() < s.common():
		c.copySlack = slack
		rf.boundRefund(now, r, c, 0)
	case s.added <= 0: // refunds may hide the other copy's spend, so the debt must not fall below that copy's
		c.copySlack, c.inOneCopy = slack, true
		rf.boundRefund(now, r, c, rf.extras.owed(now, rf.table.shardIndex(c.part), r)-s.incoming)
	}
}
