package copies

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/bucket/store"
)

// Package core merges generated histories. These tests cover the buckets that those lack.

const now = bucket.Instant(time.Hour)

// A testStore has partition 0 on a branch.
type testStore struct {
	*store.Store
	t *testing.T
}

func newStore(t *testing.T, branch uint64) testStore {
	t.Helper()
	s, err := store.New(store.Config{Partitions: 1})
	if err != nil || s.Branch(now, 0, branch) != nil {
		t.Fatal("no store: ", err)
	}
	return testStore{s, t}
}

// take charges one token to a key that is named after its limit.
func (s testStore) take(limit string, with bucket.Request) testStore {
	s.t.Helper()
	with.Key, with.Limit, with.Cost = with.Key+limit, bucket.MustParseLimit(limit), 1
	if d, err := s.Take(now, 0, &with); err != nil || !d.Allowed {
		s.t.Fatalf("%+v: %+v, %v", with, d, err)
	}
	return s
}

func (s testStore) as(c testCopy) *Stored[uint64] {
	if c.Loss.IsCold {
		_ = s.SetUnknown(c.Loss.Since, 0, store.Loss{Term: c.Loss.Version.Term, Round: c.Loss.Version.Seq})
	}
	return In(s.Store, 0, c.Description)
}

// keys lists the keys with a debt, the banned ones, and those with request IDs and reservations.
func keys(s *Stored[uint64]) string {
	var all []string
	c := s.Export(now)
	for _, st := range c.States {
		if st.Debt > 0 && !store.IsBookkeeping(st.Key) {
			all = append(all, st.Key)
		}
		if st.Penalty.BannedFor > 0 {
			all = append(all, "ban of "+st.Key)
		}
	}
	for _, r := range c.IDs {
		if !r.Refunded {
			all = append(all, "ID "+r.ID)
		}
	}
	for _, r := range c.Reserved {
		all = append(all, "reservation "+r.ID)
	}
	slices.Sort(all)
	return strings.Join(all, ", ")
}

// eachOrder merges two fresh copies both ways, and checks the result.
func eachOrder(t *testing.T, f floor, build func() (a, b *Stored[uint64]), check func(merged *Stored[uint64])) {
	t.Helper()
	for _, isReversed := range []bool{false, true} {
		a, b := build()
		if isReversed {
			a, b = b, a
		}
		a.Merge(now, &b.Copy, b.Export(now), f, nil)
		if stored := In(a.Store, 0, a.Description); stored.Loss != a.Loss && (a.Loss.IsCold || stored.Loss.IsCold) {
			t.Errorf("the store has %+v, and the copy %+v", stored.Loss, a.Loss)
		}
		check(a)
	}
}

