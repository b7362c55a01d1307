package store

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

const minute = bucket.Instant(time.Minute)

func mergeInto(t *testing.T, now bucket.Instant, from, to *Store) *Store {
	t.Helper()
	if err := errors.Join(to.Import(now, 0, from.Export(now, 0)), to.ImportReserved(now, 0, from.ExportReserved(now, 0))); err != nil {
		t.Fatal(err)
	}
	return to
}

// A late settlement counts once, also after a handoff. It returns no tokens that refill or a new period has replaced.
func TestLateSettlement(t *testing.T) {
	for name, tt := range map[string]struct {
		limit      bucket.Limit
		cost, left int64
	}{
		"quota":           {bucket.Limit{Burst: 100}, 5, 65},
		"higher cost":     {bucket.Limit{Burst: 100}, 50, 20},
		"next period":     {bucket.Limit{Burst: 100, Per: 5 * time.Minute, Window: bucket.Fixed}, 5, 70},
		"refilled":        {bucket.Limit{Burst: 100, Tokens: 100, Per: time.Minute}, 5, 70},
		"partly refilled": {bucket.Limit{Burst: 100, Tokens: 2, Per: time.Minute}, 5, 70},
	} {
		for _, moves := range []bool{false, true} {
			s, now := storeOf(t, Config{Partitions: 1}), 10*minute
			reserve(t, s, 0, tt.limit, 40, "late", time.Second)
			reserve(t, s, now, tt.limit, 30, "other", time.Minute)
			if moves {
				s = mergeInto(t, now, s, storeOf(t, Config{Partitions: 1}))
			}
			for _, cost := range []int64{tt.cost, 0} {
				got := settle(t, s, now, "late", cost)
				if left := level(t, s, now, tt.limit); got != (bucket.Settled{Known: true, Reserved: 40, Charged: tt.cost}) || left != tt.left {
					t.Errorf("%s, moved %v: %+v with %d left, expected %d", name, moves, got, left, tt.left)
				}
			}
		}
	}
}

func TestOutdatedCopyDoesNotReopenSettlement(t *testing.T) {
	s, quota := storeOf(t, Config{Partitions: 1}), bucket.Limit{Burst: 100}
	reserve(t, s, 0, quota, 40, "id", time.Minute)
	outdated := mergeInto(t, 0, s, storeOf(t, Config{Partitions: 1}))
	settle(t, s, second, "id", 50)
	settle(t, mergeInto(t, 9*minute, outdated, s), 9*minute, "id", 50)
	if left := level(t, s, 9*minute, quota); left != 50 {
		t.Errorf("%d tokens are left, expected 50", left)
	}
}

func TestRenewalRestartsGrace(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	reserve(t, s, 0, bucket.Limit{Burst: 100}, 40, "id", time.Second)
	if got, err := s.Settle(9*minute, 0, &bucket.Settlement{Key: "k", ID: "id", Renew: time.Second}); err != nil || got.Known {
		t.Errorf("renewal after expiry: %+v, %v", got, err)
	}
	if !settle(t, s, 18*minute, "id", 0).Known {
		t.Error("the reservation is forgotten")
	}
}

func TestLateSettlementReachesFormerQuota(t *testing.T) {
	for _, leaves := range []bucket.Instant{0, minute} {
		s, quota := storeOf(t, Config{Partitions: 1}), bucket.Limit{Burst: 100}
		reserve(t, s, 0, quota, 40, "id", time.Second)
		reserve(t, s, leaves, mustParse(t, "100/m"), 1, "", 0)
		settle(t, s, 5*minute, "id", 5)
		if left := level(t, s, 5*minute, quota); left != 95 {
			t.Errorf("left the quota at %d: %d tokens are left, expected 95", leaves, left)
		}
	}
}

func TestExpiredReservationsAreBounded(t *testing.T) {
	for most, kept := range map[int]int{3: 3, 100_000: maxExpiredPerKey} {
		s := storeOf(t, Config{Partitions: 1, MaxReservations: most})
		for i := range kept + 2 {
			reserve(t, s, bucket.Instant(i), bucket.Limit{Burst: 100_000}, 1, fmt.Sprint(i), 1)
		}
		if settle(t, s, second, "1", 0).Known || !settle(t, s, second, "2", 0).Known || s.Stats().Reservations != 0 {
			t.Errorf("MaxReservations %d: expected exactly the last %d to be kept, and none to count", most, kept)
		}
		s.Expire(11 * minute)
		if s.reservations.counts.expired.Load() != 0 || len(s.reservations.byShard[0].byKey) != 0 {
			t.Errorf("MaxReservations %d: reservations outlast the grace period", most)
		}
	}
}

func TestExpiredReservationDoesNotBlockEviction(t *testing.T) {
	s, rate := storeOf(t, Config{Partitions: 1, MaxKeys: 1}), mustParse(t, "100/h")
	reserve(t, s, 0, rate, 40, "id", time.Second)
	s.Expire(minute)
	if _, err := s.Take(minute, 0, &bucket.Request{Key: "new", Limit: rate, Cost: 1}); err != nil {
		t.Error(err)
	}
}
