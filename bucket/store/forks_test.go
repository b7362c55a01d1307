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

func (c *branchCopy) fork(number uint64) {
	parent := c.BranchOf(0)
	c.must(c.Branch(0, 0, number))
	ForksOf(c.Store, 0).Add(0, Fork{Branch: number, Parent: parent, Others: []Process{{}}, Deadline: 1})
}

// endSome ends any of the branches, and reports whether there was one.
func (c *branchCopy) endSome() bool {
	forks := ForksOf(c.Store, 0)
	return forks.End(0, slices.DeleteFunc(forks.All(0), func(Fork) bool { return rapid.IntRange(0, 3).Draw(c.t, "stays") == 3 })) > 0
}

func (c *branchCopy) clone() *branchCopy {
	clone := newBranchCopy(c.t)
	clone.restore(c)
	return clone
}

func (c *branchCopy) expectExact(what string) {
	if got, want := c.debts(); got != want {
		c.t.Fatalf("%s has the debt %d, want %d", what, got, want)
	}
}

// However wrong the evidence was, ending branches makes no charge count twice.
func TestEndedBranchesCountNoChargeTwice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		copies, branch := []*branchCopy{newBranchCopy(t)}, uint64(Trunk)
		copies[0].must(copies[0].Branch(0, 0, branch))
		for step := range rapid.IntRange(1, 60).Draw(t, "steps") {
			c, other := rapid.SampledFrom(copies).Draw(t, "copy"), rapid.SampledFrom(copies).Draw(t, "other")
			switch rapid.IntRange(0, 4).Draw(t, "action") {
			case 0:
				copies = append(copies, c.clone())
			case 1, 2:
				branch++
				c.fork(branch)
				c.spend(step, rapid.Int64Range(1, 100).Draw(t, "cost"))
			case 3:
				c.endSome()
			default:
				c.restore(other)
			}
			if got, want := c.debts(); got > want {
				t.Fatalf("the debt is %d, want at most %d", got, want)
			}
		}
	})
}

// A holder may end its branches at any time if the other sides have branched too. Its replica follows
// by changes alone, and either then merges exactly with every earlier copy and every other side.
func TestEndedBranchesLoseNoChargeOfOtherBranches(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		holder, charges, branch := newBranchCopy(t), 0, uint64(Trunk)
		spend := func(c *branchCopy) {
			charges++
			c.spend(charges, rapid.Int64Range(1, 100).Draw(t, "cost"))
		}
		holder.must(holder.Branch(0, 0, branch))
		spend(holder)
		replica, others := holder.clone(), []*branchCopy{}
		for range rapid.IntRange(1, 12).Draw(t, "steps") {
			others = append(others, holder.clone())
			switch action := rapid.IntRange(0, 2).Draw(t, "action"); {
			case action == 0 && branch < maxShares-1:
				other := others[len(others)-1]
				branch += 2
				numbers := rapid.Permutation([]uint64{branch - 1, branch}).Draw(t, "numbers")
				holder.fork(numbers[0])
				other.fork(numbers[1])
				spend(other)
			case action == 1:
				holder.endSome()
			default:
				spend(holder)
				st, _ := holder.State(0, 0, "team")
				lineage := holder.Lineage(0)
				replica.must(replica.Follow(0, 0, slices.Concat(lineage.Shares(0, &st), lineage.Branches(), []State{st})))
				replica.charges = holder.clone().charges
			}
		}
		for what, c := range map[string]*branchCopy{"the holder": holder, "the replica": replica} {
			for _, other := range append(others, holder, replica) {
				forward, backward := c.clone(), other.clone()
				forward.restore(other)
				backward.restore(c)
				forward.expectExact(what)
				backward.expectExact("a copy merged with " + what)
			}
		}
	})
}

func TestEndedBranchesLeaveBoundedRecords(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := newBranchCopy(t)
		c.must(c.Branch(0, 0, Trunk))
		c.spend(0, 1)
		old, oldAt := c.clone(), rapid.IntRange(1, 20).Draw(t, "copied at")
		for i := 1; i <= 20; i++ {
			forks := ForksOf(c.Store, 0)
			c.fork(forks.LastBranch(0) + 1)
			c.spend(i, 1)
			if i == oldAt {
				old = c.clone()
			}
			if ended := forks.End(0, forks.All(0)); ended != 1 || c.Len(0) != 3 || c.Stats().MergeRecords != 0 || HasForks(c.Store) {
				t.Fatalf("%d branches have ended, and left %v", ended, c.Export(0, 0))
			}
		}
		c.restore(old)
		c.expectExact("the holder")
		if ended := endedIn(c.Export(0, 0)); len(ended) != maxEnded {
			t.Fatalf("the ended branches are %v", ended)
		}
	})
}

