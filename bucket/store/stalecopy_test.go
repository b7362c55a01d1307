package store

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
)

// These tests merge a holder's copy with a stale one, which still has a reservation open. A failover
// does that if the holder crashes while it changes heirs. So does the return of a holder that was
// lost together with its heir, if the failover found only an outdated copy.

// A reservedKey is key "k" under one limit, with a sync reservation "r" of 10 tokens.
type reservedKey struct {
	t     *testing.T
	limit bucket.Limit
}

func (k reservedKey) must(err error) {
	k.t.Helper()
	if err != nil {
		k.t.Fatal(err)
	}
}

func (k reservedKey) request() *bucket.Request {
	return &bucket.Request{Key: "k", Limit: k.limit, Cost: 10, ID: "r", Reserve: time.Hour, Durability: bucket.Sync}
}

// start returns a holder that has spent the given tokens, and then made the reservation in attempt 1.
func (k reservedKey) start(spent int64) *Store {
	s := storeOf(k.t, Config{Partitions: 1})
	k.must(s.Branch(0, 0, Trunk))
	k.spend(s, spent)
	k.reserve(s, 1)
	return s
}

func (k reservedKey) spend(s *Store, cost int64) {
	_, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: k.limit, Cost: cost})
	k.must(err)
}

func (k reservedKey) reserve(s *Store, attempt uint64) {
	_, err := s.TakeFor(0, []Item{{Request: k.request()}}, Attempt{1, attempt})
	k.must(err)
}

func (k reservedKey) rollBack(s *Store, attempt uint64) {
	k.must(s.Cancel(0, 0, k.request(), Attempt{1, attempt}))
}

func (k reservedKey) settle(s *Store, cost int64) { settle(k.t, s, 0, "r", cost) }

// merge restores the copies, in order, into a new store.
func (k reservedKey) merge(copies ...*Store) *Store {
	s := storeOf(k.t, Config{Partitions: 1})
	for _, c := range copies {
		k.must(errors.Join(s.Restore(0, 0, c.Export(0, 0), c.ExportReserved(0, 0)), s.ImportIDs(0, 0, c.ExportIDs(0, 0))))
	}
	return s
}

// eachMerge checks the merges of two copies, in both orders.
func (k reservedKey) eachMerge(a, b *Store, check func(merged *Store)) {
	check(k.merge(a, b))
	check(k.merge(b, a))
}

func (k reservedKey) debt(s *Store) int64 { return k.limit.Burst - level(k.t, s, 0, k.limit) }

func (k reservedKey) expectDebt(s *Store, want int64, when string) {
	k.t.Helper()
	if got := k.debt(s); got != want {
		k.t.Errorf("%s: the key owes %d, want %d", when, got, want)
	}
}

func eachReservedKey(t *testing.T, test func(k reservedKey)) {
	for _, limit := range []string{"quota 100", "quota 100 per day", "1/h burst 100"} {
		t.Run(limit, func(t *testing.T) { test(reservedKey{t, mustParse(t, limit)}) })
	}
}

// No heir confirms a rollback, so its sender repeats it at the next holder.
func TestRepeatedRollbackRefundsAfterMerge(t *testing.T) {
	eachReservedKey(t, func(k reservedKey) {
		for _, spent := range []struct{ before, after int64 }{{0, 0}, {3, 0}, {3, 4}, {3, 10}, {0, 25}} {
			for _, isRetried := range []bool{false, true} {
				holder := k.start(spent.before)
				stale := k.merge(holder)
				k.rollBack(holder, 1)
				if isRetried {
					k.reserve(holder, 2)
					k.rollBack(holder, 2)
				}
				k.spend(holder, spent.after)
				k.eachMerge(holder, stale, func(s *Store) {
					k.rollBack(s, 1)
					k.rollBack(s, 1)
					k.expectDebt(s, spent.before+spent.after, fmt.Sprintf("%+v, after the rollback", spent))
					k.reserve(s, 3)
					k.rollBack(s, 1)
					k.settle(s, 4)
					k.expectDebt(s, spent.before+spent.after+4, fmt.Sprintf("%+v, after a retry", spent))
				})
			}
		}
	})
}

