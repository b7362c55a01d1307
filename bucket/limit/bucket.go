package limit

import (
	"math/bits"
	"time"
)

// A Bucket is one key's supply of tokens. Its zero value is full. It does not keep its limit: all calls on one Bucket take the same Plan. A Bucket is
// not safe for concurrent use.
type Bucket struct {
	debt int64 // debt in units as of b.at; with windows, the debt in that window
	at   int64 // tick; with a window, the window's name
}

// Take takes cost tokens if the bucket has them, and returns the decision. With a cost of 0 it takes nothing and is
// always allowed, and the Decision has the level. The cost must be from 0 to the Burst of the plan's limit.
func (b *Bucket) Take(now Instant, p *Plan, cost int64) (d Decision) {
	b.TakeInto(now, p, cost, &d)
	return d
}

// TakeInto is Take, but writes the decision to *d, which must be the zero Decision. This avoids a copy that would cost
// 10 ns: the processor stalls when it reads 16 bytes at once that have just been written one by one.
func (b *Bucket) TakeInto(now Instant, p *Plan, cost int64, d *Decision) {
	switch {
	case p.plain:
		b.takePlain(now, p, cost, d)
	case p.windows != nil:
		b.takeWindow(now, p, cost, d)
	case p.Slides():
		b.takeSliding(now, p, cost, d)
	default:
		b.takeTicks(now, p, cost, d)
	}
}

// TakeRequest is TakeInto for the cost of r, and also enforces r.MaxDelay. p must be the plan of r's limit.
func (b *Bucket) TakeRequest(now Instant, p *Plan, r *Request, d *Decision) {
	switch { // repeats TakeInto, which is not inlined
	case p.plain:
		b.takePlain(now, p, r.Cost, d)
	case p.windows != nil:
		b.takeWindow(now, p, r.Cost, d)
	case p.Slides():
		b.takeSliding(now, p, r.Cost, d)
	case r.HasMaxDelay && p.limit.Queue > 0:
		b.takeWithin(now, p, r.Cost, max(r.MaxDelay, 0), d)
	default:
		b.takeTicks(now, p, r.Cost, d)
	}
}

// takePlain is takeTicks for plain plans, which are the usual ones. It takes 11 ns instead of 20.
func (b *Bucket) takePlain(now Instant, p *Plan, cost int64, d *Decision) {
	debt, at := b.debt, b.at
	if gap := int64(now) - at; gap > 0 {
		hi, paid := bits.Mul64(uint64(gap), uint64(p.n))
		at = int64(now)
		debt -= int64(min(paid, MaxDebt))
		if hi != 0 || debt < 0 {
			debt = 0
		}
	}
	early := time.Duration(at - int64(now)) // an older reading of the clock must wait longer
	if over := debt + cost*p.p - p.line; over <= 0 || cost == 0 {
		d.Allowed = true
		if cost > 0 {
			debt += cost * p.p
			b.debt, b.at = debt, at
		}
	} else {
		d.RetryAfter = p.afterTicks(over, early)
	}
	if debt < p.empty {
		d.Remaining = divisor{p.timesP, p.shiftP}.floor(p.empty - debt)
	}
	if debt > 0 {
		d.ResetAfter = p.afterTicks(debt, early)
	}
}

// Drain takes cost tokens, or as many of them as the bucket has, and returns how many it took. It writes the decision
// to *d, which is allowed if Drain took all of them. The cost may be more than Burst.
func (b *Bucket) Drain(now Instant, p *Plan, cost int64, d *Decision) (taken int64) {
	most := p.limit.Burst
	*d = Decision{}
	if cost <= most {
		b.TakeInto(now, p, cost, d)
		if d.Allowed {
			return cost
		}
	}
	taken = b.Take(now, p, 0).Remaining
	b.Take(now, p, taken)
	left, next := b.Take(now, p, 0), *b
	*d = next.Take(now, p, min(cost, most)) // only for RetryAfter; next is a copy of b
	d.Allowed, d.Delay, d.Remaining, d.ResetAfter = false, 0, left.Remaining, left.ResetAfter
	if cost > most {
		d.RetryAfter = Never
	}
	return taken
}

// Charge takes cost tokens even if the bucket has fewer. It is for costs that are known only afterwards. Nothing is
// admitted until refill has paid the debt. The cost must not be negative. A bucket owes at most MaxDebt, which is at
// least twice Burst + Queue, and Charge drops the rest.
func (b *Bucket) Charge(now Instant, p *Plan, cost int64) {
	if cost > 0 {
		b.chargeUnits(now, p, p.Units(cost))
	}
}

