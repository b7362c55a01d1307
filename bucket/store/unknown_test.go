package store

import (
	"errors"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

// unknownStore returns a store whose partition is missing spend (see SetUnknown). The key "seeded"
// has a known spend of 30.
func unknownStore(t *testing.T, l bucket.Limit) *Store {
	t.Helper()
	s, err := New(Config{Partitions: 1, Epoch: time.Date(2026, 3, 5, 0, 0, 0, 0, time.UTC)})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Take(0, 0, &bucket.Request{Key: "seeded", Limit: l, Cost: 30}); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(s.Branch(0, 0, 9), s.SetUnknown(0, 0, Loss{Term: 5})); err != nil {
		t.Fatal(err)
	}
	return s
}

func TestRestoreCountsEachTokenOnce(t *testing.T) {
	l := bucket.MustParseLimit("quota 1000 per day")
	s := unknownStore(t, l)
	for _, key := range []string{"seeded", "called", "moved on"} {
		if d, err := s.Take(1, 0, &bucket.Request{Key: key, Limit: l, Cost: 7}); err != nil || !d.Allowed {
			t.Fatalf("%s: %+v, %v", key, d, err)
		}
	}
	if _, err := s.Take(1, 0, &bucket.Request{Key: "moved on", Limit: bucket.MustParseLimit("5/s"), Cost: 1}); err != nil {
		t.Fatal(err)
	}
	for _, debt := range []int64{80, 100, 100, 90} { // an old copy, the true one twice, and another old one
		for _, key := range []string{"seeded", "called", "quiet", "moved on"} {
			if err := s.Restore(2, 0,
				[]State{numberState(branchKey, Trunk), {Key: key, Limit: l, Debt: debt, Left: 24*time.Hour - 2}}, nil); err != nil {
				t.Fatal(err)
			}
		}
	}
	s.SetKnown(0)
	later := bucket.Instant(time.Minute)
	for key, want := range map[string]int64{"seeded": 893, "called": 893, "quiet": 900, "moved on": 893, "new": 1000} {
		if d, err := s.Take(later, 0, &bucket.Request{Key: key, Limit: l, ColdStart: bucket.Empty}); err != nil || d.Remaining != want {
			t.Errorf("%s has %d left, want %d; %v", key, d.Remaining, want, err)
		}
	}
	if left := s.Export(bucket.Instant(24*time.Hour), 0); len(left) != 1 || left[0].Key != branchKey {
		t.Errorf("the next day has %+v, want only the number of the branch", left)
	}
}

func TestUnknownQuotaIsRejectedWithoutCharge(t *testing.T) {
	l := bucket.MustParseLimit("quota 1000 per day")
	s := unknownStore(t, l)
	take := func(at time.Duration, key string, l bucket.Limit) bucket.Decision {
		d, err := s.Take(bucket.Instant(at), 0, &bucket.Request{Key: key, Limit: l, Cost: 1, ColdStart: bucket.Empty})
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	for _, key := range []string{"seeded", "new"} {
		if d := take(time.Second, key, l); d.Allowed || !d.Undecided {
			t.Errorf("%s gets %+v", key, d)
		}
	}
	if _, has := s.State(bucket.Instant(time.Second), 0, "new"); has {
		t.Error("a rejection has consumed tokens")
	}
	if d := take(3*time.Second, "rate", bucket.MustParseLimit("60/m")); !d.Allowed || d.Remaining != 2 {
		t.Errorf("a rate gets %+v, want the refill of three seconds", d)
	}
	if d := take(24*time.Hour, "new", l); !d.Allowed || d.Remaining != 999 {
		t.Errorf("the next day gets %+v", d)
	}
}