func TestRetryMayOvertakeRepeatedRollback(t *testing.T) {
	eachReservedKey(t, func(k reservedKey) {
		holder := k.start(3)
		stale := k.merge(holder)
		k.rollBack(holder, 1)
		k.eachMerge(holder, stale, func(s *Store) {
			k.reserve(s, 2)
			k.rollBack(s, 1)
			k.expectDebt(s, 3+10, "after the rollback")
			k.settle(s, 4)
			k.expectDebt(s, 3+4, "after the settlement")
		})
	})
}

// The merge alone must not refund a rollback. It cannot tell a stale copy from one that has admitted
// a retry with the same reservation. So without a repeat, the key stays short by that reservation.
func TestRollbackInOneCopyNeverFreesAdmittedRetry(t *testing.T) {
	eachReservedKey(t, func(k reservedKey) {
		holder := k.start(3)
		stale, joined, independent := k.merge(holder), k.merge(holder), k.start(3)
		k.reserve(joined, 2)
		k.rollBack(holder, 1)
		k.eachMerge(holder, stale, func(s *Store) {
			if got := k.debt(s); got < 3 || got > 3+10 {
				k.t.Errorf("without a repeat, the key owes %d, want 3 and at most the reservation", got)
			}
		})
		k.eachMerge(holder, joined, func(s *Store) {
			k.rollBack(s, 1)
			k.expectDebt(s, 3+10, "with a retry that shares the charge")
		})
		holder = k.start(3)
		k.rollBack(holder, 1)
		k.rollBack(independent, 1)
		k.reserve(independent, 2)
		k.eachMerge(holder, independent, func(s *Store) {
			k.rollBack(s, 1)
			k.expectDebt(s, 3+10, "with a retry that has its own charge")
		})
	})
}

func TestSettlementBeforeBranchKeepsRefund(t *testing.T) {
	k := reservedKey{t, mustParse(t, "quota 100")}
	for _, branch := range []struct{ holder, stale uint64 }{{2, 0}, {2, 3}, {3, 2}} {
		holder := k.start(2)
		reserve(t, holder, 0, k.limit, 5, "settled in both", time.Hour)
		settle(t, holder, 0, "settled in both", 1)
		stale := k.merge(holder)
		k.settle(holder, 4)
		k.must(errors.Join(holder.Branch(0, 0, branch.holder), stale.Branch(0, 0, branch.stale)))
		k.spend(holder, 20)
		want := int64(3 + 4 + 20)
		if branch.stale != 0 {
			k.spend(stale, 7)
			want += 7
		}
		k.eachMerge(holder, stale, func(s *Store) {
			k.expectDebt(s, want, fmt.Sprintf("on the branches %+v", branch))
			k.expectDebt(k.merge(s, stale, holder), want, fmt.Sprintf("on the branches %+v, merged again", branch))
		})
	}
}

// A copy has no record of a share that is 0. Here that is a refund, and as much new spend. The stale
// copies are from before the refund, and from between the two.
func TestRefundInEmptyShareCountsOnce(t *testing.T) {
	k := reservedKey{t, mustParse(t, "quota 100")}
	holder := k.start(3)
	stale := k.merge(holder)
	k.must(holder.Branch(0, 0, 2))
	k.settle(holder, 4)
	refunded := k.merge(holder)
	k.spend(holder, 6)
	k.must(errors.Join(holder.Branch(0, 0, 3), stale.Branch(0, 0, 4)))
	k.eachMerge(holder, stale, func(s *Store) { k.expectDebt(s, 3+4+6, "with the open reservation") })
	k.eachMerge(holder, refunded, func(s *Store) { k.expectDebt(s, 3+4+6, "with the negative share") })
}

