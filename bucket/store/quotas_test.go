package store

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// These tests cover which quotas a full store evicts.

// The size of a smallStore, and how many quotas fit into it.
const smallKeys, smallQuotas = 320, 300

// A smallStore counts the quotas that its Store reports.
type smallStore struct {
	*Store
	t                 *testing.T
	dropped, rejected int
}

func newSmallStore(t *testing.T) *smallStore { return smallStoreOf(t, false) }

func smallStoreOf(t *testing.T, keepQuotas bool) *smallStore {
	s := &smallStore{t: t}
	s.Store = storeOf(t, Config{
		Partitions: 4, MaxKeys: smallKeys, OnQuotaDropped: func(bucket.Limit) { s.dropped++ }, OnQuotaRejected: func(bucket.Limit) { s.rejected++ },
		KeepQuotas: keepQuotas,
	})
	t.Cleanup(func() {
		if err := s.checkInvariants(); err != nil {
			t.Error(err)
		}
	})
	return s
}

func numbered(r bucket.Request, i int) *bucket.Request {
	r.Key = fmt.Sprint(r.Key, i)
	return &r
}

func (s *smallStore) fill(r bucket.Request, n int) {
	s.t.Helper()
	for i := range n {
		if d, err := s.Take(0, i%4, numbered(r, i)); err != nil || !d.Allowed {
			s.t.Fatalf("key %d under %v: %+v, %v", i, r.Limit, d, err)
		}
	}
}

// fillAll takes all room for quotas, which only spend that has already happened may do.
func (s *smallStore) fillAll(r bucket.Request) {
	s.t.Helper()
	for i := range smallQuotas {
		if err := s.Charge(0, i%4, numbered(r, i)); err != nil {
			s.t.Fatal(err)
		}
	}
}

// kept counts the first n keys that still have r's spend.
func (s *smallStore) kept(r bucket.Request, n int) (kept int) {
	for i := range n {
		if st, ok := s.State(0, i%4, numbered(r, i).Key); ok && st.Debt == r.Cost {
			kept++
		}
	}
	return kept
}

func (s *smallStore) wantReports(dropped, rejected int) {
	s.t.Helper()
	if s.dropped != dropped || s.rejected != rejected {
		s.t.Errorf("%d quotas are reported as dropped and %d as rejected, want %d and %d", s.dropped, s.rejected, dropped, rejected)
	}
}

func statesOf(r bucket.Request, n int) (all []State) {
	for i := range n {
		all = append(all, State{Key: numbered(r, i).Key, Limit: r.Limit, Debt: r.Cost})
	}
	return all
}

func TestFloodOfRatesKeepsQuotas(t *testing.T) {
	testtier.Slow(t)
	for _, l := range []string{"quota 1000", "quota 1000 per month", "window 1000 per 5h"} {
		for _, flood := range []string{"1/h", "window 1 per 1m"} {
			s, budget := newSmallStore(t), bucket.Request{Key: "team", Limit: bucket.MustParseLimit(l), Cost: 1}
			s.fill(budget, smallQuotas)
			s.fill(bucket.Request{Key: "ip", Limit: bucket.MustParseLimit(flood), Cost: 1}, 5*smallKeys)
			if kept := s.kept(budget, smallQuotas); kept != smallQuotas {
				t.Errorf("a flood under %s leaves %d of %d keys under %s", flood, kept, smallQuotas, l)
			}
			s.wantReports(0, 0)
		}
	}
}

