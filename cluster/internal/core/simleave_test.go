package core

import (
	"flag"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// The network splits while several nodes drain, so each side assumes that the other's have left.

func newLeaveSim(seed uint64, bug string, tables *simTables) *sim {
	s := newSim(seed, bug, tables)
	s.kind, s.hasGateways = leavesInSplits, false
	for i := range 1 + int(seed%3) {
		s.after(time.Duration(i+3)*100*time.Millisecond, func() { s.start(s.unusedName()) })
	}
	return s
}

// leaveTogetherAndSplit drains two or three nodes. A quorum of at least two stays.
func (s *sim) leaveTogetherAndSplit() {
	for range 2 + s.rng.IntN(2) {
		s.faultAfter(s.randomTime(300*time.Millisecond), func() {
			if s.canLose(1) {
				s.startLeaving(pick(s, s.alive), func() {})
			}
		})
	}
	s.faultAfter(s.randomTime(time.Second), func() {
		side := map[ring.Member]bool{}
		for _, n := range s.alive {
			side[n.id] = s.rng.IntN(2) == 0
		}
		s.blockLinks(func(a, b ring.Member) bool { return side[a] != side[b] })
	})
}

var leaveSeeds = flag.Uint64("leave-seeds", defaultScenarioSeeds, "how many seeds TestSimLeaves tries")

// At most one side serves.
func TestSimLeaves(t *testing.T) {
	testtier.Slow(t)
	trySeeds(t, *leaveSeeds, newLeaveSim, func(*sim) {})
}

func TestSimLeavesPlanted(t *testing.T) {
	testtier.Long(t)
	if !hasBugs(t) {
		return
	}
	tables := newTables()
	findBug(t, leaveBug, func(seed uint64, bug string) error { return newLeaveSim(seed, bug, tables).simulate() })
}
