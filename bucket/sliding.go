package bucket

import (
	"fmt"
	"time"
)

// sliding admits at most Burst tokens in any interval of length Per.
//
// A Bucket stores one timestamp, so all its tokens return Per after the last take. That is safe but
// too strict, so a Store also logs each take, and lowers the debt as they expire.
type sliding struct{}

const (
	minSliding = time.Millisecond
	maxSliding = 3650 * day
)

// exactSliding is the largest sliding window, in tokens, that keeps the exact time of each take.
const exactSliding = 32

func (sliding) parse(p *parser) Limit {
	l := Limit{Window: Sliding, Burst: p.count(fieldBurst)}
	if !p.skip("per") {
		p.unexpected(`"per" and a period, such as "sliding 100 per 1m"`, "per")
	}
	l.Per = p.period()
	p.end("end of input")
	return l
}

func (sliding) appendText(b []byte, l Limit) []byte {
	b = appendInt(append(b, "sliding "...), l.Burst)
	return appendPeriod(append(b, " per "...), l.Per, true)
}

func (sliding) validate(l Limit) (at field, problem string) {
	at, problem = validateNonRate(l, "sliding window", "each token returns one period after it was taken", true, false)
	if problem == "" && (l.Per < minSliding || l.Per > maxSliding) {
		return fieldPer, fmt.Sprintf("sliding window of %s, expected %v to %dd", appendPeriod(nil, l.Per, true), minSliding, maxSliding/day)
	}
	return at, problem
}

func (sliding) supply(l Limit) (tokens int64, shortest, longest time.Duration) {
	return l.Burst, l.Per, l.Per
}

func (sliding) windows(Limit) (windows, error) { return nil, nil }

func (sliding) read(now Instant, p *Plan, b Bucket) (debt, at int64) {
	if int64(now)-b.at >= int64(p.limit.Per) {
		return 0, int64(now)
	}
	return b.debt, max(b.at, int64(now))
}

func (b *Bucket) takeSliding(now Instant, p *Plan, cost int64, d *Decision) {
	debt, at := sliding{}.read(now, p, *b)
	if d.Allowed = cost == 0 || debt+cost <= p.empty; d.Allowed && cost > 0 {
		debt += cost
		b.debt, b.at = debt, at
	}
	d.Remaining = p.Level(debt)
	if debt > 0 {
		d.ResetAfter = b.LastTake().Sub(now) + p.limit.Per
	}
	if !d.Allowed {
		d.RetryAfter = d.ResetAfter
	}
}

func (sliding) merge(_ *Plan, a, b Bucket) Bucket {
	return Bucket{debt: max(a.debt, b.debt), at: max(a.at, b.at)}
}

func (sliding) emptyAt(now Instant, p *Plan, since Instant) Bucket {
	if now.Sub(since) >= p.limit.Per {
		return Bucket{}
	}
	return SlidingBucket(p.empty, since)
}

// arrive builds a bucket from another node's debt.
func (sliding) arrive(now Instant, _ *Plan, debt int64, _ time.Duration) Bucket {
	return SlidingBucket(debt, now)
}

// slack returns the most that r can refund.
func (sliding) slack(now Instant, p *Plan, b Bucket, r Receipt, since int64) int64 {
	if max(int64(now), b.at)-r.at >= int64(p.limit.Per) {
		return 0
	}
	return r.minDebt(p, r.at, since)
}

// Slides reports whether p's limit is a sliding window.
func (p *Plan) Slides() bool { return p.window == Sliding }

// Resolution returns how late a token of a sliding window may return: 0 up to 32 tokens, and
// otherwise 1/32 of the period.
func (p *Plan) Resolution() time.Duration {
	if p.limit.Burst <= exactSliding {
		return 0
	}
	return p.limit.Per / exactSliding
}

// SlidingBucket returns a sliding window's bucket with tokens consumed, none after lastTake.
func SlidingBucket(tokens int64, lastTake Instant) Bucket {
	return Bucket{debt: tokens, at: int64(lastTake)}
}

// LastTake returns a time after which no token was taken from b, which must be under a sliding window.
func (b *Bucket) LastTake() Instant { return Instant(b.at) }
