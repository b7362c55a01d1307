package store

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
)

func changedKeys(s *Store, most int) map[string]int {
	keys := make(map[string]int)
	for _, c := range s.Changes(0, most, nil) {
		keys[c.Key]++
	}
	return keys
}

func TestTrack(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	l := bucket.Limit{Burst: 2}
	take := func(key string, cost int64, d bucket.Durability) {
		t.Helper()
		if _, err := s.Take(0, 0, &bucket.Request{Key: key, Limit: l, Cost: cost, Durability: d}); err != nil {
			t.Fatal(err)
		}
	}
	want := func(when string, keys ...string) {
		t.Helper()
		got := changedKeys(s, 10)
		for _, k := range keys {
			if got[k] != 1 {
				t.Errorf("%s: changes of %v, want one of each of %q", when, got, keys)
			}
		}
		if len(got) != len(keys) {
			t.Errorf("%s: changes of %v, want of %q", when, got, keys)
		}
	}
	take("a", 1, bucket.Async)
	want("off")
	s.Track(true)
	want("on")
	take("b", 1, bucket.Async)
	take("b", 1, bucket.Sync)
	take("c", 1, bucket.Ephemeral)
	want("taken of b and c", "b")
	take("b", 0, bucket.Async)
	take("b", 1, bucket.Async) // denied
	take("d", 0, bucket.Async)
	want("peeks and denials")
	take("c", 1, bucket.Ephemeral)
	want("no changes while Track is off")
	s.touchAll(0)
	want("all touched", "a", "b", "c")
	take("a", 1, bucket.Async)
	s.Track(false)
	s.Track(true)
	want("off and on")
	s.touch(0, "no such key", true)
	s.touch(0, "c", false)
	want("c touched", "c")
	s.touch(1, "c", false)
	s.touch(-1, "c", false)
	s.touchAll(1)
	want("nonexistent partitions touched")
	if err := s.checkInvariants(); err != nil {
		t.Error(err)
	}
}

func TestChangesStarvesNoBucket(t *testing.T) {
	const parts, keys, most = 4, 40, 7
	s := storeOf(t, Config{Partitions: parts})
	s.Track(true)
	name := func(i int) string { return fmt.Sprint("key ", i) }
	change := func() {
		for i := range keys {
			if err := s.Charge(0, i%parts, &bucket.Request{Key: name(i), Limit: bucket.Limit{Burst: 100}, Cost: 1}); err != nil {
				t.Fatal(err)
			}
		}
	}
	change()
	seen := make(map[string]int)
	for range 2 * keys / most {
		got := s.Changes(0, most, nil)
		if len(got) != most {
			t.Fatalf("%d changes, want %d", len(got), most)
		}
		for i := range got {
			seen[got[i].Key]++
		}
		change()
	}
	for i := range keys {
		if seen[name(i)] == 0 {
			t.Errorf("%q is in no Changes; %v", name(i), seen)
		}
	}
}

func TestChangesMissesNoConcurrentChange(t *testing.T) {
	const parts, keys = 64, 2000
	s := storeOf(t, Config{Partitions: parts})
	s.Track(true)
	for i := range keys {
		key, charged := fmt.Sprint("key ", i), make(chan error, 1)
		go func() {
			charged <- s.Charge(0, i%parts, &bucket.Request{Key: key, Limit: bucket.Limit{Burst: 100}, Cost: 1})
		}()
		s.tracker.announce(i % len(s.table.shards)) // so that the call locks the shard
		found := changedKeys(s, 10)[key]
		if err := <-charged; err != nil {
			t.Fatal(err)
		}
		found += changedKeys(s, 10)[key]
		if found != 1 {
			t.Fatalf("%q is in %d Changes, want 1", key, found)
		}
	}
}

