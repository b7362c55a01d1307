package store

import (
	"errors"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
)

func reserve(t *testing.T, s *Store, now bucket.Instant, l bucket.Limit, cost int64, id string, ttl time.Duration) bucket.Decision {
	t.Helper()
	d, err := s.Take(now, 0, &bucket.Request{Key: "k", Limit: l, Cost: cost, ID: id, Reserve: ttl})
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func settle(t *testing.T, s *Store, now bucket.Instant, id string, cost int64) bucket.Settled {
	t.Helper()
	got, err := s.Settle(now, 0, &bucket.Settlement{Key: "k", ID: id, Cost: cost})
	if err != nil {
		t.Fatal(err)
	}
	return got
}

const second = bucket.Instant(time.Second)

func TestSettleAppliesFinalCostOnce(t *testing.T) {
	quota := bucket.Limit{Burst: 100}
	for _, tt := range []struct{ cost, left int64 }{{0, 100}, {10, 90}, {40, 60}, {60, 40}, {100, 0}, {250, 0}} {
		s := storeOf(t, Config{Partitions: 1})
		if d := reserve(t, s, 0, quota, 40, "id", time.Minute); !d.Allowed || d.Remaining != 60 {
			t.Fatalf("reserved: %+v", d)
		}
		want := bucket.Settled{Known: true, Reserved: 40, Charged: tt.cost}
		for range 2 {
			if got := settle(t, s, second, "id", tt.cost); got != want {
				t.Errorf("settled for %d: %+v, want %+v", tt.cost, got, want)
			}
			if got := level(t, s, second, quota); got != tt.left {
				t.Errorf("settled for %d: %d are left, want %d", tt.cost, got, tt.left)
			}
		}
		if got := settle(t, s, second, "id", 0); got != want {
			t.Errorf("settled for %d, then 0: %+v, want %+v", tt.cost, got, want)
		}
		if got := s.Stats().Reservations; got != 0 {
			t.Errorf("%d reservations, want 0", got)
		}
	}
}

func TestDuplicateReserveRenews(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	quota := bucket.Limit{Burst: 100}
	for i := range 3 {
		if d := reserve(t, s, bucket.Instant(i)*second, quota, 40, "id", 2*time.Second); !d.Allowed || d.Remaining != 60 {
			t.Errorf("reserved %d times: %+v", i+1, d)
		}
	}
	if got := settle(t, s, 3*second, "id", 0); !got.Known || level(t, s, 3*second, quota) != 100 {
		t.Errorf("settled: %+v, %d left", got, level(t, s, 3*second, quota))
	}
}

func TestExpiredReservationStaysSpent(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	quota := bucket.Limit{Burst: 100}
	reserve(t, s, 0, quota, 40, "id", time.Second)
	got, err := s.Settle(second-1, 0, &bucket.Settlement{Key: "k", ID: "id", Renew: time.Second})
	if want := (bucket.Settled{Known: true, Reserved: 40, Charged: 40}); err != nil || got != want {
		t.Errorf("renewed: %+v, %v", got, err)
	}
	late := 2*second - 1 + bucket.Instant(SettleGrace)
	if got := settle(t, s, late, "id", 0); got != (bucket.Settled{}) || level(t, s, late, quota) != 60 {
		t.Errorf("settled late: %+v, %d left", got, level(t, s, late, quota))
	}
	if got := settle(t, s, 0, "other", 0); got != (bucket.Settled{}) {
		t.Errorf("never reserved: %+v", got)
	}
	if n := s.Stats().Reservations; n != 0 {
		t.Errorf("%d reservations, want 0", n)
	}
}

func TestSlotsAreFreedBySettleOrExpiry(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	two := bucket.Limit{Burst: 2, Window: bucket.Concurrency}
	for i, id := range []string{"a", "b"} {
		if d := reserve(t, s, bucket.Instant(i)*second, two, 1, id, 10*time.Second); !d.Allowed || d.Remaining != int64(1-i) {
			t.Errorf("%s: %+v", id, d)
		}
	}
	d := reserve(t, s, 2*second, two, 1, "c", 10*time.Second)
	if want := (bucket.Decision{RetryAfter: 8 * time.Second, ResetAfter: 9 * time.Second, Reserved: 1}); d != want {
		t.Errorf("c: %+v, want %+v", d, want)
	}
	if d := reserve(t, s, 3*second, two, 1, "a", 10*time.Second); !d.Allowed || d.Remaining != 0 {
		t.Errorf("a is renewed: %+v", d)
	}
	if got := settle(t, s, 3*second, "b", 1); got != (bucket.Settled{Known: true, Reserved: 1}) {
		t.Errorf("b ends: %+v", got)
	}
	for range 2 {
		if d := reserve(t, s, 4*second, two, 1, "b", time.Second); !d.Allowed || d.Remaining != 0 {
			t.Errorf("b again: %+v", d)
		}
	}
	if got := level(t, s, 5*second, two); got != 1 {
		t.Errorf("%d left after b's time, want 1", got)
	}
	if got := s.Expire(13 * second); got != 1 || s.Stats().Reservations != 0 {
		t.Errorf("%d expired, %+v", got, s.Stats())
	}
	if got := s.Stats().Keys; got != 0 {
		t.Errorf("%d buckets, want none: slots need no bucket", got)
	}
	reserve(t, s, 20*second, two, 2, "x", time.Hour)
	if err := s.Reset(0, "k"); err != nil || level(t, s, 20*second, two) != 2 {
		t.Errorf("reset: %v, %d left", err, level(t, s, 20*second, two))
	}
}

func TestReserveErrors(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1, MaxReservations: 1})
	l, slots := bucket.Limit{Burst: 10}, bucket.Limit{Burst: 10, Window: bucket.Concurrency}
	for _, tt := range []struct {
		r    bucket.Request
		want error
	}{
		{bucket.Request{Key: "k", Limit: l, Cost: 1, Reserve: time.Second}, bucket.ErrReserve},
		{bucket.Request{Key: "k", Limit: l, Cost: 1, ID: "i", Reserve: -1}, bucket.ErrReserve},
		{bucket.Request{Key: "k", Limit: l, Cost: 1, ID: "i", Reserve: bucket.MaxReserve + 1}, bucket.ErrReserve},
		{bucket.Request{Key: "k", Limit: slots, Cost: 1, ID: "i"}, bucket.ErrReserve},
		{bucket.Request{Key: "k", Limit: bucket.Limit{Tokens: 1, Per: 1, Burst: 1, Queue: 1}, Cost: 1, ID: "i", Reserve: 1}, bucket.ErrReserve},
		{bucket.Request{Key: "k", Limit: slots, Cost: 11, ID: "i", Reserve: 1}, bucket.ErrCost},
	} {
		if _, err := s.Take(0, 0, &tt.r); !errors.Is(err, tt.want) {
			t.Errorf("%+v: %v, want %v", tt.r, err, tt.want)
		}
	}
	reserve(t, s, 0, l, 1, "i", time.Second)
	if _, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: slots, Cost: 1, ID: "i", Reserve: 1}); !errors.Is(err, bucket.ErrID) {
		t.Errorf("a slot under the id of a reservation of the bucket: %v", err)
	}
	if _, err := s.Take(0, 0, &bucket.Request{Key: "new", Limit: l, Cost: 1, ID: "j", Reserve: 1}); !errors.Is(err, bucket.ErrFull) {
		t.Errorf("beyond MaxReservations: %v", err)
	}
	if got := s.Stats(); got.Keys != 1 || level(t, s, 0, l) != 9 {
		t.Errorf("%+v, %d left: a rejected request took something", got, level(t, s, 0, l))
	}
	for _, st := range []bucket.Settlement{
		{Key: "k"},
		{ID: "i"},
		{Key: "k", ID: "i", Cost: -1},
		{Key: "k", ID: "i", Cost: bucket.MaxQuota + 1},
		{Key: "k", ID: "i", Renew: bucket.MaxReserve + 1},
		{Key: "k", ID: "\xff"},
	} {
		if _, err := s.Settle(0, 0, &st); err == nil {
			t.Errorf("%+v is settled", st)
		}
	}
	if _, err := s.Settle(0, 7, &bucket.Settlement{Key: "k", ID: "i"}); !errors.Is(err, ErrMoved) {
		t.Errorf("in another partition: %v", err)
	}
}