// No record says on which branch a rollback was, and the holder has none of its empty share.
func TestNegativeShareDoesNotOutliveEmptyOne(t *testing.T) {
	k := reservedKey{t, mustParse(t, "quota 100")}
	holder := k.start(3)
	k.must(holder.Branch(0, 0, 2))
	k.rollBack(holder, 1)
	stale := k.merge(holder)
	k.spend(holder, 10)
	k.must(holder.Branch(0, 0, 3))
	k.eachMerge(stale, holder, func(s *Store) { k.expectDebt(s, 3+10, "after the merge") })
}

// The other side has a later branch, so its missing share counts as 0, less the settlement that it lacks.
func TestSettlementInNegativeShareKeepsRefund(t *testing.T) {
	k := reservedKey{t, mustParse(t, "quota 100")}
	holder := k.start(3)
	other := k.merge(holder)
	k.must(errors.Join(holder.Branch(0, 0, 2), other.Branch(0, 0, 3)))
	k.settle(holder, 4)
	k.spend(other, 7)
	k.eachMerge(holder, other, func(s *Store) {
		k.expectDebt(s, 3+4+7, "after the merge")
		k.expectDebt(k.merge(s, other, holder), 3+4+7, "merged again")
	})
}

// A merge sees each branch's net spend, not the refunds in it. So if both copies have refunded one
// charge, each on its own branch, the sum may count that refund twice, or not at all.
func TestSameRefundOnTwoBranchesCountsAtMostTwice(t *testing.T) {
	k := reservedKey{t, mustParse(t, "quota 100")}
	for name, refund := range map[string]func(*Store){
		"settlement": func(s *Store) { k.settle(s, 0) },
		"rollback":   func(s *Store) { k.rollBack(s, 1) },
	} {
		for _, spent := range []struct{ holder, successor int64 }{{0, 0}, {4, 0}, {20, 0}, {0, 15}, {20, 15}} {
			holder := k.start(3)
			successor := k.merge(holder)
			refund(holder)
			k.spend(holder, spent.holder)
			k.must(successor.Branch(0, 0, 2))
			refund(successor)
			k.spend(successor, spent.successor)
			want := 3 + spent.holder + spent.successor
			k.eachMerge(successor, holder, func(s *Store) {
				for _, got := range []int64{k.debt(s), k.debt(k.merge(s, holder, successor))} {
					if got < want-10 || got > want+10 {
						t.Errorf("%s, %+v: the key owes %d, want %d give or take the refund of 10", name, spent, got, want)
					}
				}
			})
		}
	}
}

// Older releases do not send the branch of a settlement, nor the refunds of an ID's earlier rounds.
// The key is then short by at most that refund.
func TestSettlementFromOlderReleaseNeverUndercounts(t *testing.T) {
	k := reservedKey{t, mustParse(t, "quota 100")}
	for _, isRetried := range []bool{false, true} {
		holder := k.start(3)
		stale := k.merge(holder)
		if isRetried {
			k.rollBack(holder, 1)
			k.reserve(holder, 2)
		}
		k.settle(holder, 4)
		k.must(errors.Join(holder.Branch(0, 0, 2), stale.Branch(0, 0, 3)))
		older, reserved := k.merge(), holder.ExportReserved(0, 0)
		for i := range reserved {
			reserved[i].SettledOn, reserved[i].EarlierRefund = 0, 0
		}
		k.must(older.Restore(0, 0, holder.Export(0, 0), reserved))
		k.eachMerge(older, stale, func(s *Store) {
			if got := k.debt(s); got < 3+4 || got > 3+10 {
				t.Errorf("the key owes %d, want 7 and at most the refund of 6", got)
			}
		})
	}
}

