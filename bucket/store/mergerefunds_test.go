package store

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
)

// A reservingKey draws requests for key "k", and remembers their reservations.
type reservingKey struct {
	t      *testing.T
	rt     *rapid.T
	now    bucket.Instant
	limit  bucket.Limit
	finals []bucket.Settlement // of each reservation, drawn when it is made

	branches uint64 // the last number used
}

// run sends s some takes, reservations and settlements. Their limits are among the given ones.
func (k *reservingKey) run(s *Store, limits ...bucket.Limit) {
	for range rapid.IntRange(0, 12).Draw(k.rt, "steps") {
		step := rapid.SampledFrom([]string{"take", "reserve", "reserve", "settle", "settle"}).Draw(k.rt, "step")
		if step == "settle" && len(k.finals) > 0 {
			k.settle(s, rapid.SampledFrom(k.finals).Draw(k.rt, "settlement"))
			continue
		}
		k.limit = rapid.SampledFrom(limits).Draw(k.rt, "limit")
		r := &bucket.Request{Key: "k", Limit: k.limit, Cost: rapid.Int64Range(1, 20).Draw(k.rt, "cost")}
		if step == "reserve" {
			r.ID, r.Reserve = fmt.Sprint(len(k.finals)), time.Hour
			k.finals = append(k.finals, bucket.Settlement{Key: "k", ID: r.ID, Cost: rapid.Int64Range(0, r.Cost+2).Draw(k.rt, "final")})
		}
		var by Attempt
		if r.Reserve > 0 {
			by = Attempt{1, uint64(len(k.finals))}
		}
		_, err := s.TakeFor(k.now, []Item{{Request: r}}, by)
		k.must(err)
	}
}

func (k *reservingKey) must(err error) {
	if err != nil {
		k.rt.Fatal(err)
	}
}

func (k *reservingKey) take(s *Store, l bucket.Limit, cost int64) {
	_, err := s.Take(k.now, 0, &bucket.Request{Key: "k", Limit: l, Cost: cost})
	k.must(err)
}

// openCost returns the tokens of a reservation, or -1 unless s has it open.
func (k *reservingKey) openCost(s *Store, id string) int64 {
	for _, r := range s.ExportReserved(k.now, 0) {
		if r.ID == id && !r.Settled && !r.Canceled {
			return r.Cost
		}
	}
	return -1
}

func (k *reservingKey) branch(s *Store) {
	k.branches++
	k.must(s.Branch(k.now, 0, k.branches))
}

func (k *reservingKey) settle(s *Store, settlements ...bucket.Settlement) (results []bucket.Settled) {
	for _, st := range settlements {
		result, err := s.Settle(k.now, 0, &st)
		k.must(err)
		results = append(results, result)
	}
	return results
}

// merge restores the copies, in order, into a new store.
func (k *reservingKey) merge(copies ...*Store) *Store {
	return k.mergeInto(storeOf(k.t, Config{Partitions: 1}), copies...)
}

func (k *reservingKey) mergeInto(merged *Store, copies ...*Store) *Store {
	for _, c := range copies {
		states, reserved := c.Export(k.now, 0), c.ExportReserved(k.now, 0)
		sameStates, sameReserved := slices.Clone(states), slices.Clone(reserved)
		k.must(merged.Restore(k.now, 0, states, reserved))
		if !slices.Equal(states, sameStates) || !slices.Equal(reserved, sameReserved) {
			k.rt.Fatal("Restore changed its arguments")
		}
	}
	return merged
}

func (k *reservingKey) debt(s *Store) (debt struct{ Counted, Waived int64 }) {
	st, _ := s.State(k.now, 0, "k")
	debt.Counted, debt.Waived = st.Debt, st.Waived
	return debt
}

// Copies of one holder, however old and in any order, merge into the newest. The settlements that
// follow, first attempts and retries alike, then have the same effect as at the holder.
func TestMergeOfOlderCopiesKeepsRefunds(t *testing.T) {
	limits := []bucket.Limit{
		{Burst: 200},
		{Burst: 200, Per: time.Hour, Window: bucket.Fixed},
		{Burst: 200, Per: time.Hour, Window: bucket.Sliding},
		{Tokens: 1, Per: time.Hour, Burst: 200},
	}
	checkMany(t, 10, func(rt *rapid.T) {
		k, l := &reservingKey{t: t, rt: rt}, rapid.SampledFrom(limits).Draw(rt, "limit")
		holder := storeOf(t, Config{Partitions: 1})
		var copies []*Store
		k.run(holder, l)
		for range rapid.IntRange(0, 2).Draw(rt, "branches") {
			k.branch(holder)
		}
		for range rapid.IntRange(2, 3).Draw(rt, "copies") {
			k.run(holder, l)
			copies = append(copies, k.merge(holder))
		}
		copies = append(copies, rapid.SampledFrom(copies).Draw(rt, "repeated"))
		merged := k.merge(rapid.Permutation(copies).Draw(rt, "order")...)
		if diff := cmp.Diff(k.debt(holder), k.debt(merged)); diff != "" {
			rt.Fatalf("after the merge (-holder +merged):\n%s", diff)
		}
		if got, want := len(merged.Export(0, 0)), len(holder.Export(0, 0)); got != want && l.Window != bucket.Sliding {
			rt.Fatalf("the merge has %d records, want %d", got, want)
		}
		if diff := cmp.Diff(k.settle(holder, k.finals...), k.settle(merged, k.finals...)); diff != "" {
			rt.Fatalf("results of the settlements (-holder +merged):\n%s", diff)
		}
		if diff := cmp.Diff(k.debt(holder), k.debt(merged)); diff != "" {
			rt.Fatalf("after all settlements (-holder +merged):\n%s", diff)
		}
	})
}

