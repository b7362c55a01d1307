package bucket

import (
	"math"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket/internal/ideal"
)

// verifyScenario must detect the planted bugs below.
//
// A Plan is a compiled limit. It counts in units (token fractions) and ticks, which are coarse if
// longer than a nanosecond. A turn is the time at which a queued request may proceed.

// roundedBucket stores a theoretical arrival time in nanoseconds, and rounds the time of one token to the nearest
// nanosecond.
type roundedBucket struct{ tat int64 }

func (b *roundedBucket) clone() bucketUnderTest { c := *b; return &c }

func (b *roundedBucket) Full(now Instant, _ *Plan) bool { return b.tat <= int64(now) }

func (b *roundedBucket) Take(now Instant, p *Plan, cost int64) Decision {
	token := int64(math.Round(float64(p.limit.Per) / float64(p.limit.Tokens)))
	tat := max(b.tat, int64(now)) + cost*token
	line := int64(now) + p.limit.Burst*token
	if tat > line {
		return Decision{RetryAfter: time.Duration(tat - line)}
	}
	b.tat = tat
	return Decision{Allowed: true, ResetAfter: time.Duration(tat - int64(now)), Remaining: (line - tat) / max(1, token)}
}

// floatBucket keeps its debt (consumed tokens) as a float, as most limiters do.
type floatBucket struct {
	debt float64
	at   Instant
}

func (b *floatBucket) clone() bucketUnderTest { c := *b; return &c }

func (b *floatBucket) owed(now Instant, p *Plan) float64 {
	return max(0, b.debt-float64(max(0, now-b.at))*float64(p.limit.Tokens)/float64(p.limit.Per))
}

func (b *floatBucket) Full(now Instant, p *Plan) bool { return b.owed(now, p) == 0 }

func (b *floatBucket) Take(now Instant, p *Plan, cost int64) Decision {
	debt, each := b.owed(now, p), float64(p.limit.Per)/float64(p.limit.Tokens)
	if over := debt + float64(cost) - float64(p.limit.Burst); over > 0 {
		return Decision{Remaining: p.limit.Burst - int64(math.Ceil(debt)), RetryAfter: time.Duration(math.Ceil(over * each))}
	}
	b.debt, b.at = debt+float64(cost), max(b.at, now)
	return Decision{Allowed: true, Remaining: p.limit.Burst - int64(math.Ceil(b.debt)), ResetAfter: time.Duration(math.Ceil(b.debt * each))}
}

type buggyBucket struct {
	correctBucket
	bug takeBug
}

func (b *buggyBucket) clone() bucketUnderTest { c := *b; return &c }

func (b *buggyBucket) Take(now Instant, p *Plan, cost int64) Decision {
	return b.bug(&b.Bucket, now, p, cost)
}

func changedPlan(p *Plan, change func(*Plan)) *Plan {
	q := *p
	q.plain, q.shape = false, &shape{kind: p.kind}
	change(&q)
	return &q
}

type takeBug func(b *Bucket, now Instant, p *Plan, cost int64) Decision

// bugsThatAdmitTooMuch must be detected from the admitted tokens alone.
func bugsThatAdmitTooMuch() map[string]takeBug {
	return map[string]takeBug{
		"admits one unit too much": func(b *Bucket, now Instant, p *Plan, cost int64) Decision {
			return b.Take(now, changedPlan(p, func(q *Plan) { q.maxAdmitted++; q.empty++ }), cost)
		},
		"reads coarse ticks as of their end": func(b *Bucket, now Instant, p *Plan, cost int64) Decision {
			return b.Take(Instant(p.ceil(now)*p.tick), p, cost)
		},
		"charges coarse ticks as of their begin": func(b *Bucket, now Instant, p *Plan, cost int64) Decision {
			before := *b
			d := b.Take(now, p, cost)
			debt, at := before.readTicks(now, p)
			if d.Allowed && cost > 0 && d.Delay == 0 {
				b.debt, b.at = debt+cost*p.p, at
			}
			return d
		},
		"takes an older reading for a newer one": func(b *Bucket, now Instant, p *Plan, cost int64) Decision {
			d := b.Take(now, p, cost)
			if d.Allowed && cost > 0 {
				b.at = min(b.at, p.floor(now))
			}
			return d
		},
		"lets a queue forget what is lost before a turn": func(b *Bucket, now Instant, p *Plan, cost int64) Decision {
			debt, _ := b.readTicks(now, p)
			d := b.Take(now, p, cost)
			if d.Delay > 0 {
				b.debt = debt + cost*p.p
			}
			return d
		},
		"forgets to delay": func(b *Bucket, now Instant, p *Plan, cost int64) Decision {
			d := b.Take(now, p, cost)
			d.Delay = 0
			return d
		},
	}
}

