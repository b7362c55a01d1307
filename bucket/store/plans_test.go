package store

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func quotaOf(i int) bucket.Limit { return bucket.Limit{Burst: int64(i) + 1} }

// checkInvariants verifies the reference counts, index and idle list of plans.
func (ps *plans) checkInvariants(refs map[planNumber]int64) error {
	free := 0
	for i := range ps.used {
		if ps.at(i) == nil {
			free++
			continue
		}
		l, got := ps.at(i).Limit(), ps.refs(i).Load()
		switch {
		case got != refs[i]:
			return fmt.Errorf("limit %v has the references %#x, want %#x", l, got, refs[i])
		case *ps.linkTo(&l) != planLink(i+1):
			return fmt.Errorf("the index does not have limit %v", l)
		case got == 0 && !ps.page(i).isIdle[i%plansPerPage].Load():
			return fmt.Errorf("limit %v has no reference and is not idle", l)
		}
	}
	if free != len(ps.free) {
		return fmt.Errorf("%d numbers have no plan, %d are free", free, len(ps.free))
	}
	return nil
}

func (ps *plans) count() int { return int(ps.used) - len(ps.free) }

func TestUnusedPlanNumbersAreReused(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	s := storeOf(t, Config{Partitions: 1})
	take := func(i int) error {
		_, err := s.Take(0, 0, &bucket.Request{Key: fmt.Sprint(i), Limit: quotaOf(i), Cost: 1})
		return err
	}
	for i := range maxPlans {
		if err := take(i); err != nil {
			t.Fatalf("limit %d: %v", i, err)
		}
	}
	if err := take(maxPlans); !errors.Is(err, bucket.ErrFull) {
		t.Fatalf("limit %d: %v, want ErrFull", maxPlans, err)
	}
	for i := range 2 * idlePlans { // in a full table, each new limit gets the one number that is free
		if err := s.Reset(0, fmt.Sprint(i)); err != nil {
			t.Fatal(err)
		}
		if err := take(maxPlans + i); err != nil {
			t.Fatalf("limit %d: %v", maxPlans+i, err)
		}
	}
	if err := take(0); !errors.Is(err, bucket.ErrFull) {
		t.Fatalf("one limit more: %v, want ErrFull", err)
	}
	if err := s.checkInvariants(); err != nil {
		t.Fatal(err)
	}
	s.Drop(0)
	for range maxPlans / trimBatch {
		s.Sweep(0, 1)
	}
	if got := s.plans.count(); got != idlePlans {
		t.Errorf("%d plans without buckets, want %d", got, idlePlans)
	}
	if err := s.checkInvariants(); err != nil {
		t.Fatal(err)
	}
}

func TestPlansAreSmall(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	const keys = 100_000
	heap := func(amounts int) int64 {
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		s := storeOf(t, Config{})
		for i := range keys {
			l := bucket.Limit{Burst: int64(1 + i%amounts), Window: bucket.Month, Zone: "Europe/Berlin"}
			if _, err := s.Take(0, i%s.table.parts, &bucket.Request{Key: fmt.Sprint(i), Limit: l, Cost: 1}); err != nil {
				t.Fatal(err)
			}
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
		runtime.KeepAlive(s)
		return int64(after.HeapAlloc) - int64(before.HeapAlloc)
	}
	each := (heap(keys) - heap(1)) / keys
	t.Logf("%d bytes for each plan", each)
	if each > 170 {
		t.Error("want at most 170")
	}
}

// Single-key limits neither overflow nor get evicted. The flood has half of all keys, because with
// a quarter, 1 in 500,000 eviction samples would miss it.
func TestManyLimitsWithOneKey(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	const amounts, flood = 10 * sketchCells, 12 * sketchCells
	take := func(s *Store, key string, i int, l bucket.Limit) {
		t.Helper()
		if _, err := s.Take(0, i%s.table.parts, &bucket.Request{Key: fmt.Sprint(key, i), Limit: l, Cost: 1}); err != nil {
			t.Fatal(err)
		}
	}
	capped, full := storeOf(t, Config{LimitKeys: 2}), storeOf(t, Config{MaxKeys: amounts + flood})
	for i := range amounts {
		take(capped, "caller", i, quotaOf(i))
		take(full, "caller", i, quotaOf(i))
	}
	if got := capped.Stats(); got.Shared != 0 || got.Keys != amounts {
		t.Errorf("%+v, want %d keys that share no bucket", got, amounts)
	}
	for i := range flood + 2000 {
		take(full, "made up", i, bucket.Limit{Burst: 1, Window: bucket.Day})
	}
	for i := range amounts {
		if _, ok := full.State(0, i%full.table.parts, fmt.Sprint("caller", i)); !ok {
			t.Fatalf("the only key of limit %d was evicted", i)
		}
	}
}

func TestPlansWithoutBucketsAreFreed(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	for i := range 3 * idlePlans {
		r := &bucket.Request{Key: "k", Limit: quotaOf(i), Cost: int64(i%2) * (quotaOf(i).Burst + 1)}
		if _, err := s.Take(0, 0, r); err != nil && !errors.Is(err, bucket.ErrCost) {
			t.Fatal(err)
		}
		if err := s.Check(r); err != nil && !errors.Is(err, bucket.ErrCost) {
			t.Fatal(err)
		}
	}
	if got := s.plans.count(); got > idlePlans+1 {
		t.Errorf("%d plans are in memory, want at most %d", got, idlePlans+1)
	}
	if err := s.checkInvariants(); err != nil {
		t.Fatal(err)
	}
}

func TestSetEpoch(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1, Epoch: time.Unix(30, 0)})
	l := bucket.Limit{Burst: 3, Window: bucket.Fixed, Per: time.Minute}
	r := &bucket.Request{Key: "k", Limit: l, Cost: 1}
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

func TestConcurrentPlanReuse(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	var callers sync.WaitGroup
	for range 4 {
		callers.Go(func() {
			for i := range 6 * idlePlans {
				l := bucket.Limit{Tokens: 1, Per: time.Second, Burst: 1, Queue: int64(i / 3)} // all have the same recentIndex
				number, err := s.plans.acquire(l)
				if err != nil {
					t.Errorf("acquire(%v): %v", l, err)
					return
				}
				got := s.plans.at(number).Limit()
				s.plans.release(number)
				invalid := bucket.Request{Key: "k", Limit: bucket.Limit{Tokens: 1, Per: time.Second, Burst: 1, Queue: -1}}
				if err := s.Check(&invalid); got != l || !errors.Is(err, bucket.ErrLimit) {
					t.Errorf("the plan of %v has the limit %v, and Check of a negative queue returns %v", l, got, err)
					return
				}
			}
		})
	}
	callers.Wait()
	if err := s.checkInvariants(); err != nil {
		t.Error(err)
	}
}
