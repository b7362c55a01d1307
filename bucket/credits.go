package bucket

import (
	"sort"

	"github.com/noriahq/noria/bucket/limit"
)

// A refund returns at most the bucket's lowest debt since the charge, because refill has replaced
// the rest. So each charge must know how far its part of the debt was lowered. Charges form a
// stack, oldest at the bottom. Refill pays from the bottom, and a refund lowers only the charges
// above it.

// credits are wrapping counters of debt reductions other than refill, in tokens, rounded up.
type credits struct {
	refunded          uint64
	forgotten         uint64 // by resets, evictions and limit changes
	refundedInOneCopy uint64 // the part of refunded that is for inOneCopy charges
}

func (c credits) total() uint64 { return c.refunded + c.forgotten }

// since returns c minus then, in the units that count under p (see Bucket.Refund).
func (c credits) since(then credits, p *limit.Plan) int64 {
	tokens := min(c.forgotten-then.forgotten, limit.MaxDebt)
	if p.Refills() {
		tokens += min(c.refunded-then.refunded, limit.MaxDebt)
	}
	return p.Units(int64(min(tokens, limit.MaxDebt)))
}

// The methods below require the shard lock.

// ensureCredits returns where to record a reduction of r's debt, or nil if the shard has no
// refundable charge.
func (rf *refunds) ensureCredits(i int, r *record) *keyCharges {
	all := rf.byShard[i]
	if all == nil || all.queue.first() == nil {
		return nil
	}
	k := rf.ensureCharges(rf.table.partitionOf(i, r), r.key())
	k.loweredAt = all.queue.added
	return k
}

func (k *keyCharges) addCredit(p *limit.Plan, units int64, inOneCopy bool) {
	tokens := p.TokensUp(units)
	for _, c := range []*credits{&k.localCredits, &k.importedCredits} {
		c.refunded += tokens
		if inOneCopy {
			c.refundedInOneCopy += tokens
		}
	}
}

// refundTokens refunds c, sets c.refundedUnits, and returns a lower bound on the debt since c.
func (rf *refunds) refundTokens(now Instant, i int, r *record, c *charge) (slack int64) {
	since := rf.loweredSince(now, r, c, maxPastRefunds)
	// Both bounds are safe. Only the first knows which settlements lowered c, and only the second knows later takes.
	slack = max(r.bucket.Slack(now, c.plan, c.receipt, since), rf.replayedSlack(now, i, r, c))
	if c.refundedUnits = r.bucket.Give(now, c.plan, min(c.receipt.Units(), slack)); c.refundedUnits <= 0 {
		return slack
	}
	if k := rf.ensureCredits(i, r); k != nil {
		k.recordRefund(&rf.byShard[i].queue, c.plan, c.receipt.Below(since), c.refundedUnits)
		k.addCredit(c.plan, c.refundedUnits, c.inOneCopy)
		if logsTakes(c.plan) {
			rf.byShard[i].takes.recordRefund(rf.logKey(c.part, c.key.key, c.plan), c)
		}
	}
	return slack
}

// recordSettled records a settlement's refund. below is the debt under those units, and is valid
// only if isExact.
func (rf *refunds) recordSettled(now Instant, i int, r *record, units, below int64, isExact bool) {
	if k := rf.ensureCredits(i, r); k != nil {
		plan := rf.plans.at(r.plan())
		if isExact {
			k.recordRefund(&rf.byShard[i].queue, plan, r.bucket.ReceiptOf(now, plan, 0, below), units)
		}
		k.addCredit(plan, units, false)
	}
}

// recordLowered records a debt reduction other than refill or a refund.
func (rf *refunds) recordLowered(i int, r *record, units int64) {
	if units <= 0 {
		return
	}
	if k := rf.ensureCredits(i, r); k != nil {
		tokens := rf.plans.at(r.plan()).TokensUp(units)
		k.localCredits.forgotten += tokens
		k.importedCredits.forgotten += tokens
	}
}

