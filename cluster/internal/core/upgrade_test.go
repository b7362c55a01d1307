package core

import (
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
)

// A pre-journal release may copy newer records unchanged. They must not be summed with their descendants.
func TestCarriedRecordsAreFiltered(t *testing.T) {
	store := simStore()
	if _, err := store.Take(0, 0, &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 4}); err != nil ||
		store.Branch(0, 0, 77) != nil {
		t.Fatal("no spend in a branch", err)
	}
	for name, tt := range map[string]struct {
		record, whole uint64
		states        int
	}{
		"the older release's own": {0, 0, 3},
		"a replica":               {5, 9, 0},
		"a holder's buckets":      {5, copies.Final, 1},
	} {
		copied := Parcel{Term: 3, Round: tt.whole, Chunks: 1, States: store.Export(0, 0)}
		msg := &Message{Kind: Merge, Round: tt.record, Parts: []Parcel{copied, {Term: 3, Round: copies.Final}}}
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

// Files of earlier releases have no voter set. New nodes still start nothing from a minority's copies.
func TestNewNodesAwaitQuorumOfOlderFiles(t *testing.T) {
	s := startFive(t, true)
	s.do("lose-host", []string{"a", "b", "c", "d", "e"})
	s.hosts["a"].voters = nil
	s.do("start", []string{"a"})
	s.do("start", []string{"f", "g", "h", "i", "j", "k"})
	if s.wait("10s"); strings.Trim(s.holders(), "-") != "" {
		t.Errorf("the holders are %s, want none", s.holders())
	}
}
