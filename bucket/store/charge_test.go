package store

import (
	"errors"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

func TestStoreCharge(t *testing.T) {
	s := storeOf(t, Config{Partitions: 2, MaxKeys: 1})
	s.Freeze(1)
	l := bucket.Limit{Tokens: 1, Per: time.Second, Burst: 10}
	r := bucket.Request{Key: "k", Limit: l, Cost: 25}
	if err := s.Charge(0, 0, &r); err != nil {
		t.Fatal(err)
	}
	for now, want := range map[time.Duration]bool{15 * time.Second: false, 16 * time.Second: true} {
		d, err := s.Take(bucket.Instant(now), 0, &bucket.Request{Key: "k", Limit: l})
		if err != nil || (d.Remaining == 1) != want {
			t.Errorf("at %v: %+v, %v; is one left: want %v", now, d, err, want)
		}
	}
	for _, c := range []struct {
		name   string
		part   int
		change func(r *bucket.Request)
		want   error
	}{
		{"not held", 1, func(*bucket.Request) {}, ErrMoved},
		{"no such partition", 2, func(*bucket.Request) {}, ErrMoved},
		{"no key", 0, func(r *bucket.Request) { r.Key = "" }, bucket.ErrKey},
		{"no limit", 0, func(r *bucket.Request) { r.Limit = bucket.Limit{} }, bucket.ErrLimit},
		{"negative", 0, func(r *bucket.Request) { r.Cost = -1 }, bucket.ErrCost},
		{"nothing", 0, func(r *bucket.Request) { r.Key, r.Cost = "l", 0 }, nil},
		{"a key that another makes room for", 0, func(r *bucket.Request) { r.Key = "l" }, nil},
		{"more than can be owed", 0, func(r *bucket.Request) { r.Cost = 1 << 62 }, nil},
	} {
		r := r
		c.change(&r)
		if err := s.Charge(0, c.part, &r); !errors.Is(err, c.want) {
			t.Errorf("%s: error %v, want %v", c.name, err, c.want)
		}
	}
	if err := s.checkInvariants(); err != nil {
		t.Error(err)
	}
}

// A reservation admitted elsewhere is charged once per ID, survives an earlier attempt's
// cancellation, and can be settled.
func TestChargeReserved(t *testing.T) {
	quota := bucket.Limit{Burst: 100}
	r := &bucket.Request{Key: "k", Limit: quota, Cost: 40, ID: "x", Reserve: time.Minute}
	early := Attempt{1, 1}
	for _, taken := range []bool{false, true} {
		s := storeOf(t, Config{Partitions: 1, idAge: time.Hour})
		if taken { // the holder was only slow
			if _, err := s.TakeFor(0, []Item{{Request: r}}, early); err != nil {
				t.Fatal(err)
			}
		}
		for range 2 {
			if err := s.Charge(second, 0, r); err != nil {
				t.Fatal(err)
			}
		}
		if err := s.Cancel(second, 0, r, early); err != nil {
			t.Fatal(err)
		}
		if got := level(t, s, second, quota); got != 60 {
			t.Errorf("taken %v: %d are left, want 60", taken, got)
		}
		if got := settle(t, s, second, "x", 10); got != (bucket.Settled{Known: true, Reserved: 40, Charged: 10}) {
			t.Errorf("taken %v: settled as %+v", taken, got)
		}
		if d, err := s.Take(2*second, 0, r); err != nil || !d.Allowed || level(t, s, 2*second, quota) != 90 {
			t.Errorf("taken %v: the same id again: %+v, %v, and %d are left, want 90", taken, d, err, level(t, s, 2*second, quota))
		}
	}
}

func overdraw(t testing.TB, s *Store, now bucket.Instant, l bucket.Limit, cost int64, id string) {
	t.Helper()
	if err := s.Overdraw(now, 0, &bucket.Request{Key: "k", Limit: l, Cost: cost, ID: id}); err != nil {
		t.Fatal(err)
	}
}

// The next request waits until refill covers the debt, up to MaxOverdraft bursts per cost.
func TestOverdraw(t *testing.T) {
	for _, tt := range []struct {
		limit string
		costs []int64
		after time.Duration // until one token is available
	}{
		{"10/s burst 10", []int64{9}, 0},
		{"10/s burst 10", []int64{10}, 100 * time.Millisecond},
		{"10/s burst 10", []int64{25}, 1600 * time.Millisecond},
		{"10/s burst 10", []int64{5, 5, 5}, 600 * time.Millisecond},
		{"10/s burst 10", []int64{110}, 10100 * time.Millisecond},
		{"10/s burst 10", []int64{111}, 10100 * time.Millisecond},
		{"10/s burst 10", []int64{bucket.MaxQuota, 1}, 10100 * time.Millisecond},
		// several costs together are limited to a debt of one burst
		{"10/s burst 10", []int64{6, 6, 6, 6, 6, 6, 6}, 1100 * time.Millisecond},
		{"10/s burst 10", []int64{45, 6}, 3600 * time.Millisecond},
		{"1/h burst 3", []int64{4}, 2 * time.Hour},
		{"window 10 per 1m", []int64{25}, time.Minute}, // a new window starts without debt
		{"quota 10", []int64{10}, bucket.Never},
	} {
		s, l := storeOf(t, Config{Partitions: 1}), mustParse(t, tt.limit)
		for _, cost := range tt.costs {
			overdraw(t, s, 0, l, cost, "")
		}
		d, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: l, Cost: 1})
		if err != nil || d.Allowed != (tt.after == 0) || d.RetryAfter != tt.after {
			t.Errorf("%s after %v: %+v, %v, want a token after %v", tt.limit, tt.costs, d, err, tt.after)
		}
	}
}