// recordForgotten records that r's debt is canceled or converted to other units, which shrinks
// older charges' refunds.
func (rf *refunds) recordForgotten(i int, r *record) { rf.recordLowered(i, r, r.bucket.Debt()) }

// recordReplaced records that the holder's state replaced r, lowering its debt by tokens. The
// holder may not know local charges.
func (rf *refunds) recordReplaced(i int, r *record, tokens uint64) {
	if k := rf.ensureCredits(i, r); k != nil {
		k.localCredits.forgotten += rf.plans.at(r.plan()).TokensUp(r.bucket.Debt())
		k.importedCredits.forgotten += tokens
	}
}

// chargesOf returns the keyCharges that has c's credits, or nil. It may have left the shard together with c.
func (rf *refunds) chargesOf(c *charge) *keyCharges {
	if c.perKey != nil {
		return c.perKey
	}
	return rf.findCharges(c.part, c.key.key)
}

func (k *keyCharges) creditsOf(c *charge) *credits {
	if c.imported {
		return &k.importedCredits
	}
	return &k.localCredits
}

// loweredSince returns the units by which r's debt was lowered after c, for Bucket.Refund. It
// excludes refunds of later charges, unless requests are queued or more than most refunds followed
// c.
func (rf *refunds) loweredSince(at Instant, r *record, c *charge, most int) int64 {
	k := rf.chargesOf(c)
	if k == nil {
		return 0
	}
	now, then := *k.creditsOf(c), c.credits
	if c.inOneCopy && !c.plan.Refills() { // all refunds of such charges lower the same part of the debt
		now.forgotten += now.refundedInOneCopy
		then.forgotten += then.refundedInOneCopy
	}
	since := now.since(then, c.plan)
	if since == 0 || since >= limit.MaxDebt || len(k.refunds) == 0 || r.bucket.MayHaveWaiters(at, c.plan, since) {
		return since
	}
	return since - k.overcounted(c, now.total()-then.total(), most)
}

// A pastRefund is a refund or a settlement under a limit that refills.
type pastRefund struct {
	below limit.Receipt // the debt below the returned units
	plan  *limit.Plan
	units int64
	total uint64 // localCredits.total before the refund
	added uint64 // chargeQueue.added at that time
}

const (
	// maxPastRefunds bounds a key's refund history. If more follow a charge, all count against it.
	maxPastRefunds = 1 << 12

	// maxPastRefundsBulk replaces maxPastRefunds in partition exports and merges, which must be fast.
	maxPastRefundsBulk = 1 << 7
)

// recordRefund must precede addCredit. below is the debt under the refunded units.
func (k *keyCharges) recordRefund(q *chargeQueue, p *limit.Plan, below limit.Receipt, units int64) {
	if p.Refills() {
		for len(k.refunds) > 0 && (len(k.refunds) >= maxPastRefunds || k.refunds[0].added <= q.oldest()) {
			k.refunds = k.refunds[1:]
		}
		k.refunds = append(k.refunds, pastRefund{below, p, units, k.localCredits.total(), q.added})
	}
}

// overcounted returns how many units of lowered, the credits since c, did not lower c: refunds of
// charges above it, and rounding. It returns 0 if more than most refunds followed c.
func (k *keyCharges) overcounted(c *charge, lowered uint64, most int) (units int64) {
	total, p := k.localCredits.total(), c.plan
	first := sort.Search(len(k.refunds), func(i int) bool { return total-k.refunds[i].total <= lowered })
	if len(k.refunds)-first > most {
		return 0
	}
	for _, r := range k.refunds[first:] {
		if r.plan != p {
			continue
		}
		before := p.Units(int64(lowered-(total-r.total))) - units // what had lowered c before r
		units += p.Units(int64(p.TokensUp(r.units)))
		if !r.below.Covers(p, c.receipt, before) {
			units -= r.units
		}
	}
	return units
}
