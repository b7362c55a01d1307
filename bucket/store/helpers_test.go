package store

import (
	"context"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/internal/ideal"
)

func storeOf(t testing.TB, c Config) *Store {
	t.Helper()
	s, err := New(c)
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

// touchAll marks all buckets of partition part as changed, for a new replica.
func (s *Store) touchAll(part int) {
	if !s.table.hasPartition(part) || !s.tracker.isOn() {
		return
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, r := range sh.recordsOf(s.table.numberOf(part), s.table.width) {
		s.tracker.markChanged(part, r, 0)
	}
}

// scanPrevious visits each key with the prefix that spent money in its previous calendar period. Of
// several periods, the earliest to start counts. Keys over 494 bytes have no Closing.
//
// It searches and reports partitions as Find does, and calls visit in no particular order, under no lock.
func (s *Store) scanPrevious(ctx context.Context, now bucket.Instant, prefix string, visit func(Closing)) (searched []byte) {
	searched, _ = Scan{Store: s, Pattern: Pattern{Prefix: prefix}}.Previous(ctx, now, visit)
	return searched
}

// takeChange is Change for a caller that calls Requeue on message loss. Changes then omits the
// bucket until it changes again. It still repeats unacknowledged reservations, and refunds, which a
// replica may have to ignore if reordered.
func (s *Store) takeChange(now bucket.Instant, part int, key, id string, lowers bool) (c Change, ok bool) {
	if !s.table.hasPartition(part) {
		return Change{Partition: part}, false
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.closer.closeDue(now, part)
	return s.copyChange(now, part, key,
		copyOptions{ids: []string{id}, maxReserved: maxReservedPerChange(key), lowers: lowers, dequeue: true})
}
