package bucket

import (
	"fmt"
	"math"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// A Plan is a compiled limit. It counts in units (p.p per token), and refills p.n of them per tick,
// its time resolution. A bucket's debt, or what it owes, is its consumed units.

func checkMany(t *testing.T, times int, prop func(*rapid.T)) {
	t.Helper()
	for round := range times {
		rapid.Check(t, func(t *rapid.T) {
			for range round { // with a fixed seed, each round would otherwise draw the same values
				rapid.Uint64().Draw(t, "skipped")
			}
			prop(t)
		})
	}
}

// A bucket never overadmits, lags at most two ticks, and reports exact times and levels, even with
// stale clock readings.
func TestBucketMatchesIdealModel(t *testing.T) {
	checkMany(t, 50, func(t *rapid.T) {
		if err := verifyScenario(scenarios().Draw(t, "scenario"), new(correctBucket), false); err != nil {
			t.Fatal(err)
		}
	})
}

func planOf(t testing.TB, l Limit) *Plan {
	t.Helper()
	p, err := NewPlan(l, time.Unix(0, 0))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// Greedy requests get exactly burst plus refill, for a century or half a million requests.
func TestNoDrift(t *testing.T) {
	for _, l := range []Limit{
		{Tokens: 1, Per: time.Hour, Burst: 1},
		{Tokens: 7, Per: day, Burst: 3},
		{Tokens: 3, Per: time.Second, Burst: 1e9},
		{Tokens: 7_000_000, Per: time.Second, Burst: 1e9},
		{Tokens: 10_000_000, Per: time.Second, Burst: 1e9},
		{Tokens: 1000, Per: 7 * time.Second, Burst: 999_983},
		{Tokens: 1, Per: year, Burst: 1_000_000},     // ticks of a microsecond
		{Tokens: 7, Per: 30 * day, Burst: 1e9},       // ticks of a millisecond
		{Tokens: 7, Per: 30 * year, Burst: 1e9},      // ticks of a second
		{Tokens: 999_999_937, Per: year, Burst: 1e9}, // ticks of a second, each of which refills 31 tokens
	} {
		t.Run(l.String(), func(t *testing.T) {
			p, b := planOf(t, l), new(Bucket)
			m := newIdeal(l)
			admitted, now := int64(0), Instant(0)
			for steps := int64(0); now < Instant(100*year) && steps < 500_000; steps++ {
				cost := min(l.Burst, 1+l.Burst/1000*(steps%900))
				d := b.Take(now, p, cost)
				if d.Allowed {
					admitted += cost
				}
				now += Instant(d.RetryAfter)
			}
			d := b.Take(now, p, 0)
			gained := m.Gain(int64(now))
			gained.Div(gained, m.Units(1))
			if got, want := admitted+d.Remaining, l.Burst+gained.Int64(); got > want || got < want-tokensLate(p) {
				t.Errorf("after %v %d admitted and left, want %d", time.Duration(now), got, want)
			}
		})
	}
}

// tokensLate bounds the lag behind the ideal bucket.
func tokensLate(p *Plan) int64 {
	if p.tick == 1 {
		return 0
	}
	return (2*p.n-1)/p.p + 1
}

func TestChargeIsBounded(t *testing.T) {
	for _, l := range []Limit{
		{Tokens: 1, Per: time.Second, Burst: 10},
		{Tokens: 7, Per: 30 * day, Burst: 1e9},
		{Burst: 10},
		{Burst: 10, Window: Day},
	} {
		p, b := planOf(t, l), new(Bucket)
		for range 4 {
			b.Charge(0, p, math.MaxInt64)
			if d := b.Take(1, p, 1); d.Allowed || d.Remaining != 0 || d.RetryAfter <= 0 {
				t.Errorf("%v: after Charge: %+v, want a denial", l, d)
			}
			if d := b.Take(1, p, 0); !d.Allowed || d.Remaining != 0 || d.ResetAfter <= 0 {
				t.Errorf("%v: a peek after Charge: %+v", l, d)
			}
		}
		if got := b.Owed(0, p); got < MaxDebt/2 || got > MaxDebt {
			t.Errorf("%v: owes %d units, want about %d", l, got, MaxDebt)
		}
	}
}

func TestChargeBlocksUntilRefilled(t *testing.T) {
	p, b := planOf(t, Limit{Tokens: 10, Per: time.Second, Burst: 20}), new(Bucket)
	b.Charge(0, p, 50)
	want := Decision{RetryAfter: 3*time.Second + 100*time.Millisecond, ResetAfter: 5 * time.Second}
	if got := b.Take(0, p, 1); got != want {
		t.Errorf("Take after a charge of 50 = %+v, want %+v", got, want)
	}
	b.Charge(0, p, 0)
	want = Decision{Allowed: true, ResetAfter: 2 * time.Second}
	if got := b.Take(Instant(3*time.Second+100*time.Millisecond), p, 1); got != want {
		t.Errorf("Take at RetryAfter = %+v, want %+v", got, want)
	}
}

func TestPlanIs(t *testing.T) {
	base := Limit{Tokens: 7, Per: time.Second, Burst: 9, Queue: 3, Window: Day, Zone: "Asia/Tokyo"}
	p, err := new(shape).newPlan(base)
	if err != nil {
		t.Fatal(err)
	}
	if !p.Is(&base) {
		t.Error("a plan does not match its own limit")
	}
	for _, change := range []func(l *Limit){
		func(l *Limit) { l.Tokens++ },
		func(l *Limit) { l.Per++ },
		func(l *Limit) { l.Burst++ },
		func(l *Limit) { l.Queue++ },
		func(l *Limit) { l.Window++ },
		func(l *Limit) { l.Ban.Max++ },
		func(l *Limit) { l.Zone = "Asia/Seoul" },
	} {
		l := base
		change(&l)
		if p.Is(&l) {
			t.Errorf("the plan of %+v is that of %+v", base, l)
		}
	}
}

func TestPlanRefill(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := Limit{
			Tokens: rapid.Int64Range(1, 1_000_000_000).Draw(t, "tokens"),
			Per:    time.Duration(rapid.Int64Range(1, int64(100*365*24*time.Hour)).Draw(t, "per")),
			Burst:  rapid.Int64Range(1, 1_000_000_000).Draw(t, "burst"),
		}
		p, err := NewPlan(l, time.Unix(0, 0))
		if err != nil {
			t.Skip(err)
		}
		tokens := rapid.Int64Range(-1, 2_000_000_000).Draw(t, "refilled")
		if got, want := p.Refill(tokens), l.Refill(tokens); got != want {
			t.Errorf("Refill(%d) of the plan of %v is %v, want %v", tokens, l, got, want)
		}
	})
}

