package store

import (
	"errors"
	"fmt"
	"maps"
	"testing"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A branchCopy is a partition copy with one quota, and the charges that it includes.
type branchCopy struct {
	*Store
	t       *rapid.T
	charges map[int]int64 // by their number
}

func newBranchCopy(t *rapid.T) *branchCopy {
	s, err := New(Config{Partitions: 1})
	if err != nil {
		t.Fatal(err)
	}
	return &branchCopy{Store: s, t: t, charges: map[int]int64{}}
}

func (c *branchCopy) must(err error) {
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *branchCopy) spend(number int, cost int64) {
	_, err := c.Take(0, 0, &bucket.Request{Key: "team", Limit: bucket.Limit{Burst: 1 << 40}, Cost: cost})
	c.must(err)
	c.charges[number] = cost
}

func (c *branchCopy) restore(from *branchCopy) {
	c.must(c.Restore(0, 0, from.Export(0, 0), nil))
	maps.Copy(c.charges, from.charges)
}

// debts returns the quota's debt, and the sum of the charges.
func (c *branchCopy) debts() (got, want int64) {
	for _, cost := range c.charges {
		want += cost
	}
	st, _ := c.State(0, 0, "team")
	return st.Debt, want
}

// Beyond maxShares branches, charges may be lost but never count twice.
func TestBranchesCountEachChargeOnce(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		copies, branches := []*branchCopy{newBranchCopy(t)}, uint64(Trunk)
		copies[0].must(copies[0].Branch(0, 0, branches))
		for step := range rapid.IntRange(1, 40).Draw(t, "steps") {
			c, other := rapid.SampledFrom(copies).Draw(t, "copy"), rapid.SampledFrom(copies).Draw(t, "other")
			switch rapid.IntRange(0, 2).Draw(t, "action") {
			case 0: // a replica
				c = newBranchCopy(t)
				c.restore(other)
				copies = append(copies, c)
			case 1:
				branches++
				c.must(c.Branch(0, 0, branches))
				for i := range rapid.IntRange(0, 2).Draw(t, "charges") {
					c.spend(2*step+i, rapid.Int64Range(1, 100).Draw(t, "cost"))
				}
			default:
				c.restore(other)
			}
			if got, want := c.debts(); got > want || got < want && branches <= maxShares {
				t.Fatalf("after %d branches the debt is %d, want %d", branches, got, want)
			}
		}
	})
}

// Two copies diverge for many branches, some of them without spend, and then merge back and forth.
func TestCoalescedSharesCountOnce(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		copies, branch := []*branchCopy{newBranchCopy(t), newBranchCopy(t)}, uint64(Trunk)
		for range rapid.IntRange(maxShares, maxShares+4).Draw(t, "branches") {
			c := rapid.SampledFrom(copies).Draw(t, "copy")
			branch++
			c.must(c.Branch(0, 0, branch))
			if rapid.IntRange(0, 3).Draw(t, "spends") < 3 {
				c.spend(int(branch), 1)
			}
		}
		for i := range 3 {
			c := copies[i%2]
			c.restore(copies[1-i%2])
			if got, want := c.debts(); got > want {
				t.Fatalf("the debt is %d, want at most %d", got, want)
			}
		}
	})
}

func TestSharesAreBounded(t *testing.T) {
	testtier.SkipUnderRace(t)
	rapid.Check(t, func(t *rapid.T) {
		c, old, oldAt := newBranchCopy(t), newBranchCopy(t), rapid.IntRange(0, 29).Draw(t, "copied at")
		for i := range 30 {
			c.must(c.Branch(0, 0, uint64(Trunk+i)))
			c.spend(i, rapid.Int64Range(1, 100).Draw(t, "cost"))
			if i == oldAt {
				old.restore(c)
			}
		}
		c.restore(old)
		if got, want := c.debts(); got != want || len(c.Export(0, 0)) > maxShares+1 {
			t.Fatalf("the debt is %d, want %d; there are %d records", got, want, len(c.Export(0, 0)))
		}
	})
}

func TestBranchRefundSurvivesMerge(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, old, b := newBranchCopy(t), newBranchCopy(t), newBranchCopy(t)
		returned := rapid.Int64Range(1, 999).Draw(t, "returned")
		a.must(a.Branch(0, 0, Trunk))
		a.spend(0, 1000)
		old.restore(a)
		a.must(a.Branch(0, 0, 2))
		a.must(a.Replace(0, 0, []State{{Key: "team", Limit: bucket.Limit{Burst: 1 << 40}, Debt: 1000 - returned}}))
		a.charges[1] = -returned
		b.restore(a)
		b.must(b.Branch(0, 0, 3))
		b.spend(2, 7)
		a.spend(3, 5)
		b.restore(old)
		b.restore(a)
		a.restore(b)
		for _, c := range []*branchCopy{a, b} {
			if got, want := c.debts(); got != want {
				t.Fatalf("the debt is %d, want %d", got, want)
			}
		}
	})
}

