package store

import (
	"fmt"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
)

type spendEvent struct {
	at     bucket.Instant
	limit  bucket.Limit
	cost   int64
	change bool // only a limit change
}

// playReservations reserves and settles while the limit changes, and returns the final costs.
func playReservations(t *rapid.T, s *Store, limits []bucket.Limit) (all []spendEvent, now bucket.Instant) {
	var open []int
	settle := func(k int) {
		i := open[k]
		open = append(open[:k], open[k+1:]...)
		all[i].cost = rapid.Int64Range(0, all[i].cost).Draw(t, "settled")
		if got, err := s.Settle(now, 0, &bucket.Settlement{Key: "k", ID: fmt.Sprint(i), Cost: all[i].cost}); err != nil || !got.Known {
			t.Fatalf("settle: %+v, %v", got, err)
		}
	}
	l := limits[0]
	for range rapid.IntRange(1, 30).Draw(t, "steps") {
		now += bucket.Instant(rapid.Int64Range(0, int64(10*time.Second)).Draw(t, "pause"))
		switch k := rapid.IntRange(0, 5).Draw(t, "step"); {
		case k < 2 && len(open) > 0:
			settle(rapid.IntRange(0, len(open)-1).Draw(t, "which"))
		case k == 2:
			l = rapid.SampledFrom(limits).Draw(t, "limit")
			if _, _, err := s.Credit(now, 0, &bucket.Request{Key: "k", Limit: l}); err != nil {
				t.Fatal(err)
			}
			all = append(all, spendEvent{now, l, 0, true})
		default:
			r := bucket.Request{
				Key: "k", Limit: l, Cost: rapid.Int64Range(1, l.Burst).Draw(t, "cost"), ID: fmt.Sprint(len(all)), Reserve: time.Hour,
			}
			d, err := s.Take(now, 0, &r)
			if err != nil {
				t.Fatal(err)
			}
			if d.Allowed {
				open = append(open, len(all))
				all = append(all, spendEvent{now, l, r.Cost, false})
			}
		}
	}
	for len(open) > 0 {
		settle(0)
	}
	return all, now
}

// The final debt is as if each request had taken its final cost. The waiver is equal, or smaller
// after a raise. Without room for a waiver, the debt is never lower.
func TestSettledWhileLimitsChange(t *testing.T) {
	t.Run("room", func(t *testing.T) { settledWhileLimitsChange(t, 0) })
	t.Run("no room", func(t *testing.T) { settledWhileLimitsChange(t, maxExactWaivers) })
}

func settledWhileLimitsChange(t *testing.T, others int64) {
	limits := []bucket.Limit{
		{Tokens: 10, Per: time.Second, Burst: 200}, {Tokens: 10, Per: time.Second, Burst: 20}, {Tokens: 1, Per: time.Second, Burst: 50},
	}
	checkMany(t, 5, func(t *rapid.T) {
		s, err := New(Config{Partitions: 1})
		if err != nil {
			t.Fatal(err)
		}
		s.extras.waivers.Add(others)
		all, now := playReservations(t, s, limits)
		model, err := New(Config{Partitions: 1})
		if err != nil {
			t.Fatal(err)
		}
		for _, a := range all {
			r := bucket.Request{Key: "k", Limit: a.limit, Cost: a.cost}
			if a.change {
				_, _, err = model.Credit(a.at, 0, &r)
			} else if d, e := model.Take(a.at, 0, &r); e != nil || !d.Allowed {
				t.Fatalf("%+v was admitted, and has no room without what was refunded: %+v, %v", a, d, e)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		got, _ := s.State(now, 0, "k")
		want, _ := model.State(now, 0, "k")
		const rounding = 1000 // in units, of which a token has millions: each change rounds up
		more, less := got.Debt-want.Debt, want.Waived-got.Waived
		if max(less-more, -more) > rounding || others == 0 && (more-less > rounding || more > rounding && !raisesBurst(all)) {
			t.Errorf("%+v\nit owes %d units and %d waived ones, want %d and %d", all, got.Debt, got.Waived, want.Debt, want.Waived)
		}
	})
}

func raisesBurst(all []spendEvent) bool {
	for i := 1; i < len(all); i++ {
		if all[i].limit.Burst > all[i-1].limit.Burst {
			return true
		}
	}
	return false
}