func TestRefundCancelsReservation(t *testing.T) {
	for _, l := range []bucket.Limit{{Burst: 10}, {Burst: 10, Window: bucket.Concurrency}} {
		s := storeOf(t, Config{Partitions: 1})
		r := bucket.Request{Key: "k", Limit: l, Cost: 4, ID: "i", Reserve: time.Minute}
		for range 2 {
			holds, err := s.TakeAll(0, []Item{{Request: &r}}, true)
			if err != nil || len(holds) != 1 || level(t, s, 0, l) != 6 || s.Stats().Reservations != 1 {
				t.Fatalf("%v: %v, %d holds, %d left, %+v", l, err, len(holds), level(t, s, 0, l), s.Stats())
			}
			s.Refund(0, holds)
			if got := settle(t, s, 0, "i", 0); got.Known || level(t, s, 0, l) != 10 || s.Stats().Reservations != 0 {
				t.Errorf("%v: undone: %+v, %d left", l, got, level(t, s, 0, l))
			}
		}
		holds, err := s.TakeAll(0, []Item{{Request: &r}}, true)
		if err != nil {
			t.Fatal(err)
		}
		settle(t, s, 0, "i", 1)
		want := level(t, s, 0, l)
		s.Refund(0, holds)
		if level(t, s, 0, l) != want {
			t.Errorf("%v: settled and then undone: %d left, want %d", l, level(t, s, 0, l), want)
		}
		r.ID = "j"
		no := bucket.Request{Key: "no", Limit: bucket.Limit{Burst: 1}, Cost: 1}
		if _, err := s.Take(0, 0, &no); err != nil {
			t.Fatal(err)
		}
		if _, err := s.TakeAll(0, []Item{{Request: &r}, {Request: &no}}, false); err != nil || s.Stats().Reservations != 0 {
			t.Errorf("%v: denied: %v, %+v", l, err, s.Stats())
		}
	}
}

