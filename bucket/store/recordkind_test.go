package store

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
)

// samplesByKind returns one record of each kind, as a Store exports it.
func samplesByKind(t *testing.T) (map[recordKind]State, map[recordKind]Reserved) {
	t.Helper()
	s, states, reserved := storeWithAllKinds(t), map[recordKind]State{}, map[recordKind]Reserved{}
	for _, st := range s.Export(endOfDayOne, 0) {
		if kind := kindOf(st.Key); st.Debt > states[kind].Debt {
			states[kind] = st
		}
	}
	for _, r := range s.ExportReserved(endOfDayOne, 0) {
		reserved[r.kind()] = r
	}
	if got := len(states) + len(reserved); got != int(kindCount) {
		t.Fatalf("storeWithAllKinds has %d of %d kinds", got, kindCount)
	}
	return states, reserved
}

func storeWithState(t *testing.T, c Config, st State) *Store {
	t.Helper()
	c.Partitions = 1
	s := storeOf(t, c)
	noErrors(t, s.Follow(endOfDayOne, 0, []State{st}))
	return s
}

func observeScope(t *testing.T, st State) string {
	if len(WithoutLineage([]State{st})) == 0 {
		return "partition"
	}
	s := storeWithState(t, Config{}, st)
	s.SetCold(0, endOfDayOne, true)
	st.Debt = 0
	noErrors(t, s.Replace(endOfDayOne, 0, []State{st}))
	if len(s.Export(endOfDayOne, 0)) > 0 { // the key would start empty without its record
		return "request"
	}
	return "owner"
}

func observeCount(t *testing.T, st State) string {
	for _, key := range []string{"unnamed", "4$team4:blue"} {
		s := storeWithState(t, Config{LimitKeys: 1}, st)
		spendBudget(t, s, endOfDayOne, &bucket.Request{Key: key, Limit: st.Limit, Cost: 1})
		if s.Stats().Shared > 0 {
			return "LimitKeys"
		}
	}
	if storeWithState(t, Config{}, st).Stats().Keys > 0 {
		return "MaxKeys"
	}
	return "no"
}

// floodStore imports empty buckets, which are the last choice of an eviction.
func floodStore(t *testing.T, s *Store, text string) {
	l := bucket.MustParseLimit(text)
	for i := range 3 {
		noErrors(t, s.Follow(endOfDayOne, 0, []State{{Key: text + strconv.Itoa(i), Limit: l, Debt: planOf(t, l).Units(1)}}))
	}
}

func observeEviction(t *testing.T, st State) string {
	how := "as rate"
	s := storeWithState(t, Config{MaxKeys: 1, OnQuotaDropped: func(bucket.Limit) { how = "as quota" }}, st)
	for _, l := range []string{"1/h", "quota 1"} {
		floodStore(t, s, l)
		if _, isKept := s.State(endOfDayOne, 0, st.Key); !isKept {
			return how
		}
	}
	return "no"
}

func observeListing(t *testing.T, s *Store) string {
	var keys []string
	found, _ := s.Find(t.Context(), endOfDayOne, []Pattern{{}, {Prefix: "4$team"}}, 10)
	for _, m := range slices.Concat(found[0].Keys, found[1].Keys) {
		keys = append(keys, m.Key)
	}
	s.scanPrevious(t.Context(), endOfDayOne, "", func(c Closing) { keys = append(keys, "previous "+c.Key) })
	return strings.Join(keys, ", ")
}

// observeMerge returns the debt after merging 30 on one branch with 40 on another.
func observeMerge(t *testing.T, st State) int64 {
	s, ours, theirs := storeWithState(t, Config{}, encodeBranch(2)), st, st
	ours.Debt, theirs.Debt = 30, 40
	noErrors(t, s.Follow(endOfDayOne, 0, []State{ours}))
	for range 2 {
		noErrors(t, s.Restore(endOfDayOne, 0, []State{encodeBranch(3), theirs}, nil))
	}
	merged, _ := s.State(endOfDayOne, 0, st.Key)
	return merged.Debt
}

