package core

import (
	"testing"

	"github.com/noriahq/noria/bucket"
)

// A release without a journal may carry the records of a later one along. A replica among them is
// dropped, and a holder's buckets lose their branch, so that they are not added to their own descendants.
func TestCarriedRecordsAreFiltered(t *testing.T) {
	store := simStore()
	if _, err := store.Take(0, 0, &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 4}); err != nil || store.Branch(0, 0, 77) != nil {
		t.Fatal("no spend in a branch", err)
	}
	for name, tt := range map[string]struct {
		record, whole uint64
		states        int
	}{
		"the older release's own": {0, 0, 3},
		"a replica":               {5, 9, 0},
		"a holder's buckets":      {5, lastWhole, 1},
	} {
		copied := Parcel{Term: 3, Round: tt.whole, Chunks: 1, States: store.Export(0, 0)}
		msg := &Message{Kind: Merge, Round: tt.record, Parts: []Parcel{copied, {Term: 3, Round: lastWhole}}}
		Upgrade{}.FilterCarried(msg)
		states := 0
		for _, pl := range msg.Parts {
			states += len(pl.States)
		}
		if states != tt.states || msg.Round != 0 {
			t.Errorf("%s: %d states are left in record %d, expected %d in an unnumbered one", name, states, msg.Round, tt.states)
		}
	}
}