func TestReusedIDKeepsRefunds(t *testing.T) {
	eachReservedKey(t, func(k reservedKey) {
		retry := func(s *Store, attempt uint64) {
			k.rollBack(s, attempt-1)
			k.reserve(s, attempt)
		}
		reuse := func(s *Store, cost int64, attempt uint64) {
			k.settle(s, cost)
			s.ids.forget(0, "r", "k") // as if it had left the cache
			k.reserve(s, attempt)
		}
		for name, run := range map[string]func(*Store){
			"a retry":               func(s *Store) { retry(s, 2) },
			"two retries":           func(s *Store) { retry(s, 2); retry(s, 3) },
			"another call":          func(s *Store) { reuse(s, 3, 2) },
			"another call, retried": func(s *Store) { reuse(s, 3, 2); retry(s, 3) },
			"after an excess":       func(s *Store) { reuse(s, 12, 2) },
		} {
			holder := k.start(3)
			stale := k.merge(holder)
			run(holder)
			holder = k.merge(holder) // a handoff
			k.settle(holder, 2)
			k.eachMerge(holder, stale, func(s *Store) {
				k.rollBack(s, 1)
				k.expectDebt(s, k.debt(holder), name)
			})
		}
	})
}

// A copy that diverges within a branch keeps its own spend, and the final cost of its reservation,
// whatever the other copy has since done with the ID.
func TestReusedIDNeverRefundsMoreThanWasReturned(t *testing.T) {
	k := reservedKey{t, mustParse(t, "quota 100")}
	for _, first := range []int64{0, 3, 9, 10} {
		holder := k.start(0)
		other := k.merge(holder)
		k.spend(other, 50)
		k.settle(holder, first)
		holder.ids.forget(0, "r", "k")
		k.reserve(holder, 2)
		k.rollBack(holder, 2)
		k.reserve(holder, 3)
		k.settle(holder, 1)
		k.eachMerge(holder, other, func(s *Store) { k.expectDebt(s, 50+min(first+1, 10), fmt.Sprint("first settled at ", first)) })
	}
}

// Whatever a holder does after a copy was taken, a merge with that copy and
// the repeated rollbacks never leave less than the true debt.
func TestStaleCopyNeverRefundsTwice(t *testing.T) {
	k := reservedKey{t, mustParse(t, "quota 1000")}
	checkMany(t, 10, func(rt *rapid.T) {
		holder, attempt, branch, isOpen := k.start(rapid.Int64Range(0, 12).Draw(rt, "spent")), uint64(1), uint64(Trunk), true
		var rolledBack []uint64
		run := func(steps ...string) {
			for _, step := range rapid.SliceOfN(rapid.SampledFrom(steps), 0, 6).Draw(rt, "steps") {
				switch {
				case step == "spend":
					k.spend(holder, rapid.Int64Range(1, 12).Draw(rt, "cost"))
				case step == "branch" && branch < maxShares-2:
					branch++
					k.must(holder.Branch(0, 0, branch))
				case step == "roll back" && isOpen:
					k.rollBack(holder, attempt)
					rolledBack, isOpen = append(rolledBack, attempt), false
				case step == "settle" && isOpen:
					k.settle(holder, rapid.Int64Range(0, 12).Draw(rt, "final"))
					holder.ids.forget(0, "r", "k")
					isOpen = false
				case step == "reserve" && !isOpen:
					attempt, isOpen = attempt+1, true
					k.reserve(holder, attempt)
				}
			}
		}
		run("spend", "roll back", "settle", "reserve")
		run("spend", "branch", "roll back", "settle", "reserve")
		stale, own := k.merge(holder), int64(0)
		run("spend", "branch", "roll back", "settle", "reserve")
		if rapid.Bool().Draw(rt, "the stale copy serves") {
			own = rapid.Int64Range(0, 12).Draw(rt, "own")
			k.must(stale.Branch(0, 0, 100))
			k.spend(stale, own)
		}
		k.eachMerge(holder, stale, func(s *Store) {
			for _, by := range rolledBack {
				k.rollBack(s, by)
			}
			if got, want := k.debt(s), k.debt(holder)+own; got < want {
				rt.Fatalf("the key owes %d, want at least %d", got, want)
			}
		})
	})
}
