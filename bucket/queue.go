package bucket

import "time"

// A queued request is charged immediately, and told to wait for its turn: the time at which refill
// covers its cost.

// queued implements rates with a queue, such as 5/s burst 5 queue 50. An empty bucket admits
// requests with a delay.
type queued struct{ steady }

// takeWithin is takeTicks for a request that accepts no turn after maxDelay.
func (b *Bucket) takeWithin(now Instant, p *Plan, cost int64, maxDelay time.Duration, d *Decision) {
	debt, at := b.readTicks(now, p)
	owed := debt + cost*p.p
	delay := p.timeToRefill(now, at, owed-p.empty)
	if cost == 0 || delay <= maxDelay {
		b.takeTicks(now, p, cost, d)
		return
	}
	d.TooLate, d.RetryAfter = true, Never
	if delay != Never {
		d.RetryAfter = max(delay-maxDelay, p.timeToRefill(now, at, owed-p.maxAdmitted)) // the queue may also be full
	}
	d.Remaining, d.ResetAfter = p.Level(debt), p.timeToRefill(now, at, debt)
}

// enqueue sets the delay of an admitted request that lacked over units. It raises the debt as if
// the request had arrived at its turn.
func (b *Bucket) enqueue(now Instant, p *Plan, units, over int64, d *Decision) {
	d.Delay = p.timeToRefill(now, b.at, over)
	ticks := (over-1)/p.n + 1
	b.debt = max(b.debt, ticks*p.n+units)
}

func (queued) slack(now Instant, p *Plan, b Bucket, r Receipt, since int64) int64 {
	return r.minDebt(p, max(p.ceil(now), p.lastTake(b.at), b.lastTurn(now, p, since)), since)
}

// lastTurn returns the first tick with no waiters. It adds back since, the refunded units, because
// earlier turns still stand.
func (b *Bucket) lastTurn(now Instant, p *Plan, since int64) int64 {
	debt, at := b.readTicks(now, p)
	over := min(debt+min(max(since, 0), MaxDebt-1), MaxDebt) - p.empty
	if over <= 0 {
		return at
	}
	return at + (over-1)/p.n + 1
}