// otherBugs are bugs that make other values inexact.
func otherBugs() map[string]takeBug {
	return map[string]takeBug{
		"denies one unit too early": func(b *Bucket, now Instant, p *Plan, cost int64) Decision {
			return b.Take(now, changedPlan(p, func(q *Plan) { q.maxAdmitted-- }), cost)
		},
		"starts anew at a denial, so that a tick's fraction is lost": func(b *Bucket, now Instant, p *Plan, cost int64) Decision {
			d := b.Take(now, p, cost)
			if !d.Allowed {
				b.at = max(b.at, p.ceil(now))
			}
			return d
		},
		"charges denials": func(b *Bucket, now Instant, p *Plan, cost int64) Decision {
			d := b.Take(now, p, cost)
			if !d.Allowed {
				b.Charge(now, p, 1)
			}
			return d
		},
		"rounds RetryAfter down": func(b *Bucket, now Instant, p *Plan, cost int64) Decision {
			d := b.Take(now, p, cost)
			if d.RetryAfter > 1 && d.RetryAfter != Never {
				d.RetryAfter--
			}
			return d
		},
		"rounds Remaining up": func(b *Bucket, now Instant, p *Plan, cost int64) Decision {
			d := b.Take(now, p, cost)
			if debt, _ := b.readTicks(now, p); debt%p.p != 0 && debt < p.empty {
				d.Remaining++
			}
			return d
		},
		"lets 64 bits overflow": func(b *Bucket, now Instant, p *Plan, cost int64) Decision {
			if p.floor(now)-b.at > math.MaxInt64/max(1, p.n) {
				return b.Take(Instant(b.at*p.tick+1), p, cost)
			}
			return b.Take(now, p, cost)
		},
	}
}

func TestCheckerFindsBugs(t *testing.T) {
	found := func(name string, loose bool, b func() bucketUnderTest) {
		t.Run(name, func(t *testing.T) {
			for seed := range 20_000 {
				if err := verifyScenario(scenarios().Example(seed), b(), loose); err != nil {
					t.Logf("scenario %d: %v", seed, err)
					return
				}
			}
			t.Error("no scenario finds the bug")
		})
	}
	for name, bug := range bugsThatAdmitTooMuch() {
		found(name, true, func() bucketUnderTest { return &buggyBucket{bug: bug} })
	}
	for name, bug := range otherBugs() {
		found(name, false, func() bucketUnderTest { return &buggyBucket{bug: bug} })
	}
	found("rounds the period of a token", true, func() bucketUnderTest { return new(roundedBucket) })
	found("counts in floats", true, func() bucketUnderTest { return new(floatBucket) })
}

// A rounded period is wrong even in ordinary cases: it admits too much within a millisecond.
func TestCheckAdmittedFindsRounding(t *testing.T) {
	l := Limit{Tokens: 9_000_000, Per: time.Second, Burst: 10}
	p, err := NewPlan(l, time.Unix(0, 0))
	if err != nil {
		t.Fatal(err)
	}
	for name, b := range map[string]bucketUnderTest{"ours": new(correctBucket), "rounded": new(roundedBucket)} {
		var admitted []ideal.Admission
		for now := range int64(1_000_000) {
			if b.Take(Instant(now), p, 1).Allowed {
				admitted = append(admitted, ideal.Admission{At: now, Cost: 1})
			}
		}
		if err := newIdeal(l).CheckAdmitted(admitted); (err != nil) != (name == "rounded") {
			t.Errorf("CheckAdmitted of %s: %v", name, err)
		}
	}
}
