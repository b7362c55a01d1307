package limit

import "math/bits"

// A Receipt has the data about a Take that Bucket.Refund needs.
type Receipt struct {
	units int64 // taken units
	owed  int64 // debt as of Receipt.at, without these units
	at    int64 // tick; with a window, the name of the window
}

// Units returns the number of units that were taken.
func (r Receipt) Units() int64 { return r.units }

// Without subtracts lent units from the debt in r, and returns the result. Refill cannot pay lent units, so they do
// not count as debt.
func (r Receipt) Without(units int64) Receipt {
	r.owed -= units
	return r
}

// Receipt returns the receipt for a Take of cost. That Take must have been allowed, and must have been the last
// change to b.
func (b *Bucket) Receipt(p *Plan, cost int64) Receipt {
	return Receipt{units: cost * p.p, owed: b.debt - cost*p.p, at: b.at}
}

// Refund returns the tokens of the Take with receipt r, except for those that refill has replaced already. So a Take
// and its Refund never leave more tokens than there would be without either. Use a receipt only once. Refund returns
// the number of returned units.
//
// The argument since is the number of units by which b's debt was lowered after r, for example by other Refunds. Refill
// does not count. An overestimate is safe. Under a limit that does not refill, other Refunds do not count. Receipts
// stay valid after Merge. But if now is older than the last time that the bucket had seen before the Merge, Refund may
// return one tick's refill too much.
func (b *Bucket) Refund(now Instant, p *Plan, r Receipt, since int64) (units int64) {
	return b.Give(now, p, min(r.units, b.Slack(now, p, r, since)))
}

// Slack returns the most units that Refund could return for r, if the refund were not limited to the units that r took.
func (b *Bucket) Slack(now Instant, p *Plan, r Receipt, since int64) int64 {
	return p.kind.slack(now, p, *b, r, since)
}

// left returns a lower bound for the bucket's debt from the time of r to the given tick, including r's units. It
// returns 0 if the bucket may have been full meanwhile.
func (r Receipt) left(p *Plan, until, since int64) int64 {
	hi, paid := bits.Mul64(uint64(max(0, until-r.at)), uint64(p.n))
	if hi != 0 || paid >= MaxDebt || since >= MaxDebt {
		return 0
	}
	return max(0, r.units+r.owed-int64(paid)-max(since, 0))
}

// Below returns a receipt without units for the debt that lies below the units of r. The argument since is as in Refund.
func (r Receipt) Below(since int64) Receipt {
	return Receipt{owed: r.owed - min(max(since, 0), MaxDebt), at: r.at}
}

// Covers reports whether the debt in r is at least as high as the debt in o, under a limit that refills. If so, a refund of
// units above r does not lower the debt in o. The argument since is the one that Refund would get for o.
func (r Receipt) Covers(p *Plan, o Receipt, since int64) bool {
	at := max(r.at, o.at)
	return r.left(p, at, 0) >= o.left(p, at, since)
}

// ReceiptOf returns a receipt for units that were taken from a copy of b. The argument slack is the most that a refund
// may return.
func (b *Bucket) ReceiptOf(now Instant, p *Plan, units, slack int64) Receipt {
	r := Receipt{units: units, owed: min(max(slack, 0), MaxDebt) - units, at: p.floor(now)}
	if p.HasWindows() {
		_, r.at = p.kind.read(now, p, *b)
	}
	return r
}

// lastTake returns an upper bound for the tick of the bucket's last admission. The argument is the tick of the bucket's
// debt.
func (p *Plan) lastTake(at int64) int64 {
	if p.tick == 1 {
		return at
	}
	return at + 1
}