// Older releases drop the branch number. Their copy may include ours, so it merges by maximum.
func TestCopyWithoutBranchIsNotAdded(t *testing.T) {
	s, l := unknownStore(t, bucket.Limit{Burst: 1000}), bucket.Limit{Burst: 1000}
	if _, err := s.Take(0, 0, &bucket.Request{Key: "k", Limit: l, Cost: 70}); err != nil {
		t.Fatal(err)
	}
	if err := s.Restore(0, 0, []State{{Key: "k", Limit: l, Debt: 75}}, nil); err != nil {
		t.Fatal(err)
	}
	if st, _ := s.State(0, 0, "k"); st.Debt != 75 {
		t.Errorf("the debt is %d, want 75", st.Debt)
	}
}

// Gateway records encode names and times, so merges must not add them. Shares do not count against LimitKeys.
func TestBranchesLeaveOtherRecordsAlone(t *testing.T) {
	s, err := New(Config{Partitions: 1, LimitKeys: 100})
	if err != nil {
		t.Fatal(err)
	}
	const cell = "noria/object/x/known"
	take := func(key string) {
		if _, err := s.Take(0, 0, &bucket.Request{Key: key, Limit: bucket.Limit{Burst: 1000}, Cost: 6}); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 70 {
		take(fmt.Sprint("k", i))
		if i == 59 {
			err = s.Branch(0, 0, 20)
		}
	}
	take(cell)
	other := []State{numberState(branchKey, 10), {Key: cell, Limit: bucket.Limit{Burst: 1000}, Debt: 6}}
	if err := errors.Join(err, s.Restore(0, 0, other, nil)); err != nil {
		t.Fatal(err)
	}
	if st, _ := s.State(0, 0, cell); st.Debt != 6 {
		t.Errorf("the record has %d, want 6", st.Debt)
	}
	if got := s.Stats(); got.Shared > 0 || got.Keys != 71 {
		t.Errorf("%d keys count, and %d share a bucket; want 71 and 0", got.Keys, got.Shared)
	}
}

// Debt that cold starts assumed keeps a quota closed through any merges, and is never taken for spend.
func TestAssumedDebtIsNotSummed(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		all, isAssumed := make([]*branchCopy, 4), make([]bool, 4)
		branch := uint64(Trunk)
		startBranch := func(c *branchCopy) {
			branch++
			c.must(c.Branch(0, 0, branch))
		}
		for i := range all {
			c := newBranchCopy(t)
			all[i], isAssumed[i] = c, rapid.Bool().Draw(t, "cold")
			startBranch(c)
			if !isAssumed[i] {
				c.spend(i, 1<<i)
				continue
			}
			c.SetCold(0, 0, true)
			_, err := c.Take(0, 0, &bucket.Request{Key: "team", Limit: bucket.Limit{Burst: 1 << 40}, Cost: 1, ColdStart: bucket.Empty})
			c.must(err)
		}
		index := rapid.IntRange(0, len(all)-1)
		for range rapid.IntRange(1, 4).Draw(t, "merges") {
			to, from := index.Draw(t, "to"), index.Draw(t, "from")
			if rapid.Bool().Draw(t, "branches") {
				startBranch(all[to])
			}
			all[to].restore(all[from])
			isAssumed[to] = isAssumed[to] || isAssumed[from]
		}
		for i, c := range all {
			if got, _ := c.debts(); (got >= 1<<40) != isAssumed[i] {
				t.Fatalf("copy %d owes %d; it has assumed debt: %t", i, got, isAssumed[i])
			}
			c.SetCold(0, 0, false)
			c.DropAssumed(0, 0)
			if got, want := c.debts(); got != want {
				t.Fatalf("copy %d owes %d after the cold start, want %d", i, got, want)
			}
		}
	})
}

// A replica may learn of any branch from the changes of other keys. If it then takes over, a merge
// with the old holder's copy still counts each charge once.
func TestReplicaFollowsBranches(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		holder, replica := newBranchCopy(t), newBranchCopy(t)
		branch, cost := uint64(Trunk), rapid.Int64Range(1, 1000)
		if rapid.Bool().Draw(t, "has a branch") { // buckets from an earlier release have none
			holder.must(holder.Branch(0, 0, branch))
		}
		holder.spend(0, cost.Draw(t, "first cost"))
		replica.must(replica.Follow(0, 0, holder.Export(0, 0)))
		for i := range rapid.IntRange(1, 6).Draw(t, "steps") {
			branch += rapid.Uint64Range(0, 1).Draw(t, "new branches")
			holder.must(holder.Branch(0, 0, branch))
			lineage, parcel := holder.Lineage(0), []State{}
			if rapid.Bool().Draw(t, "changes") {
				holder.spend(i+1, cost.Draw(t, "cost"))
				st, _ := holder.State(0, 0, "team")
				parcel = append(lineage.Shares(0, &st), st)
			}
			replica.must(replica.Follow(0, 0, append(parcel, lineage.Branches()...)))
		}
		replica.must(replica.Branch(0, 0, branch+1))
		replica.spend(-1, cost.Draw(t, "last cost"))
		holder.restore(replica)
		if got, want := holder.debts(); got != want {
			t.Fatalf("the merged debt is %d, want %d", got, want)
		}
	})
}
