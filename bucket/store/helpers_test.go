package store

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/internal/ideal"
	"pgregory.net/rapid"
)

func storeOf(t testing.TB, c StoreConfig) *Store {
	t.Helper()
	s, err := NewStore(c)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func mustParse(t testing.TB, s string) bucket.Limit {
	t.Helper()
	l, err := bucket.ParseLimit(s)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// level returns the remaining tokens of key "k".
func level(t *testing.T, s *Store, now bucket.Instant, l bucket.Limit) int64 {
	t.Helper()
	d, err := s.Take(now, 0, &bucket.Request{Key: "k", Limit: l})
	if err != nil {
		t.Fatal(err)
	}
	return d.Remaining
}

func planOf(t testing.TB, l bucket.Limit) *bucket.Plan {
	t.Helper()
	p, err := bucket.NewPlan(l, time.Unix(0, 0))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

const (
	day  = 24 * time.Hour
	year = 365 * day
)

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

func newIdeal(l bucket.Limit) *ideal.Bucket { return ideal.New(l.Tokens, l.Per, l.Burst) }
