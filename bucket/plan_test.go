package bucket

import (
	"fmt"
	"math"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestDivisor(t *testing.T) {
	check := func(t rapid.TB, n, by int64) {
		t.Helper()
		d := divisorOf(by)
		if got, want := d.floor(n), n/by; got != want {
			t.Fatalf("%d/%d = %d, want %d", n, by, got, want)
		}
		if got, want := d.ceil(max(1, n)), (max(1, n)-1)/by+1; got != want {
			t.Fatalf("%d/%d rounded up = %d, want %d", n, by, got, want)
		}
	}
	var edges []int64
	for shift := range 63 {
		for k := int64(-3); k <= 3; k++ {
			edges = append(edges, max(1, 1<<shift+k))
		}
	}
	edges = append(edges, math.MaxInt64, math.MaxInt64-1, 1e9, 1e9+7, 3, 5, 7, 10, 641)
	for _, by := range edges {
		for _, n := range edges {
			check(t, n, by)
			check(t, n/by*by, by) // the first number with this quotient
			check(t, max(0, n/by*by-1), by)
		}
		check(t, 0, by)
	}
	checkMany(t, 20, func(t *rapid.T) {
		by := rapid.Int64Range(1, math.MaxInt64).Draw(t, "by")
		n := rapid.Int64Range(0, math.MaxInt64).Draw(t, "n")
		check(t, n, by)
		check(t, n/by*by, by)
	})
}

// A Plan is a compiled limit. Derive compiles one by reusing parts of another.
func TestDeriveMatchesNewPlan(t *testing.T) {
	epoch := time.Date(2027, 3, 31, 20, 0, 0, 0, time.UTC)
	limits := []Limit{{Burst: -1, Window: Month, Zone: "Asia/Tokyo"}, {Burst: 1, Window: Month, Zone: "Asia/Nowhere"}, {Burst: 1, Queue: 1}}
	for _, text := range []string{
		"5/s", "7/h burst 9", "5/s queue 3", "quota 4", "quota 6 per month", "quota 6 per month in Asia/Tokyo",
		"quota 8 per month in Asia/Tokyo", "quota 6 per day", "window 3 per 1m", "window 4 per 1m", "window 3 per 7m", "concurrency 2",
	} {
		limits = append(limits, MustParseLimit(text))
	}
	describe := func(p *Plan, err error) string {
		if err != nil {
			return err.Error()
		}
		return fmt.Sprint(p.Limit(), p.HasSlots(), new(Bucket).Take(5, p, 2))
	}
	for _, from := range limits {
		model, err := NewPlan(from, epoch)
		if err != nil {
			continue
		}
		for _, l := range limits {
			if got, want := describe(model.Derive(l)), describe(NewPlan(l, epoch)); got != want {
				t.Errorf("derived from %v: %s, want %s", from, got, want)
			}
		}
	}
}
