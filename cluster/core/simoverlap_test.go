package core

import (
	"flag"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/ring"
)

// newOverlapSim returns the cluster of a seed, in which a fault begins during another. It has at least
// five nodes, so that a quorum is healthy during both.
func newOverlapSim(seed uint64, bug string, tables *simTables) *sim {
	s := newSim(seed, bug, tables)
	s.kind, s.mixed, s.hasJournals = overlaps, false, true
	for i := range 4 {
		s.after(time.Duration(i+3)*100*time.Millisecond, func() { s.start(s.spareName()) })
	}
	return s
}

// breakLinkThenFailDisk breaks the link between two holders. Before it heals, and usually after one of
// them has stepped down, the disk of any holder fails for longer than stepDownWait.
func (s *sim) breakLinkThenFailDisk() {
	holders := s.shuffledHolders()
	x, y := holders[0].id, holders[1].id
	delay, lasts := s.randomTime(8*time.Second), stepDownWait+time.Second
	s.cutLinksFor(delay+lasts, func(a, b ring.Member) bool { return a == x && b == y || a == y && b == x })
	s.faultAfter(delay, func() { s.failDiskOf(pick(s, holders), lasts) })
}

var overlapSeeds = flag.Uint64("overlap-seeds", savedMost, "how many seeds TestSimOverlaps tries")

// A second fault during the first ends as soon as it would alone.
func TestSimOverlaps(t *testing.T) {
	testtier.Slow(t)
	trySeeds(t, *overlapSeeds, newOverlapSim, func(*sim) {})
}