func TestFloodOfQuotasEvictsItself(t *testing.T) {
	s := newSmallStore(t)
	money := bucket.Request{Key: "team", Limit: bucket.MustParseLimit("quota 1000000 per month"), Cost: 1, Durability: bucket.Sync}
	login := bucket.Request{Key: "login", Limit: bucket.MustParseLimit("1/h"), Cost: 1}
	s.fill(login, smallKeys-smallQuotas)
	s.fill(money, 50)
	s.fill(bucket.Request{Key: "ip", Limit: bucket.MustParseLimit("quota 10 per day"), Cost: 9}, 1000)
	s.wantReports(1050-smallQuotas, 0)
	late := money
	late.Key = "new"
	s.fill(late, 10)
	if kept := s.kept(money, 50) + s.kept(late, 10); kept != 60 || s.Stats().Evicted != 1060-smallQuotas {
		t.Errorf("%d of 60 budgets are kept, with %+v; want only keys of the flood evicted", kept, s.Stats())
	}
}

func TestSyncQuotasAreKept(t *testing.T) {
	s := newSmallStore(t)
	money := bucket.Request{Key: "team", Limit: bucket.MustParseLimit("quota 1000 per day"), Cost: 1, Durability: bucket.Sync}
	s.fillAll(money)
	other := &bucket.Request{Key: "other", Limit: bucket.MustParseLimit("quota 5"), Cost: 1}
	_, take := s.Take(0, 0, numbered(money, -1))
	_, takeAll := s.TakeAll(0, []Item{{Request: numbered(money, 0)}, {Request: other}}, true)
	for i, err := range []error{take, takeAll, s.Charge(0, 0, other), s.Overdraw(0, 0, other)} {
		if !errors.Is(err, bucket.ErrFull) || !strings.Contains(err.Error(), "--max-keys), currently 320") {
			t.Errorf("call %d: %v, want ErrFull with the flag and its value", i, err)
		}
	}
	if err := s.Import(0, 0, statesOf(*other, 3)); !errors.Is(err, bucket.ErrFull) {
		t.Errorf("Import: %v, want ErrFull", err)
	}
	s.wantReports(3, 4)
	if kept := s.kept(money, smallQuotas); kept != smallQuotas {
		t.Errorf("%d of %d quotas are kept", kept, smallQuotas)
	}
	s.fill(money, smallQuotas)
	if d, err := s.Take(bucket.Instant(day), 0, other); err != nil || !d.Allowed {
		t.Errorf("on the next day: %+v, %v", d, err)
	}
	s.wantReports(3, 4)
}

// Invented keys under some limits leave room for the new keys of every other.
func TestFloodOfKeptQuotasLeavesRoom(t *testing.T) {
	for _, durability := range []bucket.Durability{bucket.Sync, bucket.Async} {
		for floods, want := range map[int]int{1: 282, 2: 146, 3: 98} {
			s, admitted := smallStoreOf(t, durability == bucket.Async), 0
			for i := range smallKeys {
				var items []Item
				for f := range floods {
					r := bucket.Request{Key: fmt.Sprint("flood", f, "/"), Limit: bucket.Limit{Burst: int64(5 + f)}, Cost: 1, Durability: durability}
					items = append(items, Item{Partition: i % 4, Request: numbered(r, i)})
				}
				if _, err := s.TakeAll(0, items, true); err == nil {
					admitted++
				} else if !errors.Is(err, bucket.ErrFull) {
					t.Fatal(err)
				}
			}
			if admitted != want {
				t.Errorf("%d %v limits admit %d keys, want %d", floods, durability, admitted, want)
			}
			s.fill(bucket.Request{Key: "team", Limit: bucket.MustParseLimit("quota 9 per day"), Cost: 1, Durability: durability}, 5)
			s.wantReports(0, smallKeys-want)
		}
	}
}

// A sync limit is over its share when evictable quotas fill the store, but replaces them one by one.
func TestSyncQuotaReplacesOneAsyncQuota(t *testing.T) {
	s := newSmallStore(t)
	money := bucket.Request{Key: "team", Limit: bucket.MustParseLimit("quota 1000 per day"), Cost: 1, Durability: bucket.Sync}
	s.fill(money, 60)
	s.fill(bucket.Request{Key: "flood", Limit: bucket.MustParseLimit("quota 5"), Cost: 1, Durability: bucket.Async}, smallQuotas-62)
	s.fill(money, 70)
	s.wantReports(10, 0)
}

