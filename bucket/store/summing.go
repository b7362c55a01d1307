package store

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// Merging two diverged copies adds up their spend (see branch.go). That includes the charges of
// in-flight checks that will roll back, and each of those must be refunded exactly once. A hold is
// such a check's right to a refund, and slack is a charge's maximum refund.
//
// Both copies share the spend from before they diverged. A later charge is in one copy only, so it
// stays refundable. An earlier one is refundable only if it is still open in both, because the
// other copy may already have refunded it.

// A sum is the effect of a merge on one key's debt, in units.
type sum struct {
	incoming int64 // the other copy's debt
	added    int64 // the part of it that this copy lacked
}

// common returns the spend from before the copies diverged.
func (s sum) common() int64 { return s.incoming - s.added }

// maxCancellations bounds a shard's list. Beyond it the oldest are dropped, and their charges are
// never refunded.
const maxCancellations = 1 << 8

// cancellationFor is how long a cancellation is kept. It exceeds the time for which a holder
// without a quorum keeps its charges refundable.
const cancellationFor = 6 * time.Minute

// A cancellation is a tombstone for a rollback, which may arrive before the copy that has its
// charge. Requests with an ID get none: the ID is imported after the hold, so it would outlive the
// refund, and a retry would be admitted for free.
type cancellation struct {
	attempt Attempt
	until   bucket.Instant
}

// cancellations lists a shard's recent cancellations, oldest first.
type cancellations []cancellation

func (cs cancellations) with(now bucket.Instant, by Attempt) cancellations {
	for len(cs) >= maxCancellations || len(cs) > 0 && cs[0].until < now {
		cs = cs[1:]
	}
	return append(cs, cancellation{by, now + bucket.Instant(cancellationFor)})
}

func (cs cancellations) has(now bucket.Instant, by Attempt) bool {
	return slices.ContainsFunc(cs, func(c cancellation) bool { return c.attempt == by && c.until >= now })
}

func (cs cancellations) haveExpired(now bucket.Instant) bool {
	return len(cs) == 0 || cs[len(cs)-1].until < now
}

// recordSum caps the refunds of local charges and, in place, of the incoming holds. It returns the
// incoming holds that were already rolled back here. Call it between beginMerge and endMerge.
func (rf *refunds) recordSum(now bucket.Instant, part int, sums map[string]sum, incoming []Reserved) (canceled []holdState) {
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
			r.MaxRefund = 0
		default:
			r.Debt = bucket.MaxDebt // see importReceipt
			if all.canceled.has(now, h.attempt) {
				canceled = append(canceled, h)
			}
		}
	}
	return canceled
}

// boundBySum caps the refund of the local charge c. confirmInBothCopies lifts the cap if c is still
// open in the other copy. refundedAbove is the units refunded for later charges, which do not
// change how much spend precedes c. The caller holds the shard lock.
func (rf *refunds) boundBySum(now bucket.Instant, c *charge, s sum, refundedAbove int64) {
	r := rf.table.find(c.part, c.perKey.key.key)
	if r == nil || !compatiblePlans(rf.plans.at(r.plan()), c.plan) {
		return
	}
	slack := rf.maxRefund(now, r, c)
	refundedSince := c.plan.Units(int64(min(c.perKey.creditsOf(c).refunded-c.credits.refunded, bucket.MaxDebt)))
	switch {
	case slack-max(refundedSince-refundedAbove, 0)-c.receipt.Units() < s.common():
		c.copySlack = slack
		rf.boundRefund(now, r, c, 0)
	case s.added <= 0: // refunds may hide the other copy's spend, so the debt must not fall below that copy's
		c.copySlack, c.inOneCopy = slack, true
		rf.boundRefund(now, r, c, rf.extras.owed(now, rf.table.shardIndex(c.part), r)-s.incoming)
	}
}
