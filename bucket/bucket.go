package bucket

import (
	"math/bits"
	"time"
)

// A Bucket is a token bucket. It tracks debt, the consumed tokens in the units of its Plan, so the
// zero value is full. All calls must pass the same Plan. It is not safe for concurrent use.
type Bucket struct {
	debt int64 // as of at
	at   int64 // a tick, or a window's ID
}

// Take takes cost tokens, from 0 to Burst, if available. A cost of 0 is always allowed and reports the level.
func (b *Bucket) Take(now Instant, p *Plan, cost int64) (d Decision) {
	b.TakeInto(now, p, cost, &d)
	return d
}

// TakeInto is like Take, but writes to *d, which must be zero. This avoids a 10 ns store-forwarding stall.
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

// takePlain is the fast path of takeTicks: 11 ns instead of 20.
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
	early := time.Duration(at - int64(now)) // a stale clock reading waits longer
	if over := debt + cost*p.p - p.maxAdmitted; over <= 0 || cost == 0 {
		d.Allowed = true
		if cost > 0 {
			debt += cost * p.p
			b.debt, b.at = debt, at
		}
	} else {
		d.RetryAfter = p.timeToRefillPlain(over, early)
	}
	if debt < p.empty {
		d.Remaining = divisor{p.timesP, p.shiftP}.floor(p.empty - debt)
	}
	if debt > 0 {
		d.ResetAfter = p.timeToRefillPlain(debt, early)
	}
}

// Drain takes and returns as much of cost as is available. cost may exceed Burst. *d is allowed if
// it took all.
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
	*d = next.Take(now, p, min(cost, most)) // on a copy, only for RetryAfter
	d.Allowed, d.Delay, d.Remaining, d.ResetAfter = false, 0, left.Remaining, left.ResetAfter
	if cost > most {
		d.RetryAfter = Never
	}
	return taken
}

// Charge unconditionally takes a nonnegative cost that is known only afterward. Nothing is admitted
// until refill covers it. Debt is capped at MaxDebt, at least twice Burst + Queue.
func (b *Bucket) Charge(now Instant, p *Plan, cost int64) {
	if cost > 0 {
		b.chargeUnits(now, p, p.Units(cost))
	}
}

func (b *Bucket) chargeUnits(now Instant, p *Plan, units int64) {
	debt, at := p.kind.read(now, p, *b)
	b.add(now, p, debt, at, units)
}

// Overdraw takes cost tokens, up to overdraft tokens beyond an empty bucket.
func (b *Bucket) Overdraw(now Instant, p *Plan, cost, overdraft int64) {
	room := p.Tokens(max(0, p.Units(p.limit.Burst+overdraft)-b.Owed(now, p)))
	b.Charge(now, p, min(cost, room))
}

// add stores and returns debt plus units, as of at.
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

// roundUp keeps refill from paying off the debt before the current tick ends.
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

// Credit refunds the given units, at most b's debt, and returns how many it refunded.
func (b *Bucket) Credit(now Instant, p *Plan, units int64) (given int64) {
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

// OweAtLeast raises b's debt to at least tokens. The plan must have no windows.
func (b *Bucket) OweAtLeast(now Instant, p *Plan, tokens int64) {
	units := p.Units(tokens)
	if debt, at := b.readTicks(now, p); debt < units {
		b.debt, b.at = p.roundUp(now, units, at)
	}
}

// merge keeps the larger debt. It is commutative, associative and idempotent.
func (b *Bucket) merge(p *Plan, o Bucket) { *b = p.kind.merge(p, *b, o) }

// MergeArrived merges a bucket from another node, a result of Plan.Arrive. A copy in transit for
// over half a window counts in the next one, but never lowers the current debt.
func (b *Bucket) MergeArrived(now Instant, p *Plan, incoming Bucket) {
	if !p.HasWindows() {
		b.merge(p, incoming)
		return
	}
	owed := b.Owed(now, p)
	b.merge(p, incoming)
	b.debt = max(b.debt, owed)
}

// EmptyAt returns the current state of a bucket that was empty at since, which may be negative.
func (p *Plan) EmptyAt(now, since Instant) Bucket { return p.kind.emptyAt(now, p, since) }

// Left returns the time until b's window ends, or 0 without windows. Send it with the debt, for Arrive.
func (p *Plan) Left(now Instant, b Bucket) time.Duration {
	if !p.HasWindows() {
		return 0
	}
	return p.spanByID(p.spanNow(now), b.at).end.Sub(now)
}

// Arrive builds a bucket from another node's debt and its result of Left.
func (p *Plan) Arrive(now Instant, debt int64, left time.Duration) Bucket {
	if debt <= 0 {
		return Bucket{}
	}
	return p.kind.arrive(now, p, min(debt, MaxDebt), left)
}
