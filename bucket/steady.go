package bucket

import (
	"fmt"
	"math"
	"math/bits"
	"time"
)

// To avoid rounding, a rate's Plan chooses units and ticks so that each tick refills a whole number
// of units. See proofs.go.

// steady implements rates without a queue, such as 100/s burst 200.
type steady struct{}

func (steady) parse(p *parser) Limit {
	tokens, periods := p.amount()
	if !p.skip("/") && !p.skip("per") {
		p.unexpected(`"/" and a period, such as "100/s"`)
	}
	period := p.period()
	if int64(period) > math.MaxInt64/periods {
		p.failDecimals()
	}
	l := Limit{Tokens: tokens, Per: period * time.Duration(periods), Burst: tokens / periods}
	if tokens%periods != 0 {
		l.Burst++
	}
	for p.symbol != symbolEnd && !p.is("ban") {
		switch {
		case p.is("burst"):
			l.Burst = p.option(fieldBurst)
		case p.is("queue"):
			l.Queue = p.option(fieldQueue)
		case p.is("sliding"):
			p.fail(p.start, `"sliding" comes first, as in "sliding 3 per 1h"`)
		default:
			p.unexpected(`"burst", "queue" or end of input`, "burst", "queue")
		}
	}
	return l
}

func (steady) appendText(b []byte, l Limit) []byte {
	b = appendPeriod(append(appendInt(b, l.Tokens), '/'), l.Per, false)
	if l.Burst != l.Tokens {
		b = appendInt(append(b, " burst "...), l.Burst)
	}
	return b
}

func (steady) supply(l Limit) (tokens int64, shortest, longest time.Duration) {
	return l.Tokens, l.Per, l.Per
}

func (steady) windows(Limit) (windows, error) { return nil, nil }

const (
	maxRate  = 1_000_000_000 // tokens per second: one per nanosecond
	maxUnits = 1 << 61       // bounds the debt at a full queue, and one tick's refill
)

func (steady) validate(l Limit) (at field, problem string) {
	switch {
	case l.Tokens < 1:
		return fieldTokens, fmt.Sprintf("rate of %d tokens, expected more than 0", l.Tokens)
	case l.Per < 1:
		return fieldPer, fmt.Sprintf("period of %dns, expected at least 1ns", l.Per)
	case l.Tokens > int64(l.Per):
		return fieldTokens, fmt.Sprintf("rate of %d tokens per %s, expected at most %d, which is %d/s",
			l.Tokens, appendPeriod(nil, l.Per, true), int64(l.Per), maxRate)
	case l.Burst < 1 || l.Burst > MaxQuota:
		return fieldBurst, fmt.Sprintf("burst of %d tokens, expected 1 to %d", l.Burst, int64(MaxQuota))
	case l.Queue < 0 || l.Queue > MaxQueue:
		return fieldQueue, fmt.Sprintf("queue of %d tokens, expected 0 to %d", l.Queue, MaxQueue)
	case l.Zone != "":
		return fieldZone, "rate with a time zone: only calendar windows support one"
	}
	if _, _, _, ok := l.units(); !ok {
		return l.precisionError()
	}
	return 0, ""
}

// precisionError explains why a rate is not exact in 64 bits, and suggests the nearest exact limit.
func (l Limit) precisionError() (at field, problem string) {
	var room int64 // maximum Burst + Queue
	for _, tick := range ticks() {
		if _, p, ok := l.perTick(tick); ok {
			room = max(room, maxUnits/p)
		}
	}
	period := appendPeriod(nil, l.Per, true)
	switch {
	case room == 0:
		return fieldPer, fmt.Sprintf("rate of %d tokens per %s exceeds the supported precision; use a shorter period, or whole seconds",
			l.Tokens, period)
	case l.Per%time.Second != 0:
		return fieldBurst, fmt.Sprintf("burst and queue of %d tokens, expected at most %d with %d per %s, or a period of whole seconds",
			l.Burst+l.Queue, room, l.Tokens, period)
	}
	return fieldBurst, fmt.Sprintf("burst and queue of %d tokens, expected at most %d with %d per %s, or a shorter period",
		l.Burst+l.Queue, room, l.Tokens, period)
}