func TestJoiningEndedBranchesSparesOpenOnes(t *testing.T) {
	got := endedBranches{{2, 2, 1}, {5, 5, 3}, {7, 7, 3}, {9, 9, 3}}.with(endedRange{11, 11, 3}, endedRange{5, 5, 3})
	if diff := cmp.Diff(endedBranches{{2, 2, 1}, {5, 7, 3}, {9, 9, 3}, {11, 11, 3}}, got, cmp.AllowUnexported(endedRange{})); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// The other side of fork 3 may spend on branch 1, so the partition must not return to it.
func TestNoBranchEndsIntoOneThatOthersUse(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	spendBudget(t, s, 0, dailyBudget(5))
	noErrors(t, s.Branch(0, 0, 4))
	forks, over := ForksOf(s, 0), Fork{Branch: 4, Parent: Trunk, Others: []Process{{}}, Deadline: 1}
	shared := Fork{Branch: 3, Parent: Trunk, Others: []Process{{}}}
	forks.Add(0, over)
	forks.Add(0, shared)
	if ended := forks.End(0, []Fork{over}); ended != 0 || s.BranchOf(0) != 4 {
		t.Errorf("%d branches have ended, and the partition is on %d", ended, s.BranchOf(0))
	}
	if ended := forks.End(0, []Fork{over, shared}); ended != 2 || s.BranchOf(0) != Trunk {
		t.Errorf("%d branches have ended, and the partition is on %d; want both", ended, s.BranchOf(0))
	}
}

// Merge records take room from new quotas only, and give it back when their branch ends.
func TestMergeRecordsCountTowardMaxKeys(t *testing.T) {
	const maxKeys, maxQuotas = 160, 150
	for _, quotas := range []int{50, 100} {
		s := storeOf(t, Config{Partitions: 1, MaxKeys: maxKeys})
		fill := func(prefix, limit string, count int) (admitted int) {
			for i := range count {
				r := &bucket.Request{Key: fmt.Sprint(prefix, i), Limit: bucket.MustParseLimit(limit), Cost: 1, Durability: bucket.Async}
				if _, err := s.Take(0, 0, r); !errors.Is(err, bucket.ErrFull) {
					noErrors(t, err)
					admitted++
				}
			}
			return admitted
		}
		fill("old", "quota 9", quotas)
		noErrors(t, s.Branch(0, 0, 2))
		forks := ForksOf(s, 0)
		forks.Add(0, Fork{Branch: 2, Parent: Trunk, Others: []Process{{}}})
		added := fill("new", "quota 9", maxKeys)
		if got, want := s.Stats(), max(maxQuotas-2*quotas, 0); added != want || got.Evicted > 0 || got.MergeRecords != quotas || !IsCrowded(s) {
			t.Errorf("%d new quotas fit beside %d, want %d: %+v", added, quotas, want, got)
		}
		if rates, got := fill("ip", "1/h", maxKeys), s.Stats(); rates != maxKeys || got.Keys != quotas+added+maxKeys-maxQuotas {
			t.Errorf("%d of %d rate keys were admitted: %+v", rates, maxKeys, got)
		}
		noErrors(t, s.Import(0, 0, []State{{Key: "moved", Limit: bucket.Limit{Burst: 9}, Debt: 1}}))
		forks.End(0, forks.All(0))
		if got, want := fill("later", "quota 9", maxQuotas-quotas-added-1), maxQuotas-quotas-added-1; got != want {
			t.Errorf("%d quotas fit after the branch, want %d", got, want)
		}
		for i := range quotas {
			if _, isKept := s.State(0, 0, fmt.Sprint("old", i)); !isKept {
				t.Errorf("quota %d was evicted", i)
			}
		}
		noErrors(t, s.checkInvariants())
	}
}

// The other side has the reservation open, on the branch into which the settlement's has been folded.
func TestSettlementOnEndedBranchKeepsItsRefund(t *testing.T) {
	quota := bucket.Limit{Burst: 1000}
	for _, isReversed := range []bool{false, true} {
		s, other := storeOf(t, Config{Partitions: 1}), storeOf(t, Config{Partitions: 1})
		noErrors(t, s.Branch(0, 0, Trunk))
		spendBudget(t, s, 0, &bucket.Request{Key: "k", Limit: quota, Cost: 100, ID: "call", Reserve: time.Minute})
		noErrors(t, other.Restore(0, 0, s.Export(0, 0), s.ExportReserved(0, 0)), other.Branch(0, 0, 3), s.Branch(0, 0, 2))
		spendBudget(t, other, 0, &bucket.Request{Key: "k", Limit: quota, Cost: 7})
		_, err := s.Settle(0, 0, &bucket.Settlement{Key: "k", ID: "call", Cost: 40})
		noErrors(t, err, s.Branch(0, 0, 4))
		ForksOf(s, 0).End(0, []Fork{{Branch: 2, Parent: Trunk}})
		if isReversed {
			s, other = other, s
		}
		noErrors(t, s.Restore(0, 0, other.Export(0, 0), other.ExportReserved(0, 0)))
		if st, _ := s.State(0, 0, "k"); st.Debt != 47 {
			t.Errorf("the debt is %d, want 47; reversed: %t", st.Debt, isReversed)
		}
	}
}