func TestChangesReturnsCurrentStateOnce(t *testing.T) {
	s := storeOf(t, Config{Partitions: 3})
	s.Track(true)
	l := bucket.Limit{Tokens: 1, Per: time.Second, Burst: 10}
	for range 5 {
		if _, err := s.Take(0, 2, &bucket.Request{Key: "k", Limit: l, Cost: 1}); err != nil {
			t.Fatal(err)
		}
	}
	second := bucket.Instant(time.Second)
	want := Change{Partition: 2, Key: "k", Limit: l, Debt: 4 * int64(time.Second)}
	if got, ok := s.State(second, 2, "k"); !ok || got != want.State {
		t.Errorf("State = %+v, %v; want %+v", got, ok, want.State)
	}
	if got := s.Changes(second, 10, nil); len(got) != 1 || !cmp.Equal(got[0], want) {
		t.Errorf("Changes = %+v, want %+v", got, want)
	}
	if err := s.Reset(2, "k"); err != nil {
		t.Fatal(err)
	}
	s.Sweep(second, 3)
	if got, ok := s.State(second, 2, "k"); ok {
		t.Errorf("State after a reset = %+v", got)
	}
	want = Change{Partition: 2, Key: "k", Limit: l, Replaces: true}
	if got := s.Changes(second, 10, []Change{{}}); len(got) != 2 || !cmp.Equal(got[1], want) {
		t.Errorf("Changes after a reset = %+v, want %+v", got, want)
	}
	s.Sweep(second, 3)
	if s.Stats().Keys != 0 {
		t.Errorf("%+v after a sweep, want no keys", s.Stats())
	}
	for _, part := range []int{-1, 3} {
		if _, ok := s.State(0, part, "k"); ok {
			t.Errorf("partition %d has a state", part)
		}
	}
}

func TestChangeListIsBounded(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1, MaxKeys: 100})
	s.Track(true)
	for i := range 20_000 {
		r := &bucket.Request{Key: fmt.Sprint("key ", i), Limit: bucket.Limit{Burst: 10}, Cost: 1}
		if _, err := s.Take(0, 0, r); err != nil {
			t.Fatal(err)
		}
		if i%100 == 0 {
			s.Freeze(0)
			s.Hold(0)
			s.touchAll(0)
		}
	}
	if got, most := len(s.tracker.changed[0]), len(s.table.shards[0].log)/recordSize; got > most || most > 1000 {
		t.Errorf("%d offsets are listed for a log of at most %d records", got, most)
	}
	if err := s.checkInvariants(); err != nil {
		t.Error(err)
	}
}

// BenchmarkTakeTracked measures the cost of recording changes. In "known", the bucket is already marked as changed,
// and in "first" it is not.
func BenchmarkTakeTracked(b *testing.B) {
	for _, how := range []string{"off", "known", "first"} {
		b.Run(how, func(b *testing.B) {
			benchEach(b, benchLimit(), func(b *testing.B, q workload) {
				s := filledStore(b, q)
				s.Track(how != "off")
				for part := range 16384 {
					s.touchAll(part)
				}
				var changes []Change
				if how == "first" {
					changes = s.Changes(1, len(q.requests), changes)
				}
				b.ReportAllocs()
				for i := 0; b.Loop(); i++ {
					if i == len(q.requests) {
						i = 0
						if how == "first" {
							b.StopTimer()
							changes = s.Changes(1, len(q.requests), changes[:0])
							b.StartTimer()
						}
					}
					if d, err := s.Take(1, q.parts[i], &q.requests[i]); err != nil || d.RetryAfter > time.Hour {
						b.Fatal(d, err)
					}
				}
			})
		})
	}
}

func BenchmarkChanges(b *testing.B) {
	q := newWorkload(1_000_000, 16384, bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 1_000_000_000})
	s := filledStore(b, q)
	s.Track(true)
	var changes []Change
	for _, n := range []int{0, 1000, 100_000} {
		b.Run(fmt.Sprintf("changed=%d", n), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				b.StopTimer()
				for i := range n {
					s.touch(q.parts[i], q.requests[i].Key, false)
				}
				b.StartTimer()
				if changes = s.Changes(1, 1_000_000, changes[:0]); len(changes) != n {
					b.Fatalf("%d changes, want %d", len(changes), n)
				}
			}
		})
	}
}

// Replication sleeps until it is woken, so a missed call would delay a change beyond its 20 ms.
func TestOnChangeWakesOncePerPass(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	wakes := 0
	s.OnChange(func() { wakes++ })
	s.Track(true)
	for pass := range 3 {
		changedKeys(s, 10)
		wakes = 0
		for _, key := range []string{"a", "b"} {
			if _, err := s.Take(0, 0, &bucket.Request{Key: key, Limit: bucket.Limit{Burst: 10}, Cost: 1, Durability: bucket.Async}); err != nil {
				t.Fatal(err)
			}
			if wakes != 1 {
				t.Errorf("pass %d: %d calls after a change of %q, want 1", pass, wakes, key)
			}
		}
	}
}
