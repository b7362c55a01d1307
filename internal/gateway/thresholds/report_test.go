package thresholds

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

func TestPeriodEndToleratesClockSkew(t *testing.T) {
	amount, err := bucket.ParseLimit("quota 100 per month in Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	march, april := time.Date(2026, 2, 28, 23, 0, 0, 0, time.UTC), time.Date(2026, 3, 31, 22, 0, 0, 0, time.UTC)
	for _, skew := range []time.Duration{-time.Minute, 0, time.Minute} {
		for holder, want := range map[time.Time]time.Time{march.Add(-time.Second): march, march: april, march.AddDate(0, 0, 9): april} {
			if got := periodEnd(amount, holder.Add(skew), want.Sub(holder)); !got.Equal(want) {
				t.Errorf("at %v, with a clock that is %v ahead: %v, want %v", holder, skew, got, want)
			}
		}
	}
}

func TestThresholdsAreExact(t *testing.T) {
	for size, least := range map[int64]int64{1: 1, 7: 6, 100: 80, 101: 81, bucket.MaxQuota: bucket.MaxQuota / 5 * 4} {
		if b := (budget{amount: bucket.Limit{Burst: size}}); !b.hasReached(80, least) || b.hasReached(80, least-1) {
			t.Errorf("80 %% of %d do not begin at %d", size, least)
		}
	}
}