// chargeUnits is Charge for a number of units.
func (b *Bucket) chargeUnits(now Instant, p *Plan, units int64) {
	debt, at := p.kind.read(now, p, *b)
	b.add(now, p, debt, at, units)
}

// Overdraw takes cost tokens. It takes fewer if the debt would otherwise go more than overdraft tokens beyond an empty
// bucket.
func (b *Bucket) Overdraw(now Instant, p *Plan, cost, overdraft int64) {
	room := p.Tokens(max(0, p.Units(p.limit.Burst+overdraft)-b.Owed(now, p)))
	b.Charge(now, p, min(cost, room))
}

// add adds units to the given debt, which b owes as of the given tick or window. It returns the new debt, with its tick
// or window.
func (b *Bucket) add(now Instant, p *Plan, debt, at, units int64) (newDebt, newAt int64) {
	if p.tick != 1 {
		debt, at = p.roundUp(now, debt, at)
	}
	debt += units
	if debt > MaxDebt || debt < 0 {
		debt = MaxDebt
	}
	b.debt, b.at = debt, at
	return debt, at
}

// roundUp raises debt, if necessary, so that refill does not pay all of it before the end of the current tick.
func (p *Plan) roundUp(now Instant, debt, at int64) (newDebt, newAt int64) {
	switch up := p.ceil(now); {
	case up <= at:
		return debt, at
	case debt == 0:
		return 0, up
	}
	return max(debt, p.n), at
}

// Debt returns the units that b owed when it last changed.
func (b *Bucket) Debt() int64 { return b.debt }

// Owed returns the units that b owes at now. A bucket that owes nothing is full.
func (b *Bucket) Owed(now Instant, p *Plan) int64 {
	debt, _ := p.kind.read(now, p, *b)
	return debt
}

// Full reports whether b has all its tokens at now. A full bucket is equivalent to a zero Bucket.
func (b *Bucket) Full(now Instant, p *Plan) bool { return b.Owed(now, p) == 0 }

// Give lowers the debt of b by units, but not below 0, and returns by how many units it was lowered.
func (b *Bucket) Give(now Instant, p *Plan, units int64) (given int64) {
	debt, at := p.kind.read(now, p, *b)
	if units = min(units, debt); units > 0 {
		b.debt, b.at = debt-units, at
	}
	return units
}

// Shift adds units to b's debt at now. They may be negative. The plan must have no windows.
func (b *Bucket) Shift(now Instant, p *Plan, units int64) {
	debt, at := b.readTicks(now, p)
	b.debt, b.at = max(debt+units, 0), at
}

// OweAtLeast raises the debt of b, as of now, to the given number of tokens if it is lower. The plan must have no
// windows.
func (b *Bucket) OweAtLeast(now Instant, p *Plan, tokens int64) {
	units := p.Units(tokens)
	if debt, at := b.readTicks(now, p); debt < units {
		b.debt, b.at = p.roundUp(now, units, at)
	}
}

// Merge sets the debt of b to the larger of both debts. It is commutative, associative and idempotent, so copies of a
// bucket can be merged in any order and any number of times.
func (b *Bucket) Merge(p *Plan, o Bucket) { *b = p.kind.merge(p, *b, o) }

// MergeArrived merges a copy that Arrive returned at now. A copy that was in transit for more than half a window counts
// in the next window. MergeArrived ensures that such a copy does not lower the debt of b in the current window.
func (b *Bucket) MergeArrived(now Instant, p *Plan, came Bucket) {
	if !p.HasWindows() {
		b.Merge(p, came)
		return
	}
	owed := b.Owed(now, p)
	b.Merge(p, came)
	b.debt = max(b.debt, owed)
}

// EmptyAt returns the state, as of now, of a bucket that was empty at the earlier time given by the argument since.
// Depending on the limit, it has refilled steadily, at the end of its window, or not at all. since may be negative.
func (p *Plan) EmptyAt(now, since Instant) Bucket { return p.kind.emptyAt(now, p, since) }

// Left returns the time until the end of the window that b's debt belongs to, or 0 without windows. It is sent with b's
// debt, as an argument for Arrive on another node.
func (p *Plan) Left(now Instant, b Bucket) time.Duration {
	if !p.HasWindows() {
		return 0
	}
	return p.spanNamed(p.spanNow(now), b.at).end.Sub(now)
}

// Arrive returns a bucket with a debt that another node sent. The argument left is the result of Left on that node.
func (p *Plan) Arrive(now Instant, debt int64, left time.Duration) Bucket {
	if debt <= 0 {
		return Bucket{}
	}
	return p.kind.arrive(now, p, min(debt, MaxDebt), left)
}
