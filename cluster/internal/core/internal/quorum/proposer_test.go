package quorum

import "testing"

// Of the accepted values, only that of the highest ballot can have been chosen.
func TestProposerAdoptsValueOfHighestBallot(t *testing.T) {
	for _, rounds := range [][]uint64{{3, 2, 1}, {1, 3, 2}, {1, 2, 3}} {
		table := NewTable(Config{Self: Peer{ID: "a", Boot: 1}})
		a, own := NewAgreement(table), ballot{4, "a", 1}
		table.View(1, []Peer{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}, {ID: "c", Boot: 1}})
		table.self.status.ballot = own
		for i, m := range table.holders {
			m.status.digest = a.digest
			m.status.vote = vote{promised: own, accepted: ballot{rounds[i], "b", 1}, value: &Set{Target: int(rounds[i])}}
		}
		if got := a.proposer.pickValue(func() *Set { return &Set{} }); got.Target != 3 {
			t.Errorf("with accepted rounds %v, the value of round %d is proposed, want 3", rounds, got.Target)
		}
	}
}
