package limit

import "time"

// queued is the kind of limit for rates with a queue, such as 5/s burst 5 queue 50. If the bucket is empty, a request
// is admitted, but must wait for its turn.
type queued struct{ steady }

// takeWithin is takeTicks for a request that accepts no turn after maxDelay.
func (b *Bucket) takeWithin(now Instant, p *Plan, cost int64, maxDelay time.Duration, d *Decision) {
	debt, at := b.readTicks(now, p)
	owed := debt + cost*p.p
	delay := p.after(now, at, owed-p.empty)
	if cost == 0 || delay <= maxDelay {
		b.takeTicks(now, p, cost, d)
		return
	}
	d.TooLate, d.RetryAfter = true, Never
	if delay != Never {
		d.RetryAfter = max(delay-maxDelay, p.after(now, at, owed-p.line)) // the queue may also be full
	}
	d.Remaining, d.ResetAfter = p.Level(debt), p.after(now, at, debt)
}

// wait sets the delay of a request that b has just admitted. The request costs the given units, and the argument over
// is the number of units that the bucket lacked. wait ensures that b owes at least as much as if the request had
// arrived at its turn.
func (b *Bucket) wait(now Instant, p *Plan, units, over int64, d *Decision) {
	d.Delay = p.after(now, b.at, over)
	ticks := (over-1)/p.n + 1
	b.debt = max(b.debt, ticks*p.n+units)
}

func (queued) slack(now Instant, p *Plan, b Bucket, r Receipt, since int64) int64 {
	return r.left(p, max(p.ceil(now), p.lastTake(b.at), b.lastTurn(now, p, since)), since)
}

// lastTurn returns the first tick at which no request waits for its turn. The argument since is the number of units
// that have been returned meanwhile. They are added back to the debt, because requests may still wait for turns that
// were promised before the units were returned.
func (b *Bucket) lastTurn(now Instant, p *Plan, since int64) int64 {
	debt, at := b.readTicks(now, p)
	over := min(debt+min(max(since, 0), MaxDebt-1), MaxDebt) - p.empty
	if over <= 0 {
		return at
	}
	return at + (over-1)/p.n + 1
}

// MayHaveWaiters reports whether requests may still wait for their turns in p's queue. The argument since is as in Refund. A
// refund must then count all returned units, because these turns were promised before.
func (b *Bucket) MayHaveWaiters(now Instant, p *Plan, since int64) bool {
	_, hasQueue := p.kind.(queued)
	return hasQueue && b.lastTurn(now, p, since) > p.ceil(now)
}
