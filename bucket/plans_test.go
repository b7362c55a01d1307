package bucket

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"
)

func quotaOf(i int) Limit { return Limit{Burst: int64(i) + 1} }

// The number of a limit that no bucket uses can be reused. A limit in use never loses its number.
func TestPlansAreUsedAgain(t *testing.T) {
	s := storeOf(t, StoreConfig{Partitions: 1})
	take := func(i int) error {
		_, err := s.Take(0, 0, &Request{Key: fmt.Sprint(i), Limit: quotaOf(i), Cost: 1})
		return err
	}
	for i := range maxPlans {
		if err := take(i); err != nil {
			t.Fatalf("limit %d: %v", i, err)
		}
	}
	if err := take(maxPlans); !errors.Is(err, ErrFull) {
		t.Fatalf("limit %d: %v, want ErrFull", maxPlans, err)
	}
	if err := s.intact(); err != nil {
		t.Fatal(err)
	}
	for i := range maxPlans / 2 {
		if err := s.Reset(0, fmt.Sprint(i)); err != nil {
			t.Fatal(err)
		}
	}
	for i := range maxPlans / 2 {
		if err := take(maxPlans + i); err != nil {
			t.Fatalf("limit %d: %v", maxPlans+i, err)
		}
	}
	if err := take(0); !errors.Is(err, ErrFull) {
		t.Fatalf("one limit more: %v, want ErrFull", err)
	}
	if err := s.intact(); err != nil {
		t.Fatal(err)
	}
	if s.Drop(0); len(s.plans.numbers) != maxPlans {
		t.Errorf("%d limits known, want %d", len(s.plans.numbers), maxPlans)
	}
	for _, i := range s.plans.numbers {
		if got := s.plans.refs[i].Load(); got != 0 {
			t.Fatalf("%d references to %v, want none", got, s.plans.at(i).Limit())
		}
	}
}

// Limits without a bucket, such as those of peeks and of invalid requests, do not stay in memory.
func TestPlansOfNothing(t *testing.T) {
	s := storeOf(t, StoreConfig{Partitions: 1})
	for i := range 3 * maxPlans {
		r := &Request{Key: "k", Limit: quotaOf(i), Cost: int64(i%2) * (quotaOf(i).Burst + 1)}
		if _, err := s.Take(0, 0, r); err != nil && !errors.Is(err, ErrCost) {
			t.Fatal(err)
		}
		if err := s.Check(r); err != nil && !errors.Is(err, ErrCost) {
			t.Fatal(err)
		}
	}
	if err := s.intact(); err != nil {
		t.Fatal(err)
	}
}

// SetEpoch changes the clock of all present and future limits.
func TestSetEpoch(t *testing.T) {
	s := storeOf(t, StoreConfig{Partitions: 1, Epoch: time.Unix(30, 0)})
	l := Limit{Burst: 3, Window: Fixed, Per: time.Minute}
	r := &Request{Key: "k", Limit: l, Cost: 1}
	reset := func(want time.Duration) {
		t.Helper()
		if d, err := s.Take(0, 0, r); err != nil || d.ResetAfter != want {
			t.Errorf("Take = %+v, %v; want ResetAfter %v", d, err, want)
		}
	}
	reset(30 * time.Second)
	s.SetEpoch(time.Unix(50, 0))
	reset(10 * time.Second)
	r.Key, r.Limit.Per = "other", time.Hour
	reset(time.Hour - 50*time.Second)
}

// While numbers are freed and reused, every caller gets the plan of its own limit, and Check accepts no invalid limit.
func TestPlansRace(t *testing.T) {
	s := storeOf(t, StoreConfig{Partitions: 1})
	var callers sync.WaitGroup
	for range 4 {
		callers.Go(func() {
			for i := range 6 * maxPlans {
				l := Limit{Tokens: 1, Per: time.Second, Burst: 1, Queue: int64(i / 3)} // all have the same recentPlace
				number, err := s.plans.hold(l)
				if err != nil {
					t.Errorf("hold(%v): %v", l, err)
					return
				}
				got := s.plans.at(number).Limit()
				s.plans.release(number)
				invalid := Request{Key: "k", Limit: Limit{Tokens: 1, Per: time.Second, Burst: 1, Queue: -1}}
				if err := s.Check(&invalid); got != l || !errors.Is(err, ErrLimit) {
					t.Errorf("the plan of %v has the limit %v, and Check of a negative queue returns %v", l, got, err)
					return
				}
			}
		})
	}
	callers.Wait()
	if err := s.intact(); err != nil {
		t.Error(err)
	}
}
