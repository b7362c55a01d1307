package bucket

import (
	"math/big"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// Convert moves a bucket to another Plan (compiled limit). Consumption beyond the new burst becomes
// a Waiver, which counts again only if the burst grows. Amounts are in units (token fractions), and
// turns are the start times of queued requests.

// A converter is Bucket.Convert, or has a planted bug.
type converter func(b *Bucket, now Instant, from, to *Plan, w Waiver) Waiver

type limitChange struct {
	from, to *Plan
	bucket   Bucket
	waived   Waiver
	now      Instant
}

func drawLimitChange(t *rapid.T) limitChange {
	plan := func() *Plan {
		l := drawSteady(t)
		if rapid.IntRange(0, 4).Draw(t, "windows") == 0 {
			l = Limit{Burst: l.Burst, Window: Day}
		}
		p, err := NewPlan(l, time.Unix(0, 0))
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	c := limitChange{from: plan(), to: plan()}
	tr := checker{p: c.from, ideal: newIdeal(c.from.Limit())}
	for range rapid.IntRange(0, 8).Draw(t, "steps") {
		st := drawStep(t)
		tr.advance(st)
		if rapid.IntRange(0, 5).Draw(t, "charge") == 0 {
			c.bucket.Charge(Instant(tr.now), c.from, tr.cost(st))
		} else {
			tr.last = c.bucket.Take(Instant(tr.now), c.from, tr.cost(st))
		}
	}
	c.now = Instant(tr.now)
	if c.from.n > 0 && rapid.IntRange(0, 2).Draw(t, "was lowered") == 0 {
		c.waived.Units = rapid.Int64Range(1, c.from.empty).Draw(t, "waived")
	}
	return c
}

func (c limitChange) findError(convert converter) string {
	before := c.bucket.Owed(c.now, c.from)
	before += c.waived.Units
	b := c.bucket
	waived := convert(&b, c.now, c.from, c.to, c.waived).Units
	counts := b.Owed(c.now, c.to)
	after := AddDebts(counts, waived)

	owed := big.NewRat(before, c.from.p)
	got := big.NewRat(after, c.to.p)
	most := new(big.Rat).Add(owed, big.NewRat(1, c.to.p))
	switch {
	case got.Cmp(owed) < 0 && after != MaxDebt:
		return "tokens owed are forgotten"
	case got.Cmp(most) >= 0:
		return "more is owed than before, by a unit or more"
	case c.waived.Units == 0 && !b.Full(c.now, c.to) && c.bucket.Full(c.now, c.from):
		return "a full bucket is not full any more"
	case c.waived.Units == 0 && c.to.n > 0 && counts > c.to.empty+c.to.Units(c.from.limit.Queue):
		return "more than the burst counts, and more than the queued turns"
	case waived > 0 && (c.to.n == 0 || counts < c.to.empty && c.waived.Units == 0):
		return "what was used is waived though it is no more than the burst"
	}
	return ""
}

// A limit change preserves the debt (consumed tokens), rounded up. Under a rate, debt beyond the
// burst is waived (set aside).
func TestConvert(t *testing.T) {
	checkMany(t, 20, func(t *rapid.T) {
		c := drawLimitChange(t)
		if problem := c.findError((*Bucket).Convert); problem != "" {
			t.Fatalf("%v to %v: %+v at %d: %s", c.from.limit, c.to.limit, c.bucket, c.now, problem)
		}
	})
}

func TestConvertCheckerFindsBugs(t *testing.T) {
	for name, bug := range map[string]converter{
		"starts full": func(b *Bucket, _ Instant, _, _ *Plan, _ Waiver) Waiver { *b = Bucket{}; return Waiver{} },
		"keeps units": func(_ *Bucket, _ Instant, _, _ *Plan, w Waiver) Waiver { return w },
		"forgets refill": func(b *Bucket, now Instant, from, to *Plan, w Waiver) Waiver {
			b.at = from.floor(now)
			return b.Convert(now, from, to, w)
		},
		"rounds down": func(b *Bucket, now Instant, from, to *Plan, w Waiver) Waiver {
			w = b.Convert(now, from, to, w)
			b.debt -= min(b.debt, 1)
			return w
		},
		"keeps callers waiting": func(b *Bucket, now Instant, from, to *Plan, w Waiver) Waiver {
			w = b.Convert(now, from, to, w)
			b.debt = AddDebts(b.debt, w.Units)
			return Waiver{}
		},
		"forgets what it waives": func(b *Bucket, now Instant, from, to *Plan, w Waiver) Waiver {
			b.Convert(now, from, to, w)
			return Waiver{}
		},
	} {
		t.Run(name, func(t *testing.T) {
			gen := rapid.Custom(drawLimitChange)
			for seed := range 10_000 {
				c := gen.Example(seed)
				if problem := c.findError(bug); problem != "" {
					t.Logf("%v to %v: %s", c.from.limit, c.to.limit, problem)
					return
				}
			}
			t.Error("no scenario finds the bug")
		})
	}
}
