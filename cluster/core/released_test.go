package core

import (
	"slices"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A former holder's disk may still have the replica that it kept until the next heir had one. After a crash of all nodes, that
// replica must not undo what the holder has given back since.
func TestReleasedReplicaUndoesNoReset(t *testing.T) {
	l := &diskLab{lab: newLab(t), journals: map[ring.Member][][]byte{}}
	l.boot("a", "b", "c")
	spend := func(cost int64) int64 {
		return 1000 - l.takeAt(l.holder(), 0, bucket.Request{Key: "team", Limit: bucket.Limit{Burst: 1000}, Cost: cost}).Remaining
	}
	spend(400)
	former := l.holder()
	names := []ring.Member{"a", "b", "c"}
	names[slices.Index(names, former.Self)] = "-" + former.Self
	l.setMembers(names...)
	l.settle()
	holder := l.holder()
	former.recorder.record(Parcel{Term: holder.parts[0].term, Round: holder.seq}) // a message that followed the heir's whole replica

	if err := holder.Store.Reset(0, "team"); err != nil {
		t.Fatal(err)
	}
	spend(3)
	l.settle()
	clear(l.cores)
	if l.boot("a", "b", "c"); l.holder().Self != former.Self || spend(0) != 3 {
		t.Errorf("%s holds the budget with %d spent, expected %s and 3", l.holder().Self, spend(0), former.Self)
	}
}