func TestStateKindsFollowTheirRules(t *testing.T) {
	type behavior struct {
		scope, counted, evicted, listed string
		merged                          int64
		isBookkeeping                   bool
	}
	want := map[recordKind]behavior{
		kindBucket:      {"request", "LimitKeys", "as quota", "bob", 70, false},
		kindGateway:     {"request", "MaxKeys", "as rate", "noria/object/x", 40, true},
		kindParked:      {"owner", "LimitKeys", "as quota", "ann", 70, false},
		kindClosing:     {"owner", "no", "no", "previous " + budgetKey, 70, false},
		kindShare:       {"partition", "no", "no", "", 0, true}, // dropped, because its key has no debt
		kindBranch:      {"partition", "no", "no", "", 40, true},
		kindFork:        {"partition", "no", "no", "", 40, true},
		kindEnded:       {"partition", "no", "no", "", 1, true}, // rewritten
		kindAncestor:    {"partition", "no", "no", "", 40, true},
		kindLoss:        {"partition", "no", "no", "", 40, true},
		kindNewMetadata: {"partition", "no", "no", "", 40, true},
	}
	states, _ := samplesByKind(t)
	for kind, st := range states {
		got := behavior{
			observeScope(t, st), observeCount(t, st), observeEviction(t, st),
			observeListing(t, storeWithState(t, Config{}, st)), observeMerge(t, st), IsBookkeeping(st.Key),
		}
		if got != want[kind] {
			t.Errorf("key %q: %+v, want %+v", st.Key, got, want[kind])
		}
	}
}

func TestReservedKindsFollowTheirRules(t *testing.T) {
	const now, offered = endOfDayOne, 20
	type behavior struct {
		kept, counted int // of those offered, with a MaxReservations of 1
		listed        string
		holds         int
		afterEnd      int // entries left by a merge with its cancellation
	}
	want := map[recordKind]behavior{
		kindReservation:     {kept: importFactor, counted: importFactor, afterEnd: 1},
		kindReservationCopy: {kept: maxParked, afterEnd: 1},
		kindHold:            {kept: offered, holds: 1},
	}
	_, reserved := samplesByKind(t)
	for kind, r := range reserved {
		s := storeOf(t, Config{Partitions: offered, MaxKeys: 1, MaxReservations: 1})
		for part := range offered {
			if err := s.ImportReserved(now, part, []Reserved{r, r}); !errors.Is(err, bucket.ErrFull) {
				noErrors(t, err)
			}
		}
		got := behavior{counted: s.Stats().Reservations, listed: observeListing(t, s), holds: len(s.ImportedHolds(now, 0, r.Key))}
		floodStore(t, s, "1/h")
		for part := range offered {
			got.kept += len(s.ExportReserved(now, part))
		}
		ended := r
		ended.Canceled = true
		noErrors(t, s.ImportReserved(now, 0, []Reserved{ended, r}))
		for _, left := range s.ExportReserved(now, 0) {
			got.afterEnd++
			if !left.Canceled {
				t.Errorf("a stale copy revived %+v", left)
			}
		}
		if got != want[kind] {
			t.Errorf("key %q, ID %q: %+v, want %+v", r.Key, r.ID, got, want[kind])
		}
	}
}

// A valid key or request ID is never taken for an internal record, however much it resembles one.
func TestUserKeysAreNotRecords(t *testing.T) {
	states, reserved := samplesByKind(t)
	prefixes := []string{"", "n", "noria/", "\U0010ffff", keyparts.ObjectPrefix, keyparts.MCPPrefix, keyparts.ThresholdPrefix}
	for kind := range kindCount {
		for _, standIn := range []string{"", "\x7f", "\u00fd", "\u00ff", "\ufffd"} {
			prefixes = append(prefixes, strings.ToValidUTF8(states[kind].Key, standIn))
		}
	}
	s := storeOf(t, Config{Partitions: 1})
	checkMany(t, 5, func(t *rapid.T) {
		key := rapid.SampledFrom(prefixes).Draw(t, "prefix") + rapid.StringN(0, 30, -1).Draw(t, "suffix")
		if key == "" {
			t.Skip()
		}
		want := kindBucket
		if keyparts.IsReserved(key) {
			want = kindGateway
		}
		if kindOf(key) != want || ownerOf(key) != key {
			t.Fatalf("key %q has kind %d and owner %q", key, kindOf(key), ownerOf(key))
		}
		s.Drop(0)
		_, err := s.Take(0, 0, &bucket.Request{Key: key, Limit: bucket.Limit{Burst: bucket.MaxQuota}, Cost: 1, ID: reserved[kindHold].ID, Reserve: time.Minute})
		buckets, all := WithoutLineage(s.Export(0, 0)), s.ExportReserved(0, 0)
		if err != nil || s.Stats().Keys != 1 || len(buckets) != 1 || len(all) != 1 || all[0].kind() != kindReservation {
			t.Fatalf("key %q left %+v and %+v, error %v", key, buckets, all, err)
		}
	})
}

