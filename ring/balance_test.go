package ring

import (
	"fmt"
	"math"
	"testing"

	"github.com/cespare/xxhash/v2"
)

// A balanceBound bounds imbalance and movement for a cluster size, averaged over several clusters.
type balanceBound struct {
	members, virtualNodes int
	fullest               float64 // most partitions of one member, relative to the mean
	extra                 float64 // unnecessary moves at a join or leave, for each necessary one
}

// balanceBounds returns the measurements behind the defaults.
func balanceBounds() []balanceBound {
	return []balanceBound{
		{3, 512, 1.04, 0},
		{10, 512, 1.07, 0},
		{50, 512, 1.17, 0},
		{100, 512, 1.24, 0.005},
		{3, 128, 1.10, 0},
		{10, 128, 1.14, 0.001},
		{50, 128, 1.24, 0.02},
		{100, 128, 1.25, 0.05},
	}
}

// memberSets returns one set of n members per common naming style.
func memberSets(n int) [][]Member {
	var sets [][]Member
	for _, name := range []string{"node-%d", "gw-%03d.eu-west-1.example.com", "10.0.0.%d", "noria-%d", "ip-10-0-3-%d"} {
		var set []Member
		for i := range n {
			set = append(set, Member(fmt.Sprintf(name, i)))
		}
		set, _ = sortedSet(set)
		sets = append(sets, set)
	}
	return sets
}

// model stands in for the slower Builder. Other tests show that they agree.
func (f balanceBound) model(load float64) model {
	return model{defaultPartitions, f.virtualNodes, load, xxhash.Sum64}
}

func (f balanceBound) check(m model) error {
	var fullest float64
	var must, extra int
	for _, set := range memberSets(f.members) {
		before, _ := m.table(set)
		most := int(math.Ceil(defaultPartitions / float64(f.members) * m.load))
		full := 0
		for i := range set {
			full = max(full, before.Count(i))
		}
		if full > most {
			return fmt.Errorf("fullest member has %d partitions, bound is %d", full, most)
		}
		fullest += float64(full*f.members) / defaultPartitions / float64(len(memberSets(0)))

		gone := set[f.members/2]
		after, _ := m.table(append(append([]Member{}, set[:f.members/2]...), set[f.members/2+1:]...))
		for _, move := range Moves(before, after) { // the reverse moves would be a join
			if move.From == gone {
				must++
			} else {
				extra++
			}
		}
	}
	if fullest > f.fullest+0.02 {
		return fmt.Errorf("fullest member has %.3f times the mean, want %.2f", fullest, f.fullest)
	}
	if got := float64(extra) / float64(must); got > f.extra {
		return fmt.Errorf("%d partitions move besides the %d that must: %.4f, want at most %.4f", extra, must, got, f.extra)
	}
	return nil
}

func TestBalanceAndMovement(t *testing.T) {
	for _, f := range balanceBounds() {
		if err := f.check(f.model(defaultLoad)); err != nil {
			t.Errorf("%d members with %d virtual nodes: %v", f.members, f.virtualNodes, err)
		}
	}
}

func TestBoundsDetectExcessMovement(t *testing.T) {
	f := balanceBound{members: 10, virtualNodes: 512, fullest: 1.07}
	if err := f.check(f.model(1.05)); err == nil {
		t.Error("a load of 1.05 was not detected")
	}
	f = balanceBound{members: 10, virtualNodes: 20, fullest: 1.25}
	if err := f.check(f.model(defaultLoad)); err == nil {
		t.Error("20 virtual nodes were not detected")
	}
}

// This pins the figure in the documentation of Params.
func TestCrossing100MembersMovesMostPartitions(t *testing.T) {
	few := balanceBound{virtualNodes: virtualFew}.model(defaultLoad)
	many := balanceBound{virtualNodes: virtualMany}.model(defaultLoad)
	before, _ := few.table(makeMembers(fewMembers))
	after, _ := many.table(makeMembers(fewMembers + 1))
	got := float64(len(Moves(before, after))) / defaultPartitions
	if got < 0.7 || got > 0.8 {
		t.Errorf("the join of member %d moves %.2f of all partitions, Params says three quarters", fewMembers+1, got)
	}
	before, _ = many.table(makeMembers(fewMembers))
	if got := float64(len(Moves(before, after))) / defaultPartitions; got > 0.02 {
		t.Errorf("with a fixed virtual node count it moves %.3f of all partitions, want about 1/101", got)
	}
}

// A Move is a change of a partition's target.
type Move struct {
	Partition Partition
	From, To  Member
}

// Moves returns the partitions whose targets differ between two tables of the same size.
func Moves(from, to *Table) (moves []Move) {
	for i := range to.slots {
		if p := Partition(i); from.Target(p) != to.Target(p) {
			moves = append(moves, Move{p, from.Target(p), to.Target(p)})
		}
	}
	return moves
}
