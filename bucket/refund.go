package bucket

import "math/bits"

// A refund must not return tokens that refill has already replaced: see "Refund" in proofs.go.

// A Receipt has the data about a Take that Bucket.refund needs.
type Receipt struct {
	units int64 // taken units
	owed  int64 // debt as of at, without these units
	at    int64 // a tick, or a window's ID
}

// Units returns the number of units that were taken.
func (r Receipt) Units() int64 { return r.units }

// Without returns r minus leased units, which refill cannot pay.
func (r Receipt) Without(units int64) Receipt {
	r.owed -= units
	return r
}

// Receipt returns the receipt for an allowed Take of cost, which must be the last change to b.
func (b *Bucket) Receipt(p *Plan, cost int64) Receipt {
	return Receipt{units: cost * p.p, owed: b.debt - cost*p.p, at: b.at}
}

// refund returns r's tokens, except those already refilled, so it never creates tokens. It reports
// the units refunded. Use a receipt only once.
//
// since is the units by which anything but refill lowered the debt after r. Other refunds count only
// if the limit refills. An overestimate is safe. Receipts survive merge, but if now predates the
// last time seen before it, refund may return one tick's refill too much.
func (b *Bucket) refund(now Instant, p *Plan, r Receipt, since int64) (units int64) {
	return b.Credit(now, p, min(r.units, b.Slack(now, p, r, since)))
}

// Slack returns the maximum refund for r in units, ignoring how many r took.
func (b *Bucket) Slack(now Instant, p *Plan, r Receipt, since int64) int64 {
	return p.kind.slack(now, p, *b, r, since)
}

// minDebt returns a lower bound on the debt from r until the given tick, including r's units, or 0
// if the bucket may have been full.
func (r Receipt) minDebt(p *Plan, until, since int64) int64 {
	hi, paid := bits.Mul64(uint64(max(0, until-r.at)), uint64(p.n))
	if hi != 0 || paid >= MaxDebt || since >= MaxDebt {
		return 0
	}
	return max(0, r.units+r.owed-int64(paid)-max(since, 0))
}

// ReceiptOf returns a receipt for units taken from a copy of b, refundable up to slack.
func (b *Bucket) ReceiptOf(now Instant, p *Plan, units, slack int64) Receipt {
	r := Receipt{units: units, owed: min(max(slack, 0), MaxDebt) - units, at: p.floor(now)}
	if p.HasWindows() {
		_, r.at = p.kind.read(now, p, *b)
	}
	return r
}

// lastTake returns an upper bound on the tick of the last admission, given Bucket.at.
func (p *Plan) lastTake(at int64) int64 {
	if p.tick == 1 {
		return at
	}
	return at + 1
}
