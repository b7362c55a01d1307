package core

import (
	"flag"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/ring"
)

// These tests cut a fleet while several of its nodes leave. Each side then takes the leaving nodes of the other side for gone.

// newLeaveSim returns the fleet of a seed, in which several nodes leave at once.
func newLeaveSim(seed uint64, bug string, tables *simTables) *sim {
	s := newSim(seed, bug, tables)
	s.kind, s.mixed = leavesInCuts, false
	for i := range 1 + int(seed%3) {
		s.after(time.Duration(i+3)*100*time.Millisecond, func() { s.start(s.spareName()) })
	}
	return s
}

// leaveTogetherAndCut makes two or three nodes leave, and cuts the fleet at about the same time. At least two nodes stay, and
// they keep their majority.
func (s *sim) leaveTogetherAndCut() {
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
		s.cutLinks(func(a, b ring.Member) bool { return side[a] != side[b] })
	})
}

var leaveSeeds = flag.Uint64("leave-seeds", pairsMost, "how many seeds TestSimLeaves tries")

// However a cut divides the nodes that leave, at most one side decides.
func TestSimLeaves(t *testing.T) {
	testtier.Slow(t)
	trySeeds(t, *leaveSeeds, newLeaveSim, func(*sim) {})
}

// If nodes that leave stop counting when they disappear, one of a few hundred fleets breaks a promise.
func TestSimLeavesPlanted(t *testing.T) {
	testtier.Long(t)
	if !hasBugs(t) {
		return
	}
	tables := newTables()
	findBug(t, leaveBug, func(seed uint64, bug string) error { return newLeaveSim(seed, bug, tables).runStory() })
}