func expectKeys(t *testing.T, want string) func(*Stored[uint64]) {
	return func(s *Stored[uint64]) {
		t.Helper()
		if got := keys(s); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestIncludedCopyLeavesNothing(t *testing.T) {
	newer := replica(era1+1, 5, 9)
	eachOrder(t, floor{}, func() (a, b *Stored[uint64]) {
		return newStore(t, 1).take("quota 5", bucket.Request{}).as(cold(own(era1, 7), version{1, 1})), newStore(t, 1).take("quota 6", bucket.Request{}).as(newer)
	}, func(s *Stored[uint64]) {
		if keys(s) != "quota 6" || s.Description != newer.Description || s.Loss.IsCold {
			t.Errorf("got %q and %+v", keys(s), s.Copy)
		}
	})
}

func TestMergeReportsChange(t *testing.T) {
	s := newStore(t, 1).as(own(era1, Final))
	if s.Merge(now, new(replica(era1, 5, 9)), Contents{}, floor{}, nil) || !s.Merge(now, new(own(era2, 9)), Contents{}, floor{}, nil) {
		t.Error("want a change only from the diverged copy")
	}
}

func TestCopyBeforeLossDropsRates(t *testing.T) {
	eachOrder(t, floor{}, func() (a, b *Stored[uint64]) {
		old := newStore(t, 1).take("quota 5", bucket.Request{ID: "quota"}).take("sliding 5 per 1h", bucket.Request{})
		old.take("1/h", bucket.Request{}).take("2/h", bucket.Request{})
		if err := old.Block(now, 0, &bucket.Request{Key: "2/h", Limit: bucket.MustParseLimit("2/h")}, time.Hour); err != nil {
			t.Fatal(err)
		}
		return old.as(own(era1, Final)), newStore(t, 2).take("3/h", bucket.Request{}).as(cold(own(era2, Final), version{era1 + 1, 1}))
	}, func(s *Stored[uint64]) {
		expectKeys(t, "2/h, 3/h, ID quota, ban of 2/h, quota 5")(s)
		store.SetRecovery(s.Store, store.Recovery{WritesOff: true})
		if len(s.Store.UnknownPartitions()) == 0 {
			t.Error("the loss is written off, although an outdated quota is exempt from the cold start")
		}
	})
}

func TestFencedCopyDropsWhatItsSuccessorMayHaveRetried(t *testing.T) {
	const sliding, all = "sliding 5 per 1h", "ID held, ID id, aquota 5, bquota 5, cquota 5, only sliding 5 per 1h, reservation held, sliding 5 per 1h"
	fenced := own(era1, Final)
	fenced.WasFenced = true
	confirmed, deposed := fenced, own(era1, Final)
	confirmed.Confirmed, deposed.Confirmed = 9, 9
	for name, c := range map[string]struct {
		copy, other testCopy
		floor       floor
		ancestor    version
		hasThird    bool
		isDropped   bool
		keepsWindow bool
	}{
		"a branch with all that was confirmed": {
			copy: confirmed, other: replica(era2, 5, 9), ancestor: version{era1, 9}, isDropped: true, keepsWindow: true,
		},
		"a branch without it":           {copy: confirmed, other: replica(era2, 5, 9), ancestor: version{era1, 8}},
		"a branch of an earlier term":   {copy: confirmed, other: replica(era2, 5, 9), ancestor: version{era1 - 1, 9}},
		"a branch beside a live holder": {copy: deposed, other: replica(era2, 5, 9), ancestor: version{era1, 9}},

		"its successor":         {copy: fenced, other: replica(era1+1, 5, 9), isDropped: true},
		"a cold successor":      {copy: cold(fenced, version{1, 1}), other: cold(replica(era1+1, 5, 9), version{1, 1}), isDropped: true},
		"a later branch":        {copy: fenced, other: replica(era2, 5, 9), ancestor: version{era1 + 1, 9}, isDropped: true},
		"a branch of its heir":  {copy: fenced, other: replica(era2, 5, 9), ancestor: version{era1, 9}},
		"a split brain":         {copy: own(era1, Final), other: replica(era1+1, 5, 9)},
		"another cluster":       {copy: fenced, other: replica(era1+1, 5, 9), floor: floor{IsMerging: true}},
		"a third copy's branch": {copy: fenced, other: replica(era1+1, 5, 9), hasThird: true},
	} {
		t.Run(name, func(t *testing.T) {
			eachOrder(t, c.floor, func() (a, b *Stored[uint64]) {
				s := newStore(t, 1).take(sliding, bucket.Request{}).take(sliding, bucket.Request{Key: "only "})
				s.take("quota 5", bucket.Request{Key: "a"}).take("quota 5", bucket.Request{Key: "b", ID: "id", Durability: bucket.Sync})
				s.take("quota 5", bucket.Request{Key: "c", ID: "held", Reserve: time.Hour, Durability: bucket.Sync})
				if c.hasThird {
					_ = s.Branch(now, 0, 2)
				}
				s.FreezeChanged(0)
				b = newStore(t, 1).take(sliding, bucket.Request{}).as(c.other)
				b.AddAncestor(now, c.ancestor)
				b.ReadAncestors()
				return s.as(c.copy), b
			}, func(s *Stored[uint64]) {
				want, steps := all, int64(2)
				if c.isDropped {
					want, steps = "aquota 5, only sliding 5 per 1h, sliding 5 per 1h", 1
				}
				if c.keepsWindow {
					steps = 2
				}
				expectKeys(t, want)(s)
				if st, _ := s.Store.State(now, 0, sliding); st.Debt != steps || s.Loss != c.copy.Loss {
					t.Errorf("the sliding window has %d admissions, want %d; the loss is %+v", st.Debt, steps, s.Loss)
				}
			})
		})
	}
}

// A key that was reset after a cold start has a full bucket, which must not start empty again.
func TestColdCopyKeepsFullBuckets(t *testing.T) {
	r := bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 5}, Cost: 1, ColdStart: bucket.Empty}
	fenced := cold(own(era2, Final), version{})
	fenced.WasFenced = true
	for _, other := range []testCopy{{}, cold(replica(era2+1, 5, 9), version{})} {
		s := newStore(t, 1).as(testCopy{})
		syncKey := store.ChargedID{Key: "sync", ID: "\x02", Refunded: true} // so that the successor's merge rewrites the store
		s.Merge(now, &fenced, Contents{States: []store.State{{Key: r.Key, Limit: r.Limit}}}, floor{}, nil)
		s.Store.Freeze(0)
		if err := s.Store.ImportIDs(now, 0, []store.ChargedID{syncKey}); err != nil {
			t.Fatal(err)
		}
		if other.Exists() {
			s.Merge(now, &other, Contents{States: s.Store.Lineage(0).Branches()}, floor{}, nil)
		}
		s.Store.Hold(0)
		_, isCold := s.Store.Cold(0)
		if d, err := s.Store.Take(now, 0, &r); err != nil || !d.Allowed || !isCold {
			t.Errorf("with %+v: got %+v, %v; cold: %t", other, d, err, isCold)
		}
	}
}

