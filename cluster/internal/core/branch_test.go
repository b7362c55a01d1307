package core

import (
	"testing"

	"github.com/noriahq/noria/bucket/store"
)

// A node with a disk can crash after any journal record, and a restart knows nothing of a deferred
// branch. So a failover that may diverge from its excluded holder is branched in its first record.
func TestDivergingFailoverIsJournaledWithItsBranch(t *testing.T) {
	s := startFive(t, true)
	lost := s.cores["d"]
	branches := map[int]uint64{}
	for p := range simPartitions {
		if lost.parts[p].state == holding && s.takeTokens(p, "k", 4) {
			branches[p] = lost.Store.BranchOf(p)
		}
	}
	s.wait("1s")
	s.do("kill", []string{"d", "e"})
	for _, id := range sortedKeys(s.cores) {
		s.cores[id].ForgetMember(s.now, "d")
		s.cores[id].ForgetMember(s.now, "e")
	}
	s.wait("3s")

	checked := 0
	for p, before := range branches {
		next := s.holderOf(p)
		for _, record := range s.hosts[next.Self].journal {
			msg, err := readRecord(record)
			if err != nil {
				t.Fatal(err)
			}
			for _, pl := range msg.Parts {
				if int(pl.Partition) != p || pl.Term != next.parts[p].term || len(pl.States) == 0 {
					continue
				}
				checked++
				if store.BranchIn(pl.States) == before {
					t.Errorf("%s has journaled partition %d at its new term, but on the lost holder's branch", next.Self, p)
				}
			}
		}
	}
	if checked == 0 {
		t.Error("no failover was journaled")
	}
}
