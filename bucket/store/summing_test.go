package store

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
)

// A splitQuota runs sync checks on the copies of one quota, and knows what they should cost in total.
type splitQuota struct {
	t       *rapid.T
	costs   map[Attempt]int64 // of the checks that did not roll back
	holds   map[Attempt][]Hold
	takenAt map[Attempt]*branchCopy
}

func (q *splitQuota) request(cost int64) *bucket.Request {
	return &bucket.Request{Key: "team", Limit: bucket.Limit{Burst: 1 << 40}, Cost: cost, Durability: bucket.Sync}
}

func (q *splitQuota) take(c *branchCopy) (all []Attempt) {
	for range rapid.IntRange(0, 4).Draw(q.t, "checks") {
		by, cost := Attempt{1, uint64(len(q.holds) + 1)}, rapid.Int64Range(1, 3).Draw(q.t, "cost")
		holds, err := c.TakeFor(0, []Item{{Request: q.request(cost)}}, by)
		c.must(err)
		q.costs[by], q.holds[by], q.takenAt[by], all = cost, holds, c, append(all, by)
	}
	return all
}

// rollBack sends the rollbacks of some of the given checks to c, and returns those checks.
func (q *splitQuota) rollBack(c *branchCopy, of []Attempt) (some []Attempt) {
	for _, by := range rapid.Permutation(of).Draw(q.t, "order") {
		if rapid.Bool().Draw(q.t, "rolls back") {
			q.cancel(c, by)
			some = append(some, by)
		}
	}
	return some
}

func (q *splitQuota) cancel(c *branchCopy, by Attempt) {
	if q.takenAt[by] == c {
		c.Refund(0, q.holds[by])
	}
	c.must(c.Cancel(0, 0, q.request(1), by))
	delete(q.costs, by)
}

func (c *branchCopy) restoreWithHolds(from *branchCopy) {
	c.must(c.Restore(0, 0, from.Export(0, 0), from.ExportReserved(0, 0)))
}

// Checks that are in flight at a merge count once, or not at all if they roll back, whichever copy took them and whether
// the rollback arrives before or after the merge. If rollbacks came during the split, a repeated one never refunds twice.
func TestSumRefundsChecksInFlight(t *testing.T) {
	checkMany(t, 10, func(t *rapid.T) {
		q := &splitQuota{t, map[Attempt]int64{}, map[Attempt][]Hold{}, map[Attempt]*branchCopy{}}
		a, b := newBranchCopy(t), newBranchCopy(t)
		a.must(a.Branch(0, 0, Trunk))
		common := q.take(a)
		b.restoreWithHolds(a)
		b.must(b.Branch(0, 0, 3))
		if rapid.Bool().Draw(t, "both branch") {
			a.must(a.Branch(0, 0, 2))
		}
		holder, other := a, b
		if rapid.Bool().Draw(t, "the later branch merges") {
			holder, other = b, a
		}
		own, theirs := q.take(holder), q.take(other)
		q.rollBack(holder, own)
		var repeated []Attempt
		if rapid.Bool().Draw(t, "rollbacks during the split") {
			repeated = q.rollBack(rapid.SampledFrom([]*branchCopy{a, b}).Draw(t, "at"), common)
		}
		if rapid.Bool().Draw(t, "handoff") { // the receiver learns nothing of the charges that have rolled back
			receiver := newBranchCopy(t)
			receiver.restoreWithHolds(holder)
			holder = receiver
		}
		q.rollBack(holder, theirs)
		holder.restoreWithHolds(other)
		for _, by := range repeated {
			q.cancel(holder, by)
		}
		q.rollBack(holder, slices.Concat(common, own, theirs))

		var want int64
		for _, cost := range q.costs {
			want += cost
		}
		if st, _ := holder.State(0, 0, "team"); st.Debt < want || st.Debt > want && len(repeated) == 0 {
			t.Fatalf("the debt is %d, want %d", st.Debt, want)
		}
	})
}

func TestCancellationsAreBounded(t *testing.T) {
	var cs cancellations
	for i := range uint64(2 * maxCancellations) {
		cs = cs.with(0, Attempt{1, i})
	}
	last, late := Attempt{1, 2*maxCancellations - 1}, bucket.Instant(cancellationFor)+1
	if len(cs) != maxCancellations || !cs.has(0, last) || cs.haveExpired(0) || cs.has(late, last) || !cs.haveExpired(late) {
		t.Errorf("the list has %d entries; want the last %d, for %v", len(cs), maxCancellations, cancellationFor)
	}
}

// A rollback arrives before the copy that has its charge, and the check is retried after the merge.
func TestRetryAfterEarlyRollbackCountsOnce(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, text := range []string{"quota 100", "quota 100 per day"} {
		for _, id := range []string{"", "order 1"} {
			r, by := &bucket.Request{Key: "k", Limit: mustParse(t, text), Cost: 1, Durability: bucket.Sync, ID: id}, Attempt{1, 1}
			holder, other := storeOf(t, Config{Partitions: 1}), storeOf(t, Config{Partitions: 1})
			must(holder.Branch(0, 0, 2))
			must(other.Branch(0, 0, 3))
			_, err := other.TakeFor(0, []Item{{Request: r}}, by)
			must(err)
			must(holder.Cancel(0, 0, r, by))
			must(holder.Restore(0, 0, other.Export(0, 0), other.ExportReserved(0, 0)))
			must(holder.ImportIDs(0, 0, other.ExportIDs(0, 0)))
			_, err = holder.Take(0, 0, r)
			must(err)
			if st, _ := holder.State(0, 0, r.Key); st.Debt != 1 {
				t.Errorf("%s with the ID %q: the debt is %d, want 1", text, id, st.Debt)
			}
		}
	}
}