// Any bytes from another store are rejected, or are stored unchanged and survive every reader.
func FuzzStoredKey(f *testing.F) {
	l := dailyBudget(0).Limit
	for _, key := range []string{
		closingKey(budgetKey, l, time.Unix(0, 0).Add(day)), shareKey(accountID{}, shareID{}), encodeAncestor(Ancestor{}).Key, branchKey,
		encodeFork(Fork{Branch: 2, Parent: 1, Others: []Process{{}}}).Key, encodeEnded(endedBranches{{2, 2, 1}}).Key,
	} {
		for length := range len(key) + 1 {
			f.Add(key[:length])
		}
	}
	f.Fuzz(func(t *testing.T, key string) {
		s := storeWithState(t, Config{}, encodeBranch(Trunk))
		states := []State{{Key: key, Limit: l, Debt: 1, Left: day}, encodeBranch(2)}
		err := s.Import(endOfDayOne, 0, states[:1])
		if _, isStored := s.State(endOfDayOne, 0, key); isStored == errors.Is(err, bucket.ErrKey) {
			t.Fatalf("key %q: stored is %t, error %v", key, isStored, err)
		}
		observeListing(t, s)
		AncestryOf(s, 0).All()
		s.Lineage(0)
		ForksOf(s, 0).End(endOfDayOne, ForksOf(s, 0).All(endOfDayOne))
		if err := s.Restore(endOfDayOne, 0, states, nil); !errors.Is(err, bucket.ErrKey) {
			noErrors(t, err)
		}
	})
}

// The fast paths skip validation for a key that has a record, which must not apply to internal ones.
func TestRequestsCannotNameRecords(t *testing.T) {
	const now = endOfDayOne
	s := storeWithAllKinds(t)
	for _, st := range s.Export(now, 0) {
		if bucket.CheckKey(st.Key) == nil {
			continue
		}
		r := &bucket.Request{Key: st.Key, Limit: st.Limit, Cost: 1}
		errs := map[string]error{}
		_, errs["Take"] = s.Take(now, 0, r)
		_, errs["TakeAll"] = s.TakeAll(now, []Item{{Request: r}}, false)
		_, _, errs["Give"] = s.Credit(now, 0, r)
		_, _, errs["Drain"] = s.Drain(now, 0, r)
		_, errs["Lend"] = s.Lend(now, 0, r, &Lending{})
		_, errs["Level"] = s.Level(now, 0, r.Key, r.Limit)
		_, errs["Settle"] = s.Settle(now, 0, &bucket.Settlement{Key: r.Key, ID: "call"})
		errs["Charge"] = s.Charge(now, 0, r)
		errs["Overdraw"] = s.Overdraw(now, 0, r)
		errs["Block"] = s.Block(now, 0, r, time.Minute)
		errs["Reset"] = s.Reset(0, r.Key)
		for method, err := range errs {
			if !errors.Is(err, bucket.ErrKey) {
				t.Errorf("%s of %q: error %v, want ErrKey", method, r.Key, err)
			}
		}
		if got, _ := s.State(now, 0, st.Key); got != st {
			t.Errorf("record %q has debt %d, want %d", st.Key, got.Debt, st.Debt)
		}
	}
}

// A record that does not count against MaxKeys fits into a full store, and evicts nothing.
func TestUncountedRecordsNeedNoRoom(t *testing.T) {
	const now = endOfDayOne
	states, _ := samplesByKind(t)
	for _, isFrozen := range []bool{false, true} {
		spent := states[kindBucket]
		s := storeWithState(t, Config{MaxKeys: 1}, spent)
		if isFrozen {
			s.Freeze(0)
		}
		noErrors(t, s.Branch(now, 0, 3), s.Restore(now, 0, []State{encodeBranch(2), spent, states[kindClosing]}, nil))
		for kind, st := range states {
			if kind.rules().count == countNever {
				noErrors(t, s.Follow(now, 0, []State{st}))
			}
		}
		if got, _ := s.State(now, 0, spent.Key); got.Debt != 2*spent.Debt || s.Stats().Evicted > 0 {
			t.Errorf("debt %d after %d evictions, want %d after none", got.Debt, s.Stats().Evicted, 2*spent.Debt)
		}
		noErrors(t, s.checkInvariants())
	}
}