func TestReservationsSurviveHandoff(t *testing.T) {
	for _, l := range []bucket.Limit{{Burst: 100}, {Tokens: 1, Per: time.Hour, Burst: 100}, {Burst: 100, Window: bucket.Concurrency}} {
		a, b := storeOf(t, Config{Partitions: 1}), storeOf(t, Config{Partitions: 1})
		b.Freeze(0)
		for _, id := range []string{"x", "y", "z"} {
			reserve(t, a, 0, l, 20, id, time.Minute)
		}
		settle(t, a, 0, "x", 0)
		states, all := a.Export(second, 0), a.ExportReserved(second, 0)
		if len(all) != 3 {
			t.Fatalf("%v: %d reservations, want 3: %+v", l, len(all), all)
		}
		for range 2 { // it may arrive twice
			if err := errors.Join(b.Import(9*second, 0, states), b.ImportReserved(9*second, 0, all)); err != nil {
				t.Fatal(err)
			}
		}
		b.Hold(0)
		if got := b.Stats().Reservations; got != 2 || level(t, b, 9*second, l) != 60 {
			t.Errorf("%v: %d reservations and %d left, want 2 and 60", l, got, level(t, b, 9*second, l))
		}
		if got := settle(t, b, 9*second, "x", 20); got != (bucket.Settled{Known: true, Reserved: 20}) {
			t.Errorf("%v: settled twice: %+v", l, got)
		}
		settle(t, b, 9*second, "y", 0)
		if err := b.ImportReserved(9*second, 0, all); err != nil { // late
			t.Fatal(err)
		}
		if got := level(t, b, 9*second, l); got != 80 {
			t.Errorf("%v: %d left, want 80", l, got)
		}
		b.Expire(69 * second)
		if got := b.Stats().Reservations; got != 0 {
			t.Errorf("%v: %d reservations after their time", l, got)
		}
	}
}

