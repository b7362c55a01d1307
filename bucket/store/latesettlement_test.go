package store

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

// The period that reserved pays up to the reservation, and the current one pays the excess.
func TestSettlementAfterPeriodEndIsChargedOnce(t *testing.T) {
	const key, reserved, midnight = "4$team4:acme", 100, bucket.Instant(24 * time.Hour)
	const before, after = midnight - bucket.Instant(time.Second), midnight + bucket.Instant(time.Second)
	budget := bucket.MustParseLimit("quota 1000 per day")
	for _, cost := range []int64{1, reserved - 1, reserved, reserved + 1, 3 * reserved} {
		s, err := New(Config{Partitions: 1})
		if err != nil {
			t.Fatal(err)
		}
		d, err := s.Take(before, 0, &bucket.Request{Key: key, Limit: budget, Cost: reserved, ID: "call", Reserve: time.Minute})
		if err != nil || !d.Allowed {
			t.Fatalf("reserve: %+v, %v", d, err)
		}
		if _, err := s.Settle(after, 0, &bucket.Settlement{Key: key, ID: "call", Cost: cost}); err != nil {
			t.Fatal(err)
		}
		var previous int64
		s.scanPrevious(t.Context(), after, "", func(c Closing) { previous += c.Spent })
		if d, err = s.Take(after, 0, &bucket.Request{Key: key, Limit: budget}); err != nil {
			t.Fatal(err)
		}
		if current, want := budget.Burst-d.Remaining, min(cost, reserved); previous != want || current != cost-want {
			t.Errorf("cost %d: the periods paid %d and %d, want %d and %d", cost, previous, current, want, cost-want)
		}
	}
}