// Imported quotas evict rates first, and then each other. A request evicts none of them before
// their durability is known.
func TestImportedQuotas(t *testing.T) {
	s, budget := newSmallStore(t), bucket.Request{Key: "team", Limit: bucket.MustParseLimit("quota 1000"), Cost: 7}
	s.fill(bucket.Request{Key: "ip", Limit: bucket.MustParseLimit("1/h"), Cost: 1}, smallKeys)
	if err := s.Follow(0, 0, statesOf(budget, smallQuotas+5)); err != nil {
		t.Fatal(err)
	}
	s.wantReports(5, 0)
	if _, err := s.Take(0, 0, &bucket.Request{Key: "other", Limit: bucket.MustParseLimit("quota 5"), Cost: 1}); !errors.Is(err, bucket.ErrFull) {
		t.Errorf("a key under another quota: %v, want ErrFull", err)
	}
	if _, err := s.Take(0, 0, numbered(budget, -1)); err != nil {
		t.Errorf("an async key under the same quota: %v", err)
	}
	s.wantReports(6, 1)
}

func TestImportEvictsAsyncQuotasFirst(t *testing.T) {
	s := newSmallStore(t)
	money := bucket.Request{Key: "team", Limit: bucket.MustParseLimit("quota 1000"), Cost: 1, Durability: bucket.Sync}
	s.fill(money, smallQuotas-60)
	s.fill(bucket.Request{Key: "ip", Limit: bucket.MustParseLimit("quota 10 per day"), Cost: 9}, 60)
	arriving := money
	arriving.Key = "moved"
	for i, st := range statesOf(arriving, 20) {
		if err := s.Import(0, i%4, []State{st}); err != nil {
			t.Fatal(err)
		}
	}
	if kept := s.kept(money, smallQuotas-60) + s.kept(arriving, 20); kept != smallQuotas-40 {
		t.Errorf("%d of %d sync quotas are kept", kept, smallQuotas-40)
	}
	s.wantReports(20, 0)
}

// A partition with missing spend (see SetUnknown) keeps its merge metadata in a full store, so each
// token still counts once.
func TestFloodKeepsUnknownPartitions(t *testing.T) {
	testtier.Slow(t)
	s, budget := newSmallStore(t), bucket.Request{Key: "team", Limit: bucket.MustParseLimit("quota 1000"), Cost: 7, Durability: bucket.Sync}
	flood, loss := bucket.Request{Key: "ip", Limit: bucket.MustParseLimit("1/h"), Cost: 1}, Loss{Term: 3, Round: 5}
	s.fillAll(budget)
	s.fill(flood, smallKeys)
	budget.Cost = 10
	for part := range 4 {
		lost := append(s.Export(0, part), numberState(branchKey, Trunk))
		for i := range lost {
			if lost[i].Limit == budget.Limit {
				lost[i].Debt = budget.Cost
			}
		}
		if err := errors.Join(s.Branch(0, part, 4), s.SetUnknown(0, part, loss)); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			flood.Key += "x"
			s.fill(flood, 2*smallKeys)
			if err := s.Restore(0, part, lost, nil); err != nil {
				t.Fatal(err)
			}
		}
		if got, _ := s.Unknown(part); got != loss {
			t.Errorf("partition %d has the loss %+v, want %+v", part, got, loss)
		}
	}
	if kept := s.kept(budget, smallQuotas); kept != smallQuotas {
		t.Errorf("%d of %d quotas owe the right amount", kept, smallQuotas)
	}
	s.wantReports(0, 0)
}

