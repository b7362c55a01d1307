package core

import (
	"flag"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/ring"
)

// These tests let nodes join on both sides of a network cut, just before it and while it lasts.

// joinBugs show only when nodes join around a cut.
var joinBugs = []string{"joiners-vote"}

// newJoinSim returns the fleet of a seed, in which nodes join around cuts.
func newJoinSim(seed uint64, bug string, tables *simTables) *sim {
	s := newSim(seed, bug, tables)
	s.kind, s.mixed = joinsInCuts, false
	for i := range 2 {
		s.after(time.Duration(i+3)*100*time.Millisecond, func() {
			if len(s.alive) < 4 {
				s.start(s.spareName())
			}
		})
	}
	return s
}

// A split is a cut that also separates the nodes that start while it lasts.
type split struct {
	side     map[ring.Member]bool
	late     []*simNode // the nodes that started during the cut
	isOpen   bool
	isKnown  bool          // no admission was under way when the cut began, so the side with the majority is known
	isQuorum map[bool]bool // by side, when the cut began
}

// joinAroundCut cuts the fleet, and starts up to four nodes from 0.8 s before the cut on. Most of them are on one side.
func (s *sim) joinAroundCut() {
	if s.openFaults > 0 || len(s.voters()) > 6 { // the end of an earlier cut would heal this one
		return
	}
	const before = 800 * time.Millisecond
	c := &split{side: map[ring.Member]bool{}}
	for _, n := range s.alive {
		c.side[n.id] = s.rng.IntN(3) == 0
	}
	c.side[pick(s, s.alive).id] = true
	lasts := 2*time.Second + s.randomTime(6*time.Second)
	from, within := time.Duration(0), before+200*time.Millisecond
	if s.rng.IntN(2) == 0 {
		from, within = before+time.Millisecond, lasts/2
	}
	for range 2 + s.rng.IntN(3) {
		s.faultAfter(from+s.randomTime(within), func() { s.joinSide(c, s.rng.IntN(5) > 0) })
	}
	s.faultAfter(before, func() { s.beginSplit(c) })
	if s.rng.IntN(3) == 0 {
		s.faultAfter(before+lasts-s.randomTime(lasts/3), func() { s.killWaiting(c) })
	}
	s.faultAfter(before+lasts, func() { s.endSplit(c) })
}

// joinSide starts a node on a side of c.
func (s *sim) joinSide(c *split, side bool) {
	id := s.spareName()
	if !slices.ContainsFunc(s.alive, func(n *simNode) bool { return c.side[n.id] == side }) {
		return // it would find no seed
	}
	s.note("%s joins on side %v", id, side)
	c.side[id] = side
	n := s.startCandidate(id)
	if c.isOpen {
		c.late = append(c.late, n)
		s.separate(c, n)
		s.updateFaults()
	}
}

func (s *sim) beginSplit(c *split) {
	s.note("the network is cut: %v", c.side)
	c.isOpen, c.isKnown = true, true
	for _, n := range s.alive {
		s.separate(c, n)
		if n.gateway {
			c.isKnown = c.isKnown && !n.isCalled
			continue
		}
		c.isKnown = c.isKnown && n.joined && !n.core.Gateway && n.core.IsAdmitted()
	}
	c.isQuorum = map[bool]bool{}
	for _, side := range []bool{false, true} {
		c.isQuorum[side] = s.isQuorum(func(n *simNode) bool { return c.side[n.id] == side })
	}
	s.updateFaults()
}

// separate cuts the links from n to the other side of c, and back.
func (s *sim) separate(c *split, n *simNode) {
	for _, o := range s.alive {
		if way := [2]ring.Member{n.id, o.id}; c.side[n.id] != c.side[o.id] && !s.cuts[way] {
			s.cuts[way], s.cuts[[2]ring.Member{o.id, n.id}] = true, true
			s.forgetLater(n, o, s.detectionDelay(), false)
			s.forgetLater(o, n, s.detectionDelay(), false)
		}
	}
}

// hasMajority reports whether n is on the side of c that had more than half of the voters when the cut began.
func (c *split) hasMajority(n *simNode) bool { return c.isQuorum[c.side[n.id]] }

// killWaiting ends the hosts of the nodes that joined a side without a majority. They were never admitted, so they do not count:
// the fleet must go on without them, however many they are.
func (s *sim) killWaiting(c *split) {
	for _, n := range c.late {
		if !c.isKnown || c.hasMajority(n) {
			continue
		}
		s.endHost(n)
	}
}

// endSplit checks that only the side with the majority has admitted nodes, and heals the cut.
func (s *sim) endSplit(c *split) {
	for _, n := range c.late {
		isAdmitted := n.core.rings.table != nil && !n.core.Gateway && n.core.IsAdmitted()
		switch {
		case !c.isKnown:
		case isAdmitted && !c.hasMajority(n):
			s.fail("%s is admitted on a side without a majority", n.id)
		case !isAdmitted && c.hasMajority(n) && s.now > n.born+3*time.Second:
			s.fail("%s is not admitted by the majority after %v", n.id, s.now-n.born)
		case !isAdmitted && !c.hasMajority(n):
			s.waiting++
		}
	}
	s.note("heal")
	c.isOpen = false
	clear(s.cuts)
	s.updateFaults()
	s.learnAll()
}

var joinSeeds = flag.Uint64("join-seeds", pairsMost, "how many seeds TestSimJoins tries")

// Wherever nodes join around a cut, at most one side decides. The side with the majority keeps it, and admits its new nodes.
func TestSimJoins(t *testing.T) {
	testtier.Slow(t)
	var waiting atomic.Int64
	trySeeds(t, *joinSeeds, newJoinSim, func(s *sim) { waiting.Add(int64(s.waiting)) })
	if *seed == 0 && waiting.Load() < int64(*joinSeeds)/4 {
		t.Errorf("only %d nodes waited for their admission in %d seeds", waiting.Load(), *joinSeeds)
	}
}

// If nodes that join vote at once, one of a few hundred fleets breaks a promise.
func TestSimJoinsPlanted(t *testing.T) {
	testtier.Long(t)
	if !hasBugs(t) {
		return
	}
	tables := newTables()
	for _, bug := range joinBugs {
		findBug(t, bug, func(seed uint64, bug string) error { return newJoinSim(seed, bug, tables).runStory() })
	}
}
