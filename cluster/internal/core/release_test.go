package core

import (
	"fmt"
	"slices"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// After a full-cluster crash, an old replica on a former holder's disk must not undo later resets.
func TestReleasedReplicaUndoesNoReset(t *testing.T) {
	for _, losesRelease := range []bool{false, true} {
		for _, next := range []ring.Member{"a", "b", "c"} {
			t.Run(fmt.Sprintf("release lost %t/next holder %s", losesRelease, next), func(t *testing.T) {
				tc, former := handOverBudget(t, losesRelease)
				holder := tc.holder()
				former.recorder.record(Parcel{Term: holder.parts[0].term, Round: holder.seq}) // a message after the heir's full replica
				if err := holder.Store.Reset(0, "team"); err != nil {
					t.Fatal(err)
				}
				spendBudget(tc, 3)
				tc.settle()
				restartAt(tc, next)
				if spent := spendBudget(tc, 0); spent != 3 {
					t.Errorf("the budget has %d spent, expected 3", spent)
				}
			})
		}
	}
}

func TestReplicaAheadOfHolderIsMerged(t *testing.T) {
	for _, next := range []ring.Member{"a", "b", "c"} {
		t.Run(string(next), func(t *testing.T) {
			tc, _ := handOverBudget(t, true)
			holder := tc.holder().Self
			written := len(tc.journals[holder])
			spendBudget(tc, 50)
			tc.settle()
			tc.journals[holder] = tc.journals[holder][:written]
			restartAt(tc, next)
			if spent := spendBudget(tc, 0); spent != 450 {
				t.Errorf("the budget has %d spent, expected 450", spent)
			}
		})
	}
}

// handOverBudget spends 400, hands the budget off, and returns the former holder.
func handOverBudget(t *testing.T, losesRelease bool) (*diskCluster, *Core) {
	t.Helper()
	tc := &diskCluster{testCluster: newTestCluster(t), journals: map[ring.Member][][]byte{}}
	tc.boot("a", "b", "c")
	spendBudget(tc, 400)
	former := tc.holder()
	tc.drop = func(_, to ring.Member, m *Message) bool {
		return losesRelease && to == former.Self && m.Kind == Release
	}
	names := []ring.Member{"a", "b", "c"}
	names[slices.Index(names, former.Self)] = "-" + former.Self
	tc.setMembers(names...)
	tc.settle()
	return tc, former
}

// spendBudget takes cost from a budget in partition 0, and returns the total spend.
func spendBudget(tc *diskCluster, cost int64) int64 {
	return 1000 - tc.takeAt(tc.holder(), 0, bucket.Request{Key: "team", Limit: bucket.Limit{Burst: 1000}, Cost: cost}).Remaining
}

// restartAt crashes and restarts all nodes, with next as the only target.
func restartAt(tc *diskCluster, next ring.Member) {
	tc.t.Helper()
	clear(tc.cores)
	tc.drop, tc.staying = nil, next
	tc.boot("a", "b", "c")
	if tc.holder().Self != next {
		tc.t.Fatalf("%s holds the budget, expected %s", tc.holder().Self, next)
	}
}
