package store

import (
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func TestDenyAll(t *testing.T) {
	s, err := New(Config{Partitions: 1})
	if err != nil {
		t.Fatal(err)
	}
	no, some := bucket.Limit{Window: bucket.DenyAll}, bucket.Limit{Tokens: 5, Per: time.Second, Burst: 5}
	if d, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: some, Cost: 2}); err != nil || !d.Allowed {
		t.Fatalf("Take under another limit: %+v, %v", d, err)
	}
	want := bucket.Decision{RetryAfter: bucket.Never, ResetAfter: bucket.Never}
	for _, r := range []bucket.Request{
		{Key: "k", Limit: no, Cost: 1},
		{Key: "new", Limit: no},
		{Key: "new", Limit: no, Cost: bucket.MaxCost, ID: "id", Reserve: time.Second},
	} {
		for range 2 {
			if d, err := s.Take(0, 0, &r); err != nil || d != want {
				t.Errorf("Take(%+v) = %+v, %v; want %+v", r, d, err, want)
			}
		}
	}
	if _, err := s.Take(0, 0, &bucket.Request{Limit: no, Cost: 1}); err == nil {
		t.Error("a request without a key is taken")
	}
	items := []Item{{Request: &bucket.Request{Key: "new", Limit: no, Cost: 1}}, {Request: &bucket.Request{Key: "other", Limit: some, Cost: 1}}}
	if _, err := s.TakeAll(0, items, false); err != nil || items[0].Decision.Allowed {
		t.Errorf("TakeAll: %+v, %v; want it denied", items[0].Decision, err)
	}
	if n := s.Stats(); n.Keys != 1 || n.Reservations != 0 {
		t.Errorf("%+v, want the one bucket of the other limit", n)
	}
	if d, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: some}); err != nil || d.Remaining != 3 {
		t.Errorf("the bucket under the other limit: %+v, %v; want 3 left", d, err)
	}
}

func TestTakeDoesNotAllocate(t *testing.T) {
	testtier.SkipUnderRace(t)
	s := storeOf(t, Config{Partitions: 16, maxIDs: 8})
	rate := bucket.Limit{Tokens: 1000, Per: time.Second, Burst: 1000}
	for _, c := range []struct {
		name string
		r    bucket.Request
		want bool
	}{
		{"allowed", bucket.Request{Key: "allowed", Limit: bucket.Limit{Tokens: 1000, Per: time.Microsecond, Burst: 1e9}, Cost: 1}, true},
		{"denied", bucket.Request{Key: "denied", Limit: bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 1}, Cost: 1}, false},
		{"queued", bucket.Request{Key: "queued", Limit: bucket.Limit{Tokens: 1, Per: time.Second, Burst: 1, Queue: 1e9}, Cost: 1}, true},
		{"quota", bucket.Request{Key: "quota", Limit: bucket.Limit{Burst: 1e9}, Cost: 1}, true},
		{"window", bucket.Request{Key: "window", Limit: bucket.Limit{Burst: 1e9, Window: bucket.Month, Zone: "Asia/Tokyo"}, Cost: 1}, true},
		{"peek at a known key", bucket.Request{Key: "allowed", Limit: bucket.Limit{Tokens: 1000, Per: time.Microsecond, Burst: 1e9}}, true},
		{"peek at a new key", bucket.Request{Key: "new", Limit: rate}, true},
		{"peek under another limit", bucket.Request{Key: "denied", Limit: rate}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			now := bucket.Instant(0)
			take := func() {
				now++
				if d, err := s.Take(now, 3, &c.r); err != nil || d.Allowed != c.want && now > 1 {
					t.Errorf("Take = %+v, %v", d, err)
				}
			}
			if got := testing.AllocsPerRun(1000, take); got != 0 {
				t.Errorf("%v allocations, want none", got)
			}
		})
	}
}

// The caller overwrites its buffer. Cached IDs, holds and the key's Debt must be unaffected.
func TestStoreDoesNotRetainCallerStrings(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	buffer := []byte("key id Europe/Berlin")
	alias := func(from, to int) string { return unsafe.String(&buffer[from], to-from) }
	r := bucket.Request{
		Key: alias(0, 3), ID: alias(4, 6), Cost: 1,
		Limit: bucket.Limit{Burst: 10, Window: bucket.Day, Zone: alias(7, len(buffer))},
	}
	once := r
	once.ID = ""
	holds, err := s.TakeAll(0, []Item{{Request: &r}, {Request: &once}}, true)
	if err != nil {
		t.Fatal(err)
	}
	states := s.Export(0, 0)
	s.Top(1)
	for i := range buffer {
		buffer[i] = 'x'
	}
	want := bucket.Request{Key: "key", ID: "id", Cost: 1, Limit: bucket.Limit{Burst: 10, Window: bucket.Day, Zone: "Europe/Berlin"}}
	if d, err := s.Take(0, 0, &want); err != nil || d.Remaining != 9 {
		t.Errorf("the same id again: %+v, %v; want the first decision", d, err)
	}
	want.ID = ""
	if d, err := s.Take(0, 0, &want); err != nil || d.Remaining != 7 {
		t.Errorf("without an id: %+v, %v; want 7 remaining", d, err)
	}
	if err := s.checkInvariants(); err != nil {
		t.Error(err)
	}
	s.Refund(0, holds)
	if s.Export(0, 0)[0].Debt != 2 {
		t.Errorf("after a refund: %+v, want a debt of 2: another request got the decision of the charge", s.Export(0, 0))
	}
	if got := states[0]; got.Key != "key" || got.Limit.Zone != "Europe/Berlin" {
		t.Errorf("exported: %+v", got)
	}
	if got := s.Top(1); len(got) != 1 || strings.Contains(got[0].Key, "x") {
		t.Errorf("Top = %+v", got)
	}
}
