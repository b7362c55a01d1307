package core

import (
	"slices"
	"testing"

	"github.com/noriahq/noria/ring"
)

// heirWithSavedCopy returns the heir of partition 0, which has also loaded a full copy of a later era.
func heirWithSavedCopy(t *testing.T) (tc *diskCluster, heir *Core, term Term) {
	t.Helper()
	tc = newDiskCluster(t, noBug)
	heir = tc.cores[tc.holder().parts[0].replication.get().heir.id]
	term = heir.newEra(tc.now, heir.parts[0].term)
	heir.saved.open(0)
	heir.parts[0].saved().edit().loadCopy(term, versionAt(term, 1))
	return tc, heir, term
}

func TestDeletionRecordDropsOnlySavedCopyOfItsTerm(t *testing.T) {
	tc, n, term := heirWithSavedCopy(t)
	for i, deleted := range []Term{term + 1, term} {
		n.saved.loadParcel(tc.now, tc.now, versionAt(1, uint64(i+1)), &Parcel{Term: deleted, Stale: true})
		if exists := n.parts[0].saved().get().Exists(); exists != (deleted != term) {
			t.Errorf("after the deletion of term %d, the existence of term %d is %t", deleted, term, exists)
		}
		if err := checkPartitions(n); err != nil {
			t.Error(err)
		}
	}
}

// A journaled replica replaces the partition's earlier records, which have a copy that no holder has merged yet.
func TestReplicaDoesNotOverwriteUnmergedCopyOnDisk(t *testing.T) {
	tc, heir, _ := heirWithSavedCopy(t)
	tc.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Merge }
	before, full := len(tc.journals[heir.Self]), heir.parts[0].replica.get().Full
	tc.holder().queueReplica(0)
	tc.settle()
	if heir.parts[0].replica.get().Full == full {
		t.Fatal("no new full replica has arrived")
	}
	for _, record := range tc.journals[heir.Self][before:] {
		msg, err := readRecord(record)
		if err != nil {
			t.Fatal(err)
		}
		if msg.Kind != Release && slices.ContainsFunc(msg.Parts, func(pl Parcel) bool { return pl.Partition == 0 }) {
			t.Errorf("the heir has journaled %+v", msg)
		}
	}
}

// A second offer would restart the transfer, which then never ends on a slow link.
func TestSavedCopyIsOfferedOnce(t *testing.T) {
	tc, n, _ := heirWithSavedCopy(t)
	offers := 0
	for range 3 {
		n.offerSaved(tc.now)
		for _, o := range n.Outbox() {
			if o.Msg.Kind == Merge {
				offers++
			}
		}
	}
	if offers != 1 {
		t.Errorf("%d offers are in flight, want 1", offers)
	}
}