// checkOverdrawBound verifies the bound of proofs.go for every interval: burst, refill and final
// overdraft. charge is Overdraw or a planted bug.
func checkOverdrawBound(l Limit, steps []overdrawStep, charge func(b *Bucket, now Instant, p *Plan, cost int64)) error {
	p, err := NewPlan(l, time.Unix(0, 0))
	if err != nil {
		return err
	}
	var (
		b     Bucket
		now   Instant
		sums  []int64 // taken before each step
		times []Instant
		sum   int64
	)
	for _, step := range steps {
		now += Instant(step.wait)
		sums, times = append(sums, sum), append(times, now)
		if b.Take(now, p, 1).Allowed {
			sum += 1 + step.cost
			charge(&b, now, p, step.cost)
		}
		owed := b.Owed(now, p)
		over := max(0, owed-p.empty)
		for i, from := range times {
			if most := p.empty + int64(now-from)*p.n + over; (sum-sums[i])*p.p > most {
				return fmt.Errorf("%v: %d tokens from %d to %d, want at most %d units of %d a token", l, sum-sums[i], from, now, most, p.p)
			}
		}
	}
	return nil
}

// An overdrawStep requests one token, and is charged cost more afterward.
type overdrawStep struct {
	wait time.Duration
	cost int64
}

func TestOverdrawBound(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := Limit{Tokens: rapid.Int64Range(1, 20).Draw(t, "tokens"), Per: time.Second, Burst: rapid.Int64Range(1, 20).Draw(t, "burst")}
		steps := make([]overdrawStep, rapid.IntRange(1, 40).Draw(t, "steps"))
		for i := range steps {
			steps[i] = overdrawStep{
				time.Duration(rapid.Int64Range(0, int64(2*time.Second)).Draw(t, "wait")), rapid.Int64Range(0, 5*l.Burst).Draw(t, "cost"),
			}
		}
		served := rapid.Bool().Draw(t, "served")
		if err := checkOverdrawBound(l, steps, func(b *Bucket, now Instant, p *Plan, cost int64) {
			r := Request{Limit: l, Cost: cost, Served: served}
			b.Overdraw(now, p, cost, r.Overdraft())
		}); err != nil {
			t.Fatal(err)
		}
	})
	forgets := func(b *Bucket, now Instant, p *Plan, cost int64) {
		b.Charge(now, p, min(cost, b.Take(now, p, 0).Remaining))
	}
	steps := []overdrawStep{{0, 30}, {time.Second, 30}, {time.Second, 30}}
	if err := checkOverdrawBound(Limit{Tokens: 5, Per: time.Second, Burst: 10}, steps, forgets); err == nil {
		t.Error("a bucket that forgets what it cannot take is not detected")
	}
}