// Served costs add up to MaxOverdraft bursts, and others only to one burst.
func TestOverdrawServed(t *testing.T) {
	s, l := storeOf(t, Config{Partitions: 1}), mustParse(t, "10/s burst 10")
	for _, step := range []struct {
		served bool
		cost   int64
		owed   int64 // debt of the empty bucket afterwards
	}{
		{true, 10, 0},
		{true, 2, 2},
		{false, 6, 8},
		{false, 6, 10},
		{true, 45, 55},
		{false, 6, 55},
		{true, 40, 95},
		{true, 10, 100},
		{true, 1, 100},
	} {
		if err := s.Overdraw(0, 0, &bucket.Request{Key: "k", Limit: l, Cost: step.cost, Served: step.served}); err != nil {
			t.Fatal(err)
		}
		d, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: l, Cost: 1})
		if want := l.Refill(step.owed + 1); err != nil || d.RetryAfter != want {
			t.Errorf("after %+v: %+v, %v, want a token after %v", step, d, err, want)
		}
	}
}

func TestOverdrawIsIdempotentByID(t *testing.T) {
	l := bucket.Limit{Burst: 100}
	s := storeOf(t, Config{Partitions: 1})
	for range 3 {
		overdraw(t, s, 0, l, 30, "a")
	}
	if got := level(t, s, 0, l); got != 70 {
		t.Errorf("%d are left, want 70", got)
	}
	other := storeOf(t, Config{Partitions: 1})
	if err := other.ImportIDs(0, 0, s.ExportIDs(0, 0)); err != nil {
		t.Fatal(err)
	}
	overdraw(t, other, 0, l, 30, "a")
	if got := level(t, other, 0, l); got != 100 {
		t.Errorf("%d are left after importing the id, want 100", got)
	}
	if _, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: l, Cost: 10, ID: "b"}); err != nil {
		t.Fatal(err)
	}
	overdraw(t, s, 0, l, 10, "b")
	if got := level(t, s, 0, l); got != 60 {
		t.Errorf("%d are left after a request with the same id, want 60", got)
	}
}

func TestOverdrawSurvivesRefundOfSameID(t *testing.T) {
	for name, after := range map[string]bool{"refund before": false, "refund after": true} {
		s, l := storeOf(t, Config{Partitions: 1}), bucket.Limit{Burst: 100}
		holds, err := s.TakeFor(0, []Item{{Request: &bucket.Request{Key: "k", Limit: l, Cost: 30, ID: "a"}}}, Attempt{1, 1})
		if err != nil {
			t.Fatal(err)
		}
		if !after {
			s.Refund(0, holds)
		}
		overdraw(t, s, 0, l, 30, "a")
		if after {
			s.Refund(0, holds)
		}
		if got := level(t, s, 0, l); got != 70 {
			t.Errorf("%s: %d are left, want 70", name, got)
		}
	}
}

func TestOverdrawErrors(t *testing.T) {
	s := storeOf(t, Config{Partitions: 2})
	s.Freeze(1)
	l := bucket.Limit{Burst: 10}
	for want, r := range map[error]bucket.Request{
		bucket.ErrKey:     {Limit: l, Cost: 1},
		bucket.ErrCost:    {Key: "k", Limit: l, Cost: bucket.MaxQuota + 1},
		bucket.ErrLimit:   {Key: "k", Limit: bucket.Limit{Burst: 10, Window: bucket.Concurrency}, Cost: 1},
		bucket.ErrReserve: {Key: "k", Limit: l, Cost: 1, ID: "a", Reserve: time.Second},
	} {
		if err := s.Overdraw(0, 0, &r); !errors.Is(err, want) {
			t.Errorf("%+v: %v, want %v", r, err, want)
		}
	}
	if err := s.Overdraw(0, 1, &bucket.Request{Key: "k", Limit: l, Cost: 1}); !errors.Is(err, ErrMoved) {
		t.Errorf("frozen partition: %v, want ErrMoved", err)
	}
	if got := level(t, s, 0, l); got != 10 {
		t.Errorf("%d are left, want 10", got)
	}
}