func TestDroppedKeyKeepsItsBan(t *testing.T) {
	ban := store.State{Key: "k", Limit: bucket.Limit{Burst: 5}, Penalty: store.Penalty{BannedFor: time.Hour}}
	c := Contents{States: []store.State{ban}, IDs: []store.ChargedID{{Key: "k", Refunded: true}}}
	c.States[0].Debt = 3
	if !c.dropSucceeded(nil, true) || !slices.Equal(c.States, []store.State{ban}) {
		t.Errorf("got %+v, want only the ban", c.States)
	}
}

// A gateway's records may have a rate, but their debts encode other facts.
func TestOutdatedCopyKeepsBookkeeping(t *testing.T) {
	c := Contents{States: []store.State{{Key: keyparts.ObjectPrefix + "1", Limit: bucket.MustParseLimit("1/h"), Debt: 3}}}
	if c.outdate(); len(c.States) != 1 {
		t.Error("the record is dropped")
	}
}

func TestStoredCopyIncludesItsAncestors(t *testing.T) {
	s, older := newStore(t, 1).as(own(era2, Final)), replica(era1, 5, 7)
	if s.AddAncestor(now, older.Base()); s.Compare(&older, floor{}) != Includes {
		t.Error("the ancestor is not included")
	}
}

func TestLossesEndInAnyOrder(t *testing.T) {
	first, second := replica(era1, 5, 9), cold(replica(era2, 5, 9), version{era1, 5})
	s := newStore(t, 3).as(cold(own(era3, Final), version{era2, 5}))
	s.Merge(now, &second, Contents{}, floor{}, nil)
	if got := In(s.Store, 0, s.Description).Loss; got != second.Loss {
		t.Errorf("got %+v, want the earlier loss", got)
	}
	s = newStore(t, 3).as(cold(own(era3, Final), version{era2, 5}))
	s.Merge(now, &second, Contents{}, floor{}, []testCopy{first})
	if got := In(s.Store, 0, s.Description).Loss; got != (Loss[uint64]{}) {
		t.Errorf("got %+v, want no loss", got)
	}
}

// The records of a loss that has ended must not come back with the next cold start.
func TestEndedLossLeavesNoRecord(t *testing.T) {
	eachOrder(t, floor{}, func() (a, b *Stored[uint64]) {
		return newStore(t, 1).as(own(era1, Final)), newStore(t, 2).as(cold(own(era2, Final), version{era1, 5}))
	}, func(s *Stored[uint64]) {
		if loss := store.LossIn(s.Export(now).States); loss.Term > 0 || s.Loss.IsCold {
			t.Errorf("the buckets record %+v, and the copy %+v", loss, s.Loss)
		}
	})
}