func TestReservationsSurviveFailover(t *testing.T) {
	for _, l := range []bucket.Limit{{Burst: 100}, {Burst: 100, Window: bucket.Concurrency}} {
		s, replica := storeOf(t, Config{Partitions: 1}), storeOf(t, Config{Partitions: 1})
		s.Track(true)
		replica.Freeze(0)
		pass := func(lose bool) {
			for _, c := range s.Changes(0, 100, nil) {
				if lose {
					s.Requeue(&c)
					continue
				}
				do := replica.Follow
				if c.Replaces {
					do = replica.Replace
				}
				if err := errors.Join(do(0, 0, []State{c.State}), replica.ImportReserved(0, 0, c.Reserved)); err != nil {
					t.Fatal(err)
				}
			}
		}
		reserve(t, s, 0, l, 20, "x", time.Minute)
		reserve(t, s, 0, l, 30, "y", time.Minute)
		if c, ok := s.Change(0, 0, "k", "", false); !ok || len(c.Reserved) != 2 {
			t.Errorf("%v: %+v, %v, want two reservations", l, c, ok)
		}
		pass(true)
		pass(false)
		settle(t, s, 0, "x", 0)
		pass(true)
		pass(false)
		if got := s.Changes(0, 100, nil); len(got) != 0 {
			t.Errorf("%v: changed twice: %+v", l, got)
		}
		if diff := cmp.Diff(replica.ExportReserved(0, 0), s.ExportReserved(0, 0)); diff != "" && l.Window == bucket.Concurrency {
			t.Errorf("%v: the replica differs: %s", l, diff)
		}
		replica.Hold(0)
		if got := level(t, replica, 0, l); got != 70 || replica.Stats().Reservations != 1 {
			t.Errorf("%v: the replica has %d left and %+v", l, got, replica.Stats())
		}
		settle(t, replica, 0, "x", 0)
		settle(t, replica, 0, "y", 0)
		if got := level(t, replica, 0, l); got < 80 || got > 100 || l.Window == bucket.Concurrency && got != 100 {
			t.Errorf("%v: %d left in the end", l, got)
		}
	}
}

// A merge keeps the larger spend, and only the reservations that it includes are refundable.
func TestReservationsOfDivergedCopies(t *testing.T) {
	quota := bucket.Limit{Burst: 100}
	for _, more := range []string{"a", "b"} {
		a, b := storeOf(t, Config{Partitions: 1}), storeOf(t, Config{Partitions: 1})
		reserve(t, a, 0, quota, 20, "of a", time.Minute)
		reserve(t, b, 0, quota, 20, "of b", time.Minute)
		for name, s := range map[string]*Store{"a": a, "b": b} {
			if name == more {
				reserve(t, s, 0, quota, 30, "more", time.Minute)
			}
		}
		if err := errors.Join(a.Import(0, 0, b.Export(0, 0)), a.ImportReserved(0, 0, b.ExportReserved(0, 0))); err != nil {
			t.Fatal(err)
		}
		if got := level(t, a, 0, quota); got != 50 || a.Stats().Reservations != 3 {
			t.Errorf("%d left and %+v, want 50 and 3 reservations", got, a.Stats())
		}
		lost := map[string]string{"a": "of b", "b": "of a"}[more]
		if got := settle(t, a, 0, lost, 0); !got.Known || level(t, a, 0, quota) != 50 {
			t.Errorf("%q is settled: %+v, and %d are left, want 50: the bucket does not owe it", lost, got, level(t, a, 0, quota))
		}
		settle(t, a, 0, "of "+more, 0)
		settle(t, a, 0, "more", 0)
		if level(t, a, 0, quota) != 100 {
			t.Errorf("%d are left after all was settled, want 100", level(t, a, 0, quota))
		}
	}
}

