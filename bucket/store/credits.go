package store

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/bucket"
)

// This file computes the maximum refund of a charge. For a limit that refills, that is the lowest
// debt since the charge: see debtList. For one that does not, it shrinks only when something else
// lowers the debt, such as a reset. The credits counters track that.

// credits are wrapping counters of debt reductions other than refill, in tokens, rounded up.
type credits struct {
	refunded          uint64
	forgotten         uint64 // by resets, evictions and limit changes
	refundedInOneCopy uint64 // the part of refunded for charges that only one of two merged copies had
}

// since returns the tokens by which a charge's refund has shrunk since then, without refill.
func (c credits) since(then credits, inOneCopy bool) int64 {
	tokens := min(c.forgotten-then.forgotten, bucket.MaxDebt)
	if inOneCopy { // all refunds of such charges lower the same part of the debt
		tokens += min(c.refundedInOneCopy-then.refundedInOneCopy, bucket.MaxDebt)
	}
	return int64(min(tokens, bucket.MaxDebt))
}

// The methods below require the shard lock.

func (k *keyCharges) creditsOf(c *charge) *credits {
	if c.imported {
		return &k.importedCredits
	}
	return &k.localCredits
}

func (c *charge) leafIndex() *int { return &c.leaf }

// setRefundable replaces c's receipt, and sets its maximum refund to slack units.
func (c *charge) setRefundable(receipt bucket.Receipt, slack int64) {
	k := c.perKey
	k.rates.remove(c)
	c.receipt, c.credits, c.least = receipt, *k.creditsOf(c), max(slack, 0)
	if c.plan.Refills() {
		k.unlisted = append(k.unlisted, c)
	}
}

// list inserts the unlisted charges into k.rates, and returns it. Insertion is lazy, because most
// keys do not change again, and because imports and merges produce charges in any order.
func (k *keyCharges) list() *debtList[*charge] {
	slices.SortFunc(k.unlisted, func(a, b *charge) int { return cmp.Compare(a.least, b.least) })
	for _, c := range k.unlisted {
		if c.least > 0 && !c.final && !k.rates.has(c) {
			k.rates.push(debtNode[*charge]{item: c, count: 1}, c.least)
		}
	}
	clear(k.unlistedBuf[:])
	k.unlisted = k.unlistedBuf[:0]
	return &k.rates
}

// lowestDebt returns the lowest debt that r, a refilling bucket, has had before it becomes next,
// excluding leased tokens. A queued request counts from its scheduled time, so that a refund cannot
// hand that time to another request.
func (rf *refunds) lowestDebt(now bucket.Instant, i int, r *record, next bucket.Bucket) int64 {
	plan, lent := rf.plans.at(r.plan()), int64(0)
	if x := rf.extras.find(i, r); x != nil {
		lent = plan.Units(x.leases.lent)
	}
	return next.Slack(now, plan, r.bucket.Receipt(plan, 0).Without(lent), 0)
}

// recordDebt must precede each rise of r's debt. next is r's bucket, or the one that replaces it.
func (rf *refunds) recordDebt(now bucket.Instant, i int, r *record, next bucket.Bucket) {
	if k := rf.chargesOf(i, r); k != nil && rf.plans.at(r.plan()).Refills() {
		k.noteOwed(rf.lowestDebt(now, i, r, next))
	}
}

// maxUnlisted is the number of charges that are cheaper to visit than to keep in a debtList.
const maxUnlisted = 8

// noteOwed caps the refunds of all charges at units, the bucket's debt. Most keys need no debtList
// for that, because refill soon leaves their charges nothing to refund.
func (k *keyCharges) noteOwed(units int64) {
	if !k.rates.isEmpty() || len(k.unlisted) > maxUnlisted {
		k.list().noteOwed(units)
		return
	}
	k.unlisted = slices.DeleteFunc(k.unlisted, func(c *charge) bool {
		c.least = min(c.least, units)
		return c.least <= 0 || c.final
	})
}

// maxRefund returns the upper bound on c's refund to r, in units. It may exceed what c took. Their
// plans must be compatible.
func (rf *refunds) maxRefund(now bucket.Instant, r *record, c *charge) int64 {
	k := c.perKey
	switch {
	case !c.plan.Refills():
		return r.bucket.Slack(now, c.plan, c.receipt, k.creditsOf(c).since(c.credits, c.inOneCopy))
	case !c.imported && c.number < k.replacedAt:
		return 0
	case k.rates.has(c):
		c.least = k.rates.maxRefund(c)
	}
	return min(c.least, rf.lowestDebt(now, rf.table.shardIndex(c.part), r, r.bucket))
}

// recordRefund records a rollback or a settlement. slack is a lower bound on the debt since its
// tokens were taken.
func (rf *refunds) recordRefund(i int, r *record, slack, units int64, inOneCopy bool) {
	k := rf.chargesOf(i, r)
	if k == nil {
		return
	}
	k.list().noteRefund(slack, units)
	tokens := rf.plans.at(r.plan()).TokensUp(units)
	for _, c := range []*credits{&k.localCredits, &k.importedCredits} {
		c.refunded += tokens
		if inOneCopy {
			c.refundedInOneCopy += tokens
		}
	}
}

// recordLowered records a debt reduction other than refill or a refund. It counts against all charges.
func (rf *refunds) recordLowered(i int, r *record, units int64) {
	if k := rf.chargesOf(i, r); k != nil && units > 0 {
		k.list().noteRefund(0, units)
		tokens := rf.plans.at(r.plan()).TokensUp(units)
		k.localCredits.forgotten += tokens
		k.importedCredits.forgotten += tokens
	}
}

// recordForgotten records that r's debt is canceled or converted to other units, which shrinks
// older charges' refunds.
func (rf *refunds) recordForgotten(i int, r *record) {
	if k := rf.chargesOf(i, r); k != nil {
		k.noteOwed(0)
	}
	rf.recordLowered(i, r, r.bucket.Debt())
}

// recordReplaced records that the holder's state replaced r, lowering its debt by units of p. The
// holder may not know local charges.
func (rf *refunds) recordReplaced(i int, r *record, p *bucket.Plan, units int64) {
	if k := rf.chargesOf(i, r); k != nil {
		k.list().noteRefund(0, units)
		k.replacedAt = rf.byShard[i].queue.added
		k.localCredits.forgotten += rf.plans.at(r.plan()).TokensUp(r.bucket.Debt())
		k.importedCredits.forgotten += p.TokensUp(units)
	}
}
