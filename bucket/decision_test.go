package bucket

import (
	"testing"
	"time"
	"unsafe"

	"pgregory.net/rapid"
)

// Short predicts from an allowed decision how long the next request would be denied. A plan is a
// compiled limit, and its tick is its time resolution, usually a nanosecond.

func TestShortPredictsDenialTime(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := Limit{
			Tokens: rapid.Int64Range(1, 1000).Draw(t, "tokens"),
			Per:    time.Duration(rapid.Int64Range(1000, int64(time.Hour)).Draw(t, "per")),
			Burst:  rapid.Int64Range(1, 100).Draw(t, "burst"),
		}
		plan, err := NewPlan(l, time.Time{})
		if err != nil {
			t.Skip(err)
		}
		var b Bucket
		now := Instant(1)
		for range rapid.IntRange(1, 20).Draw(t, "steps") {
			now += Instant(rapid.Int64Range(0, int64(l.Per)).Draw(t, "pause"))
			cost := rapid.Int64Range(1, l.Burst).Draw(t, "cost")
			d := b.Take(now, plan, cost)
			if !d.Allowed {
				continue
			}
			short := d.Short(&l, cost)
			next := b
			switch is := next.Take(now, plan, cost); {
			case is.Allowed && short != 0:
				t.Fatalf("%v: after %+v %d more are allowed, and Short is %v", l, d, cost, short)
			case !is.Allowed && (short > is.RetryAfter || plan.plain && short < is.RetryAfter-3):
				t.Fatalf("%v: after %+v %d more are denied for %v, and Short is %v", l, d, cost, is.RetryAfter, short)
			}
		}
	})
}

func TestShortUnknown(t *testing.T) {
	d := Decision{Allowed: true, ResetAfter: time.Hour}
	for text, cost := range map[string]int64{"5/s burst 5 queue 3": 1, "quota 5": 1, "window 5 per 1h": 1, "5/s": 6} {
		l, err := ParseLimit(text)
		if err != nil {
			t.Fatal(err)
		}
		if got := d.Short(&l, cost); got != 0 {
			t.Errorf("%s: Short is %v, want 0: it is not known", text, got)
		}
	}
}

func TestRefill(t *testing.T) {
	for _, c := range []struct {
		limit  string
		tokens int64
		want   time.Duration
	}{
		{"10/s", 1, 100 * time.Millisecond},
		{"3/s", 1, 333333334},
		{"3/s", 3, time.Second},
		{"10/s", 0, 0},
		{"10/s", -1, 0},
		{"quota 5", 1, 0},
		{"window 5 per 1h", 1, 0},
		{"1/365d", 1e9, Never},
	} {
		l, err := ParseLimit(c.limit)
		if err != nil {
			t.Fatal(err)
		}
		if got := l.Refill(c.tokens); got != c.want {
			t.Errorf("%s: %d tokens take %v, want %v", c.limit, c.tokens, got, c.want)
		}
	}
}

func TestNextTokenMatchesRetryAfter(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := Limit{
			Tokens: rapid.Int64Range(1, 1000).Draw(t, "tokens"),
			Per: time.Duration(rapid.OneOf(rapid.Int64Range(1000, int64(time.Hour)),
				rapid.Just(int64(365*24*time.Hour))).Draw(t, "per")),
			Burst: rapid.OneOf(rapid.Int64Range(1, 100), rapid.Just(int64(MaxBurst)),
				rapid.Int64Range(MaxBurst, MaxQuota)).Draw(t, "burst"),
			Queue: rapid.Int64Range(0, 5).Draw(t, "queue"),
		}
		plan, err := NewPlan(l, time.Time{})
		if err != nil {
			t.Skip(err)
		}
		var b Bucket
		now := Instant(rapid.Int64Range(0, int64(l.Per)).Draw(t, "now"))
		b.Take(now, plan, l.Burst)
		for range rapid.Int64Range(0, l.Queue).Draw(t, "queued") {
			b.Take(now, plan, 1)
		}
		now += Instant(rapid.Int64Range(0, int64(l.Refill(1))).Draw(t, "pause"))
		d := b.Take(now, plan, 0)
		next, probe := d.NextToken(&l), b
		is := probe.Take(now, plan, 1)
		least, most := time.Duration(0), time.Duration(1)
		switch {
		case d.ResetAfter == Never:
			least, most = -time.Duration(2*plan.tick), l.Refill(1)
		case plan.tick > 1:
			most = time.Duration(4 * plan.tick)
		}
		if late := next - is.RetryAfter; late < least || late > most {
			t.Fatalf("%v: NextToken of %+v is %v, and a request for one token may retry in %v", l, d, next, is.RetryAfter)
		}
	})
}

func TestNextTokenByKind(t *testing.T) {
	for _, c := range []struct {
		limit string
		used  int64
		want  time.Duration
	}{
		{"10/s", 9, 0},
		{"10/s", 10, 100 * time.Millisecond},
		{"1/m", 1, time.Minute},
		{"quota 5", 5, Never},
		{"window 5 per 1h", 5, time.Hour},
		{"quota 5 per day", 5, 24 * time.Hour},
	} {
		l, err := ParseLimit(c.limit)
		if err != nil {
			t.Fatal(err)
		}
		var b Bucket
		plan := planOf(t, l)
		b.Take(0, plan, c.used)
		d := b.Take(0, plan, 0)
		if got := d.NextToken(&l); got != c.want {
			t.Errorf("%s after %d: NextToken is %v, want %v", c.limit, c.used, got, c.want)
		}
	}
}

func TestDecisionFitsCacheLine(t *testing.T) {
	if got := unsafe.Sizeof(Decision{}); got != 64 && unsafe.Sizeof(uintptr(0)) == 8 {
		t.Errorf("a Decision has %d bytes, want 64", got)
	}
}