// A slot's ID is reusable, so an attempt that arrives after the settlement takes the slot again.
func TestCanceledLateAttemptKeepsSlotSettlementKnown(t *testing.T) {
	s, l := storeOf(t, Config{Partitions: 1}), mustParse(t, "concurrency 1")
	takeAndCancel := func(id string) {
		t.Helper()
		holds, err := s.TakeAll(0, []Item{{Request: &bucket.Request{Key: "k", Limit: l, Cost: 1, ID: id, Reserve: time.Minute}}}, true)
		if err != nil || len(holds) != 1 {
			t.Fatal(holds, err)
		}
		s.Refund(0, holds)
	}
	reserve(t, s, 0, l, 1, "settled", time.Minute)
	want := settle(t, s, 0, "settled", 0)
	for attempt := range 2 {
		takeAndCancel("settled")
		if got := settle(t, s, 0, "settled", 0); got != want || !got.Known {
			t.Errorf("after late attempt %d, the repeated settlement returns %+v, want %+v", attempt, got, want)
		}
		takeAndCancel("never admitted")
		if got := settle(t, s, 0, "never admitted", 0); got.Known {
			t.Errorf("a slot that was only canceled is known: %+v", got)
		}
	}
}

// The late attempt is canceled after a handoff, at a holder that may have seen only the first take.
func TestCanceledLateAttemptAfterHandoff(t *testing.T) {
	for _, wasReplica := range []bool{false, true} {
		l, config := mustParse(t, "concurrency 1"), Config{Partitions: 1}
		from, to := storeOf(t, config), storeOf(t, config)
		reserve(t, from, 0, l, 1, "settled", time.Minute)
		if wasReplica {
			if err := to.ImportReserved(0, 0, from.ExportReserved(0, 0)); err != nil {
				t.Fatal(err)
			}
		}
		settle(t, from, 0, "settled", 0)
		request := func(key, id string) *bucket.Request {
			return &bucket.Request{Key: key, Limit: l, Cost: 1, ID: id, Reserve: time.Minute}
		}
		late, rejected, by := request("k", "settled"), request("other", "never admitted"), Attempt{1, 1}
		if _, err := from.TakeFor(0, []Item{{Request: late}, {Request: rejected}}, by); err != nil {
			t.Fatal(err)
		}
		movePartition(t, 0, 0, from, to)
		for _, r := range []*bucket.Request{late, rejected} {
			if err := to.Cancel(0, 0, r, by); err != nil {
				t.Fatal(err)
			}
			if got, err := to.Settle(0, 0, &bucket.Settlement{Key: r.Key, ID: r.ID}); err != nil || got.Known != (r == late) {
				t.Errorf("at a former replica: %t; settling %q returns %+v, %v", wasReplica, r.ID, got, err)
			}
		}
	}
}

// The replica misses the first rollback, and gets the second one after a failover. It has no request
// IDs, so a quota's ID is taken again too. That one must count as never made, or a retry would be free.
func TestCanceledLateAttemptAfterFailover(t *testing.T) {
	for text, isKnown := range map[string]bool{"concurrency 1": true, "quota 10": false} {
		l, config := mustParse(t, text), Config{Partitions: 1}
		first, holder, replica := storeOf(t, config), storeOf(t, config), storeOf(t, config)
		follow := func(from, to *Store) {
			t.Helper()
			if err := to.Restore(0, 0, from.Export(0, 0), from.ExportReserved(0, 0)); err != nil {
				t.Fatal(err)
			}
		}
		reserve(t, first, 0, l, 1, "x", time.Minute)
		settle(t, first, 0, "x", 1)
		follow(first, holder)
		follow(first, replica)
		r := bucket.Request{Key: "k", Limit: l, Cost: 1, ID: "x", Reserve: time.Minute, Durability: bucket.Sync}
		for _, by := range []Attempt{{Coordinator: 1, Number: 1}, {Coordinator: 1, Number: 2}} {
			holds, err := holder.TakeFor(0, []Item{{Request: &r}}, by)
			if err != nil || len(holds) != 1 {
				t.Fatal(text, holds, err)
			}
			follow(holder, replica)
			holder.Refund(0, holds)
		}
		if err := replica.Cancel(0, 0, &r, Attempt{Coordinator: 1, Number: 2}); err != nil {
			t.Fatal(err)
		}
		if got := settle(t, replica, 0, "x", 1); got.Known != isKnown {
			t.Errorf("%s: the repeated settlement returns %+v, want Known to be %t", text, got, isKnown)
		}
	}
}