// units returns an otherwise valid l's rate as n units per tick and p units per token, in lowest
// terms. tick is the shortest of ticks() that satisfies maxUnits, and ok is false if none does.
// Without steady refill, the result is 0, 1, 1.
func (l Limit) units() (n, p, tick int64, ok bool) {
	if l.Tokens == 0 {
		return 0, 1, 1, true
	}
	for _, tick := range ticks() {
		n, p, ok := l.perTick(tick)
		if ok && p <= maxUnits/(l.Burst+l.Queue) {
			return n, p, tick, true
		}
	}
	return 0, 0, 0, false
}

// ticks returns the possible lengths of a tick, in nanoseconds.
func ticks() [4]int64 { return [...]int64{1, 1e3, 1e6, 1e9} }

// perTick returns l's rate in tokens per tick, as n/p in lowest terms. ok is false if n is more than maxUnits.
func (l Limit) perTick(tick int64) (n, p int64, ok bool) {
	g := gcd(l.Tokens, int64(l.Per))
	tokens, per := l.Tokens/g, int64(l.Per)/g
	g = gcd(tick, per)
	hi, lo := bits.Mul64(uint64(tokens), uint64(tick/g))
	if hi != 0 || lo > maxUnits {
		return 0, 0, false
	}
	return int64(lo), per / g, true
}

func gcd(a, b int64) int64 {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}

// takeTicks is TakeInto for kinds without windows.
func (b *Bucket) takeTicks(now Instant, p *Plan, cost int64, d *Decision) {
	debt, at := b.readTicks(now, p)
	units := cost * p.p
	switch over := debt + units - p.maxAdmitted; {
	case cost == 0:
		d.Allowed = true
	case over > 0:
		d.RetryAfter = p.timeToRefill(now, at, over)
	default:
		d.Allowed = true
		over = debt + units - p.empty
		debt, at = b.add(now, p, debt, at, units)
		if over > 0 { // only limits with a queue allow this
			b.enqueue(now, p, units, over, d)
			debt = b.debt
		}
	}
	d.Remaining, d.ResetAfter = p.Level(debt), p.timeToRefill(now, at, debt)
}

func (steady) read(now Instant, p *Plan, b Bucket) (debt, at int64) { return b.readTicks(now, p) }

func (b *Bucket) readTicks(now Instant, p *Plan) (debt, at int64) {
	at = p.floor(now)
	if at <= b.at { // now is an older clock reading, or is in the tick in which b was full
		return b.debt, b.at
	}
	hi, paid := bits.Mul64(uint64(at-b.at), uint64(p.n))
	if hi != 0 || paid >= uint64(b.debt) {
		return 0, at
	}
	return b.debt - int64(paid), at
}

func (steady) merge(p *Plan, a, b Bucket) Bucket {
	if p.isFullLater(b, a) {
		return b
	}
	return a
}

// isFullLater reports whether a is full later than b. In a tie, the older tick counts as later.
func (p *Plan) isFullLater(a, b Bucket) bool {
	if a.at < b.at {
		return !p.isFullLater(b, a)
	}
	hi, gain := bits.Mul64(uint64(a.at-b.at), uint64(p.n))
	return hi != 0 || gain > MaxDebt || uint64(a.debt)+gain > uint64(b.debt)
}

func (steady) emptyAt(now Instant, p *Plan, since Instant) Bucket {
	b := Bucket{debt: p.empty, at: p.ceil(since)}
	if b.Full(now, p) {
		return Bucket{}
	}
	return b
}

// arrive builds a bucket from another node's debt.
func (steady) arrive(now Instant, p *Plan, debt int64, _ time.Duration) (b Bucket) {
	b.add(now, p, 0, p.floor(now), debt)
	return b
}

// slack returns the most units that the take with receipt r can refund: the lowest debt since then,
// because refill has replaced the rest. since is the units by which anything but refill has lowered
// the debt.
func (steady) slack(now Instant, p *Plan, b Bucket, r Receipt, since int64) int64 {
	return r.minDebt(p, max(p.ceil(now), p.lastTake(b.at)), since)
}
