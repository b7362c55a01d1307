package store

import (
	"errors"
	"math"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/noriahq/noria/bucket"
)

func TestFreeze(t *testing.T) {
	s := storeOf(t, Config{Partitions: 2})
	r := &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 5}, Cost: 1}
	holds, err := s.TakeAll(0, []Item{{Request: r}}, true)
	if err != nil {
		t.Fatal(err)
	}
	s.Freeze(0)
	if s.Held(0) || !s.Held(1) {
		t.Errorf("Held = %v, %v; want false, true", s.Held(0), s.Held(1))
	}
	if _, err := s.Take(0, 0, r); !errors.Is(err, ErrMoved) {
		t.Errorf("Take: %v, want ErrMoved", err)
	}
	both := []Item{{Partition: 1, Request: r}, {Partition: 0, Request: r}}
	if _, err := s.TakeAll(0, both, false); !errors.Is(err, ErrMoved) {
		t.Errorf("TakeAll: %v, want ErrMoved", err)
	}
	if err := s.Reset(0, "k"); !errors.Is(err, ErrMoved) {
		t.Errorf("Reset: %v, want ErrMoved", err)
	}
	s.Refund(0, holds)
	if got := s.Export(0, 0); len(got) != 1 || got[0].Debt != 1 {
		t.Errorf("Export = %+v, want a debt of 1", got)
	}
	if got := s.Export(0, 1); len(got) != 0 {
		t.Errorf("Export of the other partition = %+v", got)
	}
	if got := s.Drop(0); got != 1 {
		t.Errorf("Drop = %d, want 1", got)
	}
	if err := s.checkInvariants(); err != nil {
		t.Error(err)
	}
}

func TestNoSuchPartition(t *testing.T) {
	s := storeOf(t, Config{Partitions: 2})
	r := &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 5}, Cost: 1}
	for _, part := range []int{-1, 2, math.MaxInt, math.MinInt} {
		_, take := s.Take(0, part, r)
		_, all := s.TakeAll(0, []Item{{Request: r}, {Partition: part, Request: r}}, false)
		for name, err := range map[string]error{
			"Take": take, "TakeAll": all, "Reset": s.Reset(part, "k"), "Import": s.Import(0, part, []State{{}}),
		} {
			if !errors.Is(err, ErrMoved) {
				t.Errorf("%s in partition %d: %v, want ErrMoved", name, part, err)
			}
		}
		s.Hold(part)
		s.Freeze(part)
		if s.Held(part) || s.Drop(part) != 0 || s.Export(0, part) != nil {
			t.Errorf("partition %d exists", part)
		}
	}
	if got := s.Stats().Keys; got != 0 {
		t.Errorf("%d keys, want none", got)
	}
}

// The bucket may have changed in between.
func TestNoRefundAfterHandoff(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	l := bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 10}
	holds, err := s.TakeAll(0, []Item{{Request: &bucket.Request{Key: "k", Limit: l, Cost: 6}}}, true)
	if err != nil {
		t.Fatal(err)
	}
	states := s.Export(0, 0)
	s.Drop(0)
	if err := s.Import(0, 0, states); err != nil {
		t.Fatal(err)
	}
	s.Refund(0, holds)
	if d, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: l}); err != nil || d.Remaining != 4 {
		t.Errorf("%+v, %v; want 4 remaining", d, err)
	}
}

// No import makes a Store panic or violate its invariants, and no bucket gets more tokens than before.
func FuzzImport(f *testing.F) {
	f.Add("key", int64(10), int64(time.Second), int64(20), int64(0), byte(bucket.None), "", int64(5), int64(0), int64(7))
	f.Add("key", int64(0), int64(0), int64(20), int64(0), byte(bucket.Month), "Europe/Berlin", int64(5), int64(time.Hour), int64(7))
	f.Add("key", int64(0), int64(time.Minute), int64(20), int64(0), byte(bucket.Fixed), "", int64(math.MaxInt64), int64(math.MaxInt64), int64(7))
	f.Add("key", int64(1), int64(year), int64(1e9), int64(9), byte(bucket.None), "", int64(math.MinInt64), int64(math.MinInt64), int64(100*year))
	f.Add("", int64(-1), int64(-1), int64(-1), int64(-1), byte(200), "Local", int64(1), int64(1), int64(0))
	f.Fuzz(func(t *testing.T, key string, tokens, per, burst, queue int64, window byte, zone string, debt, left, at int64) {
		s := storeOf(t, Config{Partitions: 1, MaxKeys: 2, Epoch: time.Unix(1_800_000_000, 0)})
		l := bucket.Limit{Tokens: tokens, Per: time.Duration(per), Burst: burst, Queue: queue, Window: bucket.Window(window), Zone: zone}
		st := State{Key: key, Limit: l, Debt: debt, Left: time.Duration(left)}
		now := bucket.Instant(max(at, 0) % int64(100*year))
		r := &bucket.Request{Key: key, Limit: l, Cost: 1}
		before, takeErr := s.Take(now, 0, r)
		err := s.Import(now, 0, []State{st, st})
		valid := l.Validate() == nil && key != "" && len(key) <= bucket.MaxKey && utf8.ValidString(key)
		other := storeOf(t, Config{Partitions: 1})
		if replace := other.Replace(now, 0, []State{st, st}); (replace == nil) != (err == nil) || other.checkInvariants() != nil {
			t.Fatalf("Replace(%+v): %v, Import: %v", st, replace, err)
		}
		if valid != (err == nil) || valid != (takeErr == nil) {
			t.Fatalf("Import(%+v): %v, Take: %v; valid is %v", st, err, takeErr, valid)
		}
		if intact := s.checkInvariants(); intact != nil {
			t.Fatal(intact)
		}
		if !valid {
			return
		}
		r.Cost = 0
		after, err := s.Take(now, 0, r)
		if err != nil || after.Remaining > before.Remaining {
			t.Errorf("Import(%+v): %+v before and %+v, %v after", st, before, after, err)
		}
		states := s.Export(now, 0)
		if len(states) != 1 || states[0].Debt < min(max(debt, 0), bucket.MaxDebt) && l.Window == bucket.None {
			t.Errorf("Import(%+v), then Export = %+v", st, states)
		}
	})
}

func TestLateCopyDoesNotRefillCurrentWindow(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	r := &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10, Window: bucket.Fixed, Per: time.Second}, Cost: 1}
	if _, err := s.Take(0, 0, r); err != nil {
		t.Fatal(err)
	}
	late := s.Export(0, 0) // owes 1 token until 1s
	r.Cost = 8
	if _, err := s.Take(0, 0, r); err != nil {
		t.Fatal(err)
	}
	now := bucket.Instant(600 * time.Millisecond)
	if err := s.Import(now, 0, late); err != nil {
		t.Fatal(err)
	}
	r.Cost = 2
	if d, err := s.Take(now, 0, r); err != nil || d.Allowed {
		t.Errorf("%d tokens are there when 9 of 10 are taken, and a stale copy arrived (%v)", d.Remaining+2, err)
	}
}
