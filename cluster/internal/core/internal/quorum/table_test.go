package quorum

import (
	"testing"
	"time"
)

// A rejecting firewall looks like an exit, so a holder outside the set keeps its share if it may have a disk.
func TestExitedNonVoterKeepsShareIfItMayHaveDisk(t *testing.T) {
	const (
		selfHasDisk = 1 << iota
		voterHasDisk
		reportedDisk
		isGateway
		isDraining
		isSmallCluster
		combinations
	)
	for facts := range combinations {
		is := func(fact int) bool { return facts&fact != 0 }
		self, other := Peer{ID: "A", Boot: 1, Gateway: true}, Peer{ID: "d", Boot: 1, Gateway: is(isGateway), Draining: is(isDraining)}
		set, view := &Set{Origin: 1, Voters: []Voter{{"a", 1, false}, {"b", 1, is(voterHasDisk)}}}, []Peer{self, {ID: "a", Boot: 1}, {ID: "b", Boot: 1}}
		set.Grown = !is(isSmallCluster)
		table := NewTable(Config{Self: self, Durable: is(selfHasDisk), Fence: time.Second})
		table.setVoters(1, set)
		table.View(1, append(view, other))
		table.roster.all[other.ID].status.durable = is(reportedDisk)
		table.View(2, view)
		table.Exit(2, Incarnation{ID: other.ID, Boot: other.Boot})

		want := len(view)
		if is(selfHasDisk|voterHasDisk|reportedDisk) && !is(isGateway|isDraining|isSmallCluster) {
			want++
		}
		if got := table.ShareCount(); got != want {
			t.Errorf("facts %06b: ShareCount = %d, want %d", facts, got, want)
		}
	}
}

// A leaver's resignation can overtake the gossip about its drain. An exclusion would make the others
// branch, which costs a record per quota.
func TestRemovalOnRequestIsNoExclusion(t *testing.T) {
	for _, resigns := range []bool{false, true} {
		a, b := Peer{ID: "a", Boot: 1}, Peer{ID: "b", Boot: 1}
		table := NewTable(Config{Self: a})
		table.View(1, []Peer{a, b})
		leaver := table.roster.all[b.ID]
		both := &Set{Origin: 1, Voters: []Voter{table.self.asVoter(), leaver.asVoter()}}
		table.setVoters(1, both)
		leaver.status.resigns = resigns
		table.setVoters(2, both.without(b.ID))
		if excluded := table.TakeExcluded(); len(excluded) == 0 != resigns {
			t.Errorf("resigns=%t: excluded %v", resigns, excluded)
		}
	}
}