// Every kind of import keeps all quotas, and later requests evict none. Rates keep their share.
func TestKeepQuotas(t *testing.T) {
	const imported = 3 * smallKeys
	budget, rate := bucket.Request{Key: "team", Limit: bucket.MustParseLimit("quota 1000"), Cost: 7}, bucket.Request{Key: "ip", Limit: bucket.MustParseLimit("1/h"), Cost: 1}
	for name, load := range map[string]func(*Store, bucket.Instant, int, []State) error{
		"Import": (*Store).Import, "Follow": (*Store).Follow, "Replace": (*Store).Replace,
	} {
		for _, isFrozen := range []bool{false, true} { // then no rate can be evicted
			s := smallStoreOf(t, true)
			s.fill(rate, smallKeys)
			for part := range 4 {
				s.setFrozen(part, isFrozen)
			}
			for i, st := range statesOf(budget, imported) {
				if err := load(s.Store, 0, i%4, []State{st}); err != nil {
					t.Fatalf("%s: %v", name, err)
				}
			}
			const most = imported + smallKeys - smallQuotas
			if keys := s.Stats().Keys; !isFrozen && keys > most {
				t.Errorf("%s leaves %d keys, want at most %d", name, keys, most)
			}
			for part := range 4 {
				s.Hold(part)
			}
			if _, err := s.Take(0, 0, numbered(budget, -1)); !errors.Is(err, bucket.ErrFull) {
				t.Errorf("%s: a new async quota: %v, want ErrFull", name, err)
			}
			s.fill(bucket.Request{Key: "flood", Limit: rate.Limit, Cost: 1}, smallKeys)
			if kept, keys := s.kept(budget, imported), s.Stats().Keys; kept != imported || keys != most {
				t.Errorf("%s: %d quotas among %d keys, want %d among %d", name, kept, keys, imported, most)
			}
			s.wantReports(0, 1)
		}
	}
}

func TestKeepQuotasBoundsImportedRates(t *testing.T) {
	s := smallStoreOf(t, true)
	if err := s.Import(0, 0, statesOf(bucket.Request{Key: "ip", Limit: bucket.MustParseLimit("1/h"), Cost: 1000}, 2*smallKeys)); err != nil {
		t.Fatal(err)
	}
	if keys := s.Stats().Keys; keys > smallKeys {
		t.Errorf("%d keys, want at most %d", keys, smallKeys)
	}
}

// Restore adds the spend of another branch by its own path.
func TestKeepQuotasOfAnotherBranch(t *testing.T) {
	const imported = 2 * smallKeys
	s, other := smallStoreOf(t, true), storeOf(t, Config{Partitions: 4})
	budget := bucket.Request{Key: "team", Limit: bucket.MustParseLimit("quota 1000"), Cost: 7}
	for part := range 4 {
		if err := errors.Join(other.Branch(0, part, Trunk), s.Branch(0, part, Trunk+1)); err != nil {
			t.Fatal(err)
		}
	}
	(&smallStore{Store: other, t: t}).fill(budget, imported)
	for part := range 4 {
		if err := s.Restore(0, part, other.Export(0, part), nil); err != nil {
			t.Fatal(err)
		}
	}
	if kept := s.kept(budget, imported); kept != imported {
		t.Errorf("%d quotas were restored, want %d", kept, imported)
	}
}

// Two limits with the same amount have separate shares, whatever the marks of their keys.
func TestEqualLimitsAreCountedApart(t *testing.T) {
	for _, form := range []string{"1:%s3:%03d", "1$%s3:%03d", "1:%s3=%03d", "1$%s3+%03d", "1:%s3~%03d", "1:%s3^%03d"} {
		s := newSmallStore(t)
		take := func(name string, i int) error {
			r := bucket.Request{Key: fmt.Sprintf(form, name, i), Limit: bucket.Limit{Burst: 5}, Cost: 1, Durability: bucket.Sync}
			_, err := s.Take(0, 0, &r)
			return err
		}
		for i := range smallKeys {
			take("a", i)
		}
		if flooded, other := take("a", 999), take("b", 0); !errors.Is(flooded, bucket.ErrFull) || other != nil {
			t.Errorf("%s: the flooded limit gets %v and the other %v, want ErrFull and nil", form, flooded, other)
		}
	}
}
