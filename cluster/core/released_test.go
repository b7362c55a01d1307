package core

import (
	"fmt"
	"slices"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A former holder's disk may still have the replica that it kept until the next heir had one, with or without the release of that
// replica. After a crash of all nodes, it must not undo what the holder has given back since, whichever node restarts the partition.
func TestReleasedReplicaUndoesNoReset(t *testing.T) {
	for _, losesRelease := range []bool{false, true} {
		for _, next := range []ring.Member{"a", "b", "c"} {
			t.Run(fmt.Sprintf("release lost %t/next holder %s", losesRelease, next), func(t *testing.T) {
				l, former := handOverBudget(t, losesRelease)
				holder := l.holder()
				former.recorder.record(Parcel{Term: holder.parts[0].term, Round: holder.seq}) // a message that followed the heir's whole replica
				if err := holder.Store.Reset(0, "team"); err != nil {
					t.Fatal(err)
				}
				spendBudget(l, 3)
				l.settle()
				restartAt(l, next)
				if spent := spendBudget(l, 0); spent != 3 {
					t.Errorf("the budget has %d spent, expected 3", spent)
				}
			})
		}
	}
}

// A replica that is ahead of its holder's disk is merged, whichever node restarts the partition.
func TestReplicaAheadOfHolderIsMerged(t *testing.T) {
	for _, next := range []ring.Member{"a", "b", "c"} {
		t.Run(string(next), func(t *testing.T) {
			l, _ := handOverBudget(t, true)
			holder := l.holder().Self
			written := len(l.journals[holder])
			spendBudget(l, 50)
			l.settle()
			l.journals[holder] = l.journals[holder][:written]
			restartAt(l, next)
			if spent := spendBudget(l, 0); spent != 450 {
				t.Errorf("the budget has %d spent, expected 450", spent)
			}
		})
	}
}

// handOverBudget spends 400 of a budget, and makes its holder hand it over. It returns that former holder.
func handOverBudget(t *testing.T, losesRelease bool) (*diskLab, *Core) {
	t.Helper()
	l := &diskLab{lab: newLab(t), journals: map[ring.Member][][]byte{}}
	l.boot("a", "b", "c")
	spendBudget(l, 400)
	former := l.holder()
	l.drop = func(_, to ring.Member, m *Message) bool {
		return losesRelease && to == former.Self && m.Kind == Release
	}
	names := []ring.Member{"a", "b", "c"}
	names[slices.Index(names, former.Self)] = "-" + former.Self
	l.setMembers(names...)
	l.settle()
	return l, former
}

// spendBudget takes cost from a budget in partition 0, and returns the total spend.
func spendBudget(l *diskLab, cost int64) int64 {
	return 1000 - l.takeAt(l.holder(), 0, bucket.Request{Key: "team", Limit: bucket.Limit{Burst: 1000}, Cost: cost}).Remaining
}

// restartAt crashes all nodes, and restarts them with next as the target of all partitions.
func restartAt(l *diskLab, next ring.Member) {
	l.t.Helper()
	clear(l.cores)
	l.drop, l.staying = nil, next
	l.boot("a", "b", "c")
	if l.holder().Self != next {
		l.t.Fatalf("%s holds the budget, expected %s", l.holder().Self, next)
	}
}