// A failover starts a branch from some copies of the failed holder, and the others arrive while the
// successor serves. It ends up as if the holder had served those requests.
func TestLateCopiesKeepRefundsAcrossBranches(t *testing.T) {
	limits := []bucket.Limit{{Burst: 1000}, {Burst: 1000, Per: time.Hour, Window: bucket.Fixed}, {Tokens: 1, Per: time.Hour, Burst: 1000}}
	checkMany(t, 10, func(rt *rapid.T) {
		l := rapid.SampledFrom(limits).Draw(rt, "limit")
		k, holder := &reservingKey{t: t, rt: rt}, storeOf(t, Config{Partitions: 1})
		k.branch(holder)
		var copies []*Store
		for range 3 {
			k.run(holder, l)
			copies = append(copies, k.merge(holder))
		}
		copies = rapid.Permutation(copies).Draw(rt, "order")
		successor := k.merge(copies[:rapid.IntRange(1, 2).Draw(rt, "in time")]...)
		k.branch(successor)
		for _, c := range copies {
			if l.Tokens == 0 { // the spend of a rate does not add up
				cost := rapid.Int64Range(0, 30).Draw(rt, "spent")
				k.take(successor, l, cost)
				k.take(holder, l, cost)
			}
			for _, st := range k.finals {
				if st.Cost <= k.openCost(successor, st.ID) && st.Cost <= k.openCost(holder, st.ID) && rapid.Bool().Draw(rt, "settles") {
					k.settle(successor, st)
					k.settle(holder, st)
				}
			}
			k.mergeInto(successor, c)
		}
		if diff := cmp.Diff(k.debt(holder), k.debt(successor)); diff != "" {
			rt.Fatalf("after the merges (-want +got):\n%s", diff)
		}
		if states := successor.Export(0, 0); l.Tokens > 0 && len(states) > 2 {
			rt.Fatalf("a rate has shares: %+v", states)
		}
	})
}

// Both sides of a split admit and settle. Whichever imports the other, no refund counts twice, and
// none is lost if the importer is the side that made it.
func TestSplitCountsEachRefundOnce(t *testing.T) {
	checkMany(t, 10, func(rt *rapid.T) {
		l := bucket.Limit{Burst: 1000}
		k, first := &reservingKey{t: t, rt: rt}, storeOf(t, Config{Partitions: 1})
		k.branch(first)
		k.run(first, l)
		other := k.merge(first)
		sides := []*Store{first, other}
		if rapid.Bool().Draw(rt, "branches first") {
			k.branch(first)
			k.take(first, l, 100) // more than it refunds, because a merge ignores negative shares
		}
		k.run(first, l)
		for _, s := range rapid.Permutation(sides).Draw(rt, "order") {
			k.branch(s)
		}
		spent := rapid.Int64Range(0, 30).Draw(rt, "spent")
		k.take(other, l, spent)
		want := k.debt(first).Counted + spent
		if got := k.debt(k.merge(other, first)).Counted; got < want {
			rt.Errorf("the other side owes %d, want at least %d", got, want)
		}
		if got := k.debt(k.mergeInto(first, other)).Counted; got != want {
			rt.Errorf("the side that settled owes %d, want %d", got, want)
		}
	})
}

// A copy that learns of settlements in a merge refunds what it would have refunded for the settlements
// themselves, also after refill and a smaller burst, and whichever of the two copies is imported.
func TestMergeRefundsLikeSettlement(t *testing.T) {
	large, small := bucket.Limit{Tokens: 1, Per: time.Second, Burst: 200}, bucket.Limit{Tokens: 1, Per: time.Second, Burst: 20}
	checkMany(t, 10, func(rt *rapid.T) {
		k, s := &reservingKey{t: t, rt: rt}, storeOf(t, Config{Partitions: 1})
		for _, l := range []bucket.Limit{large, large, rapid.SampledFrom([]bucket.Limit{large, small}).Draw(rt, "last")} {
			k.now += bucket.Instant(rapid.IntRange(0, 30).Draw(rt, "pause")) * second
			k.run(s, l)
		}
		open, settled := k.merge(s), k.merge(s)
		for _, st := range k.finals {
			if st.Cost <= k.openCost(settled, st.ID) && rapid.Bool().Draw(rt, "is settled") {
				k.settle(settled, st)
			}
		}
		shuffled := rapid.Permutation(open.ExportReserved(k.now, 0)).Draw(rt, "order")
		_, shuffled = (&refundExchange{store: settled, now: k.now}).run(open.Export(k.now, 0), shuffled)
		for _, want := range settled.ExportReserved(k.now, 0) { // later settlements must refund the same, too
			i := slices.IndexFunc(shuffled, func(r Reserved) bool { return r.ID == want.ID })
			if got := shuffled[i]; want.MaxRefund > 0 && want.kind() != kindHold && (got.MaxRefund != want.MaxRefund || got.Debt != want.Debt) {
				rt.Fatalf("after the refunds, the incoming reservation is %+v, want %+v", got, want)
			}
		}
		for name, merged := range map[string]*Store{"imported": k.merge(settled, open), "local": k.merge(open, settled)} {
			if diff := cmp.Diff(k.debt(settled), k.debt(merged)); diff != "" {
				rt.Fatalf("with the open reservations %s (-settled +merged):\n%s", name, diff)
			}
		}
	})
}

