package bucket

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// A reservingKey draws requests for key "k", and remembers their reservations.
type reservingKey struct {
	t      *testing.T
	rt     *rapid.T
	now    Instant
	limit  Limit
	finals []Settlement // of each reservation, drawn when it is made

	branches uint64 // the last number used
}

// run sends s some takes, reservations, settlements and rollbacks. Their limits are among the given ones.
func (k *reservingKey) run(s *Store, limits ...Limit) {
	for range rapid.IntRange(0, 12).Draw(k.rt, "steps") {
		step := rapid.SampledFrom([]string{"take", "reserve", "reserve", "settle", "settle", "cancel"}).Draw(k.rt, "step")
		if step == "settle" && len(k.finals) > 0 {
			k.settle(s, rapid.SampledFrom(k.finals).Draw(k.rt, "settlement"))
			continue
		}
		if step == "cancel" && len(k.finals) > 0 {
			n := rapid.IntRange(0, len(k.finals)-1).Draw(k.rt, "canceled")
			k.must(s.Cancel(k.now, 0, &Request{Key: "k", Limit: k.limit, ID: k.finals[n].ID}, Attempt{1, uint64(n + 1)}))
			continue
		}
		k.limit = rapid.SampledFrom(limits).Draw(k.rt, "limit")
		r := &Request{Key: "k", Limit: k.limit, Cost: rapid.Int64Range(1, 20).Draw(k.rt, "cost")}
		if step == "reserve" {
			r.ID, r.Reserve = fmt.Sprint(len(k.finals)), time.Hour
			k.finals = append(k.finals, Settlement{Key: "k", ID: r.ID, Cost: rapid.Int64Range(0, r.Cost+2).Draw(k.rt, "final")})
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

func (k *reservingKey) branch(s *Store) {
	k.branches++
	k.must(s.Branch(k.now, 0, k.branches))
}

func (k *reservingKey) settle(s *Store, settlements ...Settlement) {
	for _, st := range settlements {
		_, err := s.Settle(k.now, 0, &st)
		k.must(err)
	}
}

// merge restores the copies, in order, into a new store.
func (k *reservingKey) merge(copies ...*Store) *Store {
	return k.mergeInto(storeOf(k.t, StoreConfig{Partitions: 1}), copies...)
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
	limits := []Limit{
		{Burst: 200},
		{Burst: 200, Per: time.Hour, Window: Fixed},
		{Burst: 200, Per: time.Hour, Window: Sliding},
		{Tokens: 1, Per: time.Hour, Burst: 200},
	}
	checkMany(t, 10, func(rt *rapid.T) {
		k, l := &reservingKey{t: t, rt: rt}, rapid.SampledFrom(limits).Draw(rt, "limit")
		holder := storeOf(t, StoreConfig{Partitions: 1})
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
		k.settle(holder, k.finals...)
		k.settle(merged, k.finals...)
		if diff := cmp.Diff(k.debt(holder), k.debt(merged)); diff != "" {
			rt.Fatalf("after all settlements (-holder +merged):\n%s", diff)
		}
	})
}

// A failover starts a branch from some copies of the failed holder, and the others arrive later. The
// result is the holder's spend plus the successor's.
func TestLateCopiesKeepRefundsAcrossBranches(t *testing.T) {
	checkMany(t, 10, func(rt *rapid.T) {
		l := rapid.SampledFrom([]Limit{{Burst: 1000}, {Burst: 1000, Per: time.Hour, Window: Fixed}}).Draw(rt, "limit")
		k, holder := &reservingKey{t: t, rt: rt}, storeOf(t, StoreConfig{Partitions: 1})
		k.branch(holder)
		var copies []*Store
		for range 3 {
			k.run(holder, l)
			copies = append(copies, k.merge(holder))
		}
		copies = rapid.Permutation(copies).Draw(rt, "order")
		successor := k.merge(copies[:rapid.IntRange(1, 2).Draw(rt, "in time")]...)
		k.branch(successor)
		spent := &Request{Key: "k", Limit: l, Cost: rapid.Int64Range(0, 30).Draw(rt, "spent")}
		for _, s := range []*Store{successor, holder} { // the holder is the reference
			_, err := s.Take(0, 0, spent)
			k.must(err)
		}
		k.mergeInto(successor, copies...)
		if diff := cmp.Diff(k.debt(holder), k.debt(successor)); diff != "" {
			rt.Fatalf("after the merge (-want +got):\n%s", diff)
		}
	})
}

// Both sides of a split admit and settle. Whichever imports the other, no refund counts twice, and
// none is lost if the importer is the side that made it.
func TestSplitCountsEachRefundOnce(t *testing.T) {
	checkMany(t, 10, func(rt *rapid.T) {
		l := Limit{Burst: 1000}
		k, first := &reservingKey{t: t, rt: rt}, storeOf(t, StoreConfig{Partitions: 1})
		take := func(s *Store, cost int64) {
			_, err := s.Take(0, 0, &Request{Key: "k", Limit: l, Cost: cost})
			k.must(err)
		}
		k.branch(first)
		k.run(first, l)
		other := k.merge(first)
		sides := []*Store{first, other}
		if rapid.Bool().Draw(rt, "branches first") {
			k.branch(first)
			take(first, 100) // more than it refunds, because a merge ignores negative shares
		}
		k.run(first, l)
		for _, s := range rapid.Permutation(sides).Draw(rt, "order") {
			k.branch(s)
		}
		spent := rapid.Int64Range(0, 30).Draw(rt, "spent")
		take(other, spent)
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
	large, small := Limit{Tokens: 1, Per: time.Second, Burst: 200}, Limit{Tokens: 1, Per: time.Second, Burst: 20}
	checkMany(t, 10, func(rt *rapid.T) {
		k, s := &reservingKey{t: t, rt: rt}, storeOf(t, StoreConfig{Partitions: 1})
		for _, l := range []Limit{large, large, rapid.SampledFrom([]Limit{large, small}).Draw(rt, "last")} {
			k.now += Instant(rapid.IntRange(0, 30).Draw(rt, "pause")) * second
			k.run(s, l)
		}
		open, settled := k.merge(s), k.merge(s)
		for _, st := range k.finals {
			if rapid.Bool().Draw(rt, "is settled") {
				k.settle(settled, st)
			}
		}
		for name, merged := range map[string]*Store{"imported": k.merge(settled, open), "local": k.merge(open, settled)} {
			if diff := cmp.Diff(k.debt(settled), k.debt(merged)); diff != "" {
				rt.Fatalf("with the open reservations %s (-settled +merged):\n%s", name, diff)
			}
		}
	})
}
