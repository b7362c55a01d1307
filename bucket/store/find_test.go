package store_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

func TestPatternMatchesWholeParts(t *testing.T) {
	p := store.Pattern{Prefix: "6:tokens", Texts: []string{"ann", "m"}}
	for key, want := range map[string]bool{
		"6:tokens3:ann1:m": true, "6:tokens1:m0!3:ann": true, "6:tokens3:ann": false, "6:tokens4:anna1:m": false,
		"6:tokens5:3:ann1:m": false, "5:other3:ann1:m": false, "6:tokens1:m9:ann": false, "ann": false,
	} {
		if p.Matches(key) != want {
			t.Errorf("Matches(%q) is not %v", key, want)
		}
	}
}

// fillForFind returns a store in which caller i has spent i%1000+1 of 1000, in partition i.
func fillForFind(t testing.TB, partitions, callers int) *store.Store {
	t.Helper()
	s, err := store.New(store.Config{Partitions: partitions})
	if err != nil {
		t.Fatal(err)
	}
	l := bucket.MustParseLimit("quota 1000 per day")
	for i := range callers {
		if _, err := s.Take(0, i%partitions,
			&bucket.Request{Key: fmt.Sprintf("6:tokens8:u%07d6:gpt-4o", i), Limit: l, Cost: int64(i%1000 + 1)}); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

// Find counts all matches in held partitions, returns the emptiest, and includes slots until they expire.
func TestFind(t *testing.T) {
	s := fillForFind(t, 16, 100)
	s.Freeze(3) // it has caller 99
	slot := bucket.Request{Key: "5:slots3:ann", Limit: bucket.MustParseLimit("concurrency 4"), Cost: 1, Reserve: time.Second}
	for _, slot.ID = range []string{"x", "y"} {
		if _, err := s.Take(0, 0, &slot); err != nil {
			t.Fatal(err)
		}
	}
	s.Modified()
	find := func(now time.Duration) string {
		all, searched := s.Find(t.Context(), bucket.Instant(now),
			[]store.Pattern{{Prefix: "6:tokens"}, {Prefix: "6:tokens", Texts: []string{"u0000007"}}, {Prefix: "5:slots"}}, 2)
		text := fmt.Sprintf("%x", searched)
		for _, m := range all {
			text += fmt.Sprint(" | ", m.Count)
			for _, k := range m.Keys {
				text += fmt.Sprintf(" %s=%v", k.Key, k.Used)
			}
		}
		return text
	}
	const buckets = "f7ff | 93 6:tokens8:u00000986:gpt-4o=0.099 6:tokens8:u00000976:gpt-4o=0.098 | 1 6:tokens8:u00000076:gpt-4o=0.008"
	if diff := cmp.Diff([]string{buckets + " | 1 5:slots3:ann=0.5", buckets + " | 0"}, []string{find(0), find(time.Second)}); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if s.Modified() {
		t.Error("Find has modified the store")
	}
	if _, err := s.Level(0, 3, "any", slot.Limit); !errors.Is(err, store.ErrMoved) {
		t.Errorf("the level in a frozen partition has the error %v", err)
	}
}

func TestLevelPredictsDecisionWithoutSideEffects(t *testing.T) {
	var limits []bucket.Limit
	for _, text := range []string{"quota 100 per month", "quota 30 per day", "quota 500", "100/m", "10/s", "window 90 per 1m"} {
		limits = append(limits, bucket.MustParseLimit(text))
	}
	const now = bucket.Instant(3 * time.Second)
	for n := range len(limits) * len(limits) * len(limits) {
		first, second, requested := limits[n%len(limits)], limits[n/len(limits)%len(limits)], limits[n/len(limits)/len(limits)]
		s, err := store.New(store.Config{Partitions: 1})
		if err != nil {
			t.Fatal(err)
		}
		_, firstErr := s.Take(0, 0, &bucket.Request{Key: "k", Limit: first, Cost: first.Burst * 4 / 5})
		_, secondErr := s.Take(now, 0, &bucket.Request{Key: "k", Limit: second, Cost: 2})
		before := s.Export(now, 0)
		level, levelErr := s.Level(now, 0, "k", requested)
		after := s.Export(now, 0)
		d, err := s.Take(now, 0, &bucket.Request{Key: "k", Limit: requested, Cost: 1})
		if err = errors.Join(firstErr, secondErr, levelErr, err); err != nil {
			t.Fatal(err)
		}
		if d.Allowed != (level.Left > 0) || d.Remaining != max(level.Left-1, 0) ||
			level.Left != max(requested.Burst-level.Spent, 0) || !slices.Equal(before, after) {
			t.Errorf("%v, %v, %v: the level is %+v, the decision %+v; the state was %v and is %v",
				first, second, requested, level, d, before, after)
		}
	}
}

func BenchmarkFind(b *testing.B) {
	s := fillForFind(b, 16384, 1_000_000)
	for name, texts := range map[string][]string{"caller": {"u0000007"}, "emptiest": nil} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				s.Find(b.Context(), 0, []store.Pattern{{Prefix: "6:tokens", Texts: texts}}, 50)
			}
		})
	}
}

func BenchmarkTakeDuringFind(b *testing.B) {
	s := fillForFind(b, 16384, 1_000_000)
	for _, name := range []string{"alone", "beside"} {
		b.Run(name, func(b *testing.B) {
			var scans sync.WaitGroup
			defer scans.Wait()
			ctx, stop := context.WithCancel(b.Context())
			defer stop()
			scans.Go(func() {
				for name == "beside" && ctx.Err() == nil {
					s.Find(ctx, 0, []store.Pattern{{Prefix: "6:tokens"}}, 50)
				}
			})
			r := bucket.Request{Key: "k", Limit: bucket.MustParseLimit("quota 1000000000000"), Cost: 1}
			var took []time.Duration
			for i := 0; b.Loop(); i++ {
				began := time.Now()
				if _, err := s.Take(0, i*7919%16384, &r); err != nil {
					b.Fatal(err)
				}
				took = append(took, time.Since(began))
			}
			slices.Sort(took)
			b.ReportMetric(float64(took[len(took)*99/100]), "p99-ns")
			b.ReportMetric(float64(took[len(took)*9999/10000]), "p99.99-ns")
		})
	}
}