func TestMergeAcrossErasRecordsAncestors(t *testing.T) {
	for name, c := range map[string]struct {
		own, other testCopy
		branch     uint64
		want       []version
	}{
		"two replicas":   {replica(era2, 5, 9), replica(era1, 5, 7), 1, []version{{era2, 9}, {era1, 7}}},
		"at a holder":    {own(era2, Final), own(era1, Final), 1, []version{{era1, Final}}},
		"a partial copy": {own(era2, Final), replica(era1, 0, 7), 1, nil},
		"one era":        {replica(era1+1, 5, 9), own(era1, Final), 1, nil},
		"the only copy":  {testCopy{}, replica(era1, 5, 7), 1, nil},
		"no branch":      {replica(era2, 5, 9), replica(era1, 5, 7), 0, nil},
	} {
		s := newStore(t, c.branch).as(c.own)
		s.Merge(now, &c.other, Contents{}, floor{}, nil)
		if s.Exists() && len(c.want) > 0 {
			for _, again := range []testCopy{c.own, c.other}[2-len(c.want):] {
				if got := In(s.Store, 0, s.Description).Compare(&again, floor{}); got != Includes {
					t.Errorf("%s: the relation to %+v is %d", name, again, got)
				}
			}
		}
		s.ReadAncestors()
		s.ReadAncestors()
		if !slices.Equal(s.Ancestors, c.want) {
			t.Errorf("%s: got %v, want %v", name, s.Ancestors, c.want)
		}
	}
}

// A sync block that the successor lacks was never confirmed, or has been lifted since.
func TestFencedCopyDropsSyncBlock(t *testing.T) {
	fenced := own(era1, Final)
	fenced.WasFenced = true
	for _, isInherited := range []bool{false, true} {
		eachOrder(t, floor{}, func() (a, b *Stored[uint64]) {
			s := newStore(t, 1)
			for key, durability := range map[string]bucket.Durability{"async": bucket.Async, "sync": bucket.Sync} {
				r := bucket.Request{Key: key, Limit: bucket.Limit{Burst: 5}, Durability: durability}
				if err := s.Block(now, 0, &r, time.Hour); err != nil {
					t.Fatal(err)
				}
			}
			s.FreezeChanged(0)
			if isInherited {
				states, ids := s.Export(now, 0), s.ExportIDs(now, 0)
				s.Drop(0)
				if err := errors.Join(s.Import(now, 0, states), s.ImportIDs(now, 0, ids)); err != nil {
					t.Fatal(err)
				}
				s.Hold(0)
				s.FreezeChanged(0)
			}
			return s.as(fenced), newStore(t, 1).as(replica(era1+1, 5, 9))
		}, expectKeys(t, "ban of async"))
	}
}

// The successor's new ancestor displaces the oldest one, which is no sign of a third copy.
func TestRolledBackSlotKeepsRetryAtSuccessorWithFullAncestry(t *testing.T) {
	fenced := own(era1, Final)
	fenced.WasFenced, fenced.Confirmed = true, 9
	slot := bucket.Request{Key: "k", Limit: bucket.MustParseLimit("concurrency 1"), Cost: 1, ID: "ann", Reserve: time.Hour, Durability: bucket.Sync}
	attempt := store.Attempt{Coordinator: 1, Number: 1}
	withSlot := func(c testCopy) *Stored[uint64] {
		s := newStore(t, 1).as(c)
		for term := range uint64(4) {
			s.AddAncestor(now, version{term + 1, 1})
		}
		if _, err := s.Store.TakeFor(now, []store.Item{{Request: &slot}}, attempt); err != nil {
			t.Fatal(err)
		}
		return s
	}
	eachOrder(t, floor{}, func() (a, b *Stored[uint64]) {
		a, b = withSlot(fenced), withSlot(replica(era2, 5, 9))
		if err := a.Store.Cancel(now, 0, &slot, attempt); err != nil {
			t.Fatal(err)
		}
		a.Store.FreezeChanged(0)
		b.AddAncestor(now, version{era1, 9})
		b.ReadAncestors()
		return a, b
	}, func(s *Stored[uint64]) {
		if all := s.Export(now).Reserved; !slices.ContainsFunc(all, func(r store.Reserved) bool { return r.ID == slot.ID && !r.Canceled }) {
			t.Errorf("the retry has lost its slot: %+v", all)
		}
	})
}