// A merge refunds a reservation once, and only for a valid record of the same round.
func TestMergeRefundsOnlyWhatWasSettled(t *testing.T) {
	quota := bucket.Limit{Burst: 100}
	for _, tt := range []struct {
		name          string
		isSettledHere bool
		edit          func([]Reserved) []Reserved
		left          int64
	}{
		{"incoming settlement", false, slices.Clone[[]Reserved], 74},
		{"incoming settlement twice", false, func(r []Reserved) []Reserved { return append(r, r...) }, 74},
		{"incoming reservation twice", true, func(r []Reserved) []Reserved { return append(r, r...) }, 74},
		{"reservation of a later round", true, func(r []Reserved) []Reserved { r[0].Round++; return r }, 70},
		{"reservation of another state", true, func(r []Reserved) []Reserved { r[0].Debt--; return r }, 70},
		{"reservation under another limit", true, func(r []Reserved) []Reserved { r[0].Limit.Burst++; return r }, 70},
		{"cancellation, of which this may be a retry", false, func(r []Reserved) []Reserved {
			r[0].Settled, r[0].Canceled, r[0].Charged = false, true, 0
			return r
		}, 70},
		{"negative final cost", false, func(r []Reserved) []Reserved { r[0].Charged = -5; return r }, 70},
	} {
		here, there := storeOf(t, Config{Partitions: 1}), storeOf(t, Config{Partitions: 1})
		for _, s := range []*Store{here, there} {
			reserve(t, s, 0, quota, 10, "r", time.Hour)
			if (s == here) == tt.isSettledHere {
				settle(t, s, 0, "r", 6)
			} else { // so that the larger debt is this copy's
				reserve(t, s, 0, quota, 20, "later", time.Hour)
			}
		}
		reserved := slices.DeleteFunc(there.ExportReserved(0, 0), func(r Reserved) bool { return r.ID != "r" })
		_ = here.Restore(0, 0, there.Export(0, 0), tt.edit(reserved)) // one case is invalid
		if left := level(t, here, 0, quota); left != tt.left {
			t.Errorf("%s: %d are left, want %d", tt.name, left, tt.left)
		}
	}
}

func TestRestoreAndBranchNeedExistingPartition(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	reserved := []Reserved{{Key: "k", ID: "r", Limit: bucket.Limit{Burst: 10}, Cost: 1, Round: 1, Left: time.Hour}}
	for _, part := range []int{-1, 1 << 20} {
		for _, err := range []error{s.Restore(0, part, nil, reserved), s.Branch(0, part, 2)} {
			if !errors.Is(err, ErrMoved) {
				t.Errorf("partition %d: got %v, want ErrMoved", part, err)
			}
		}
	}
}

// An old copy's settled round says nothing of the branch on which a later round is settled.
func TestRefundAfterReusedIDCountsOnce(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		k, holder := &reservingKey{t: t, rt: rt}, storeOf(t, Config{Partitions: 1})
		r, spent := &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 100}, Cost: 10, ID: "r", Reserve: time.Hour}, rapid.Int64Range(1, 20).Draw(rt, "spent")
		k.branch(holder)
		k.take(holder, r.Limit, 1)
		_, err := holder.TakeFor(0, []Item{{Request: r}}, Attempt{1, 1})
		k.must(errors.Join(err, holder.Cancel(0, 0, r, Attempt{1, 1})))
		states, earlier := holder.Export(0, 0), holder.ExportReserved(0, 0)
		earlier[0].Settled, earlier[0].Canceled = true, false // as after a free call whose ID has expired
		reserve(t, holder, 0, r.Limit, r.Cost, r.ID, r.Reserve)
		successor := k.merge(holder)
		k.take(holder, r.Limit, spent)
		k.branch(successor)
		k.must(successor.Restore(0, 0, states, earlier))
		k.settle(successor, bucket.Settlement{Key: "k", ID: r.ID, Cost: 4})
		if got := k.debt(k.mergeInto(successor, holder)).Counted; got != 1+4+spent {
			rt.Errorf("the key owes %d, want %d", got, 1+4+spent)
		}
	})
}
