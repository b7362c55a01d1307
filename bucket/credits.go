package bucket

import (
	"sort"

	"github.com/noriahq/noria/bucket/limit"
)

// A refund returns no more than the lowest debt that the bucket has had since the charge, because refill has replaced the rest.
// So a charge must know by how much its part of the debt was lowered. Charges lie on top of each other, the oldest at the bottom,
// and refill pays from the bottom. The refund of a charge lowers the charges above it, and not those below.

// credits count the tokens by which a bucket's debt was lowered since its keyCharges were created. The counts are
// rounded up and do not include refill. The counts wrap.
type credits struct {
	given     uint64 // by refunds
	forgotten uint64 // by resets, evictions, and changes of the limit
	toCopies  uint64 // by refunds of charges that only one of two merged copies had; also counted in credits.given
}

// total returns the sum of all that lowered the debt.
func (c credits) total() uint64 { return c.given + c.forgotten }

// since returns by how many units c has grown from the given earlier value. Only units that count under p
// are included (see Bucket.Refund).
func (c credits) since(then credits, p *limit.Plan) int64 {
	tokens := min(c.forgotten-then.forgotten, limit.MaxDebt)
	if p.Refills() {
		tokens += min(c.given-then.given, limit.MaxDebt)
	}
	return p.Units(int64(min(tokens, limit.MaxDebt)))
}

// The caller of each method below has locked the shard.

// openCredits returns the keyCharges in which to record that the debt of r's bucket, in shard i, is lowered. It
// returns nil if no charge of the shard can get a refund.
func (rf *refunds) openCredits(i int, r *record) *keyCharges {
	all := rf.byShard[i]
	if all == nil || all.queue.first() == nil {
		return nil
	}
	k := rf.openCharges(rf.table.partitionOf(i, r), r.key())
	k.loweredAt = all.queue.added
	return k
}

// recordGiven records a refund of units under p. inOneCopy is the field inOneCopy of the refunded charge.
func (k *keyCharges) recordGiven(p *limit.Plan, units int64, inOneCopy bool) {
	tokens := p.TokensUp(units)
	for _, c := range []*credits{&k.here, &k.there} {
		c.given += tokens
		if inOneCopy {
			c.toCopies += tokens
		}
	}
}

// giveBack returns the tokens of c to r's bucket, in shard i, and sets c.givenBack. The result is the Bucket.Slack that c had.
func (rf *refunds) giveBack(now Instant, i int, r *record, c *charge) (slack int64) {
	since := rf.loweredSince(now, r, c, refundsMost)
	slack = r.bucket.Slack(now, c.plan, c.receipt, since)
	if c.givenBack = r.bucket.Refund(now, c.plan, c.receipt, since); c.givenBack <= 0 {
		return slack
	}
	if k := rf.openCredits(i, r); k != nil {
		k.recordRefund(&rf.byShard[i].queue, c.plan, c.receipt.Below(since), c.givenBack)
		k.recordGiven(c.plan, c.givenBack, c.inOneCopy)
	}
	return slack
}

// recordSettled records that a settlement has returned units to r's bucket, in shard i. The argument below is the debt below these
// units. It counts only if isExact is true.
func (rf *refunds) recordSettled(now Instant, i int, r *record, units, below int64, isExact bool) {
	if k := rf.openCredits(i, r); k != nil {
		plan := rf.plans.at(r.plan())
		if isExact {
			k.recordRefund(&rf.byShard[i].queue, plan, r.bucket.ReceiptOf(now, plan, 0, below), units)
		}
		k.recordGiven(plan, units, false)
	}
}

// recordLowered records that the debt of r's bucket, in shard i, is lowered by units, other than by refill or a
// refund.
func (rf *refunds) recordLowered(i int, r *record, units int64) {
	if units <= 0 {
		return
	}
	if k := rf.openCredits(i, r); k != nil {
		tokens := rf.plans.at(r.plan()).TokensUp(units)
		k.here.forgotten += tokens
		k.there.forgotten += tokens
	}
}

// recordForgotten records that the debt of r's bucket, in shard i, is cancelled or converted to other units. Older
// charges then get smaller refunds.
func (rf *refunds) recordForgotten(i int, r *record) { rf.recordLowered(i, r, r.bucket.Debt()) }

// recordReplaced records that r's bucket, in shard i, is replaced by the holder's state, which lowers its debt by the
// given number of tokens. The holder may not know the charges that were made here.
func (rf *refunds) recordReplaced(i int, r *record, tokens uint64) {
	if k := rf.openCredits(i, r); k != nil {
		k.here.forgotten += rf.plans.at(r.plan()).TokensUp(r.bucket.Debt())
		k.there.forgotten += tokens
	}
}

// creditsOf returns the credits that count for c.
func (k *keyCharges) creditsOf(c *charge) *credits {
	if c.imported {
		return &k.there
	}
	return &k.here
}

// loweredSince returns by how many units the debt of r's bucket was lowered after c, for Bucket.Refund. It leaves out the refunds
// of later charges, unless requests wait in a queue, or there were more refunds since c than the argument most.
func (rf *refunds) loweredSince(at Instant, r *record, c *charge, most int) int64 {
	k := c.siblings
	if k == nil {
		if k = rf.findCharges(c.part, c.key.key); k == nil {
			return 0
		}
	}
	now, then := *k.creditsOf(c), c.credits
	if c.inOneCopy && !c.plan.Refills() { // all refunds of such charges lower the same part of the debt
		now.forgotten += now.toCopies
		then.forgotten += then.toCopies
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
	units int64  // that were returned
	total uint64 // the total of keyCharges.here before the refund
	added uint64 // how many charges the shard had seen
}

const (
	// refundsMost is how many refunds a key remembers. If there are more between a charge and its own refund, they all count
	// against it.
	refundsMost = 1 << 12

	// refundsRead replaces refundsMost if all charges of a partition are exported or merged, which must not take long.
	refundsRead = 1 << 7
)

// recordRefund records that a refund or a settlement has returned units under p. The argument below is the debt below these units,
// and q is the queue of the key's shard. Call it before recordGiven.
func (k *keyCharges) recordRefund(q *chargeQueue, p *limit.Plan, below limit.Receipt, units int64) {
	if p.Refills() {
		for len(k.refunds) > 0 && (len(k.refunds) >= refundsMost || k.refunds[0].added <= q.oldest()) {
			k.refunds = k.refunds[1:]
		}
		k.refunds = append(k.refunds, pastRefund{below, p, units, k.here.total(), q.added})
	}
}

// overcounted returns how many units of the credits since c have not lowered c. These are the refunds of charges above c, and the
// amounts by which the other refunds were rounded up. The argument lowered is the total of these credits. The result is 0 if
// there were more refunds since c than the argument most.
func (k *keyCharges) overcounted(c *charge, lowered uint64, most int) (units int64) {
	total, p := k.here.total(), c.plan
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
