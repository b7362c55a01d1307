package core

import (
	"flag"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// Nodes join on both sides of a network partition, just before and during it.

var joinBugs = []string{"joiners-vote"}

func newJoinSim(seed uint64, bug string, tables *simTables) *sim {
	s := newSim(seed, bug, tables)
	s.kind, s.hasGateways = joinsInSplits, false
	for i := range 2 {
		s.after(time.Duration(i+3)*100*time.Millisecond, func() {
			if len(s.alive) < 4 {
				s.start(s.unusedName())
			}
		})
	}
	return s
}

// A split is a network partition that also applies to nodes started during it.
type split struct {
	side     map[ring.Member]bool
	late     []*simNode // started during the split
	isOpen   bool
	isKnown  bool          // no admission was pending, so isQuorum is reliable
	isQuorum map[bool]bool // by side, at the start
}

// joinAroundSplit starts up to four nodes, mostly on one side.
func (s *sim) joinAroundSplit() {
	if s.openFaults > 0 || len(s.voters()) > 6 { // healing an earlier split would heal this one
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

func (s *sim) joinSide(c *split, side bool) {
	id := s.unusedName()
	if !slices.ContainsFunc(s.alive, func(n *simNode) bool { return c.side[n.id] == side }) {
		return // it would find no seed
	}
	s.trace("%s joins on side %v", id, side)
	c.side[id] = side
	n := s.startCandidate(id)
	if c.isOpen {
		c.late = append(c.late, n)
		s.separate(c, n)
		s.updateFaults()
	}
}

func (s *sim) beginSplit(c *split) {
	s.trace("the network is cut: %v", c.side)
	c.isOpen, c.isKnown = true, true
	for _, n := range s.alive {
		s.separate(c, n)
		if n.gateway {
			c.isKnown = c.isKnown && !n.isPromoting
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

// separate blocks n's links to the other side.
func (s *sim) separate(c *split, n *simNode) {
	for _, o := range s.alive {
		if way := [2]ring.Member{n.id, o.id}; c.side[n.id] != c.side[o.id] && !s.blocked[way] {
			s.blocked[way], s.blocked[[2]ring.Member{o.id, n.id}] = true, true
			s.forgetLater(n, o, s.detectionDelay(), false)
			s.forgetLater(o, n, s.detectionDelay(), false)
		}
	}
}

func (c *split) hasQuorum(n *simNode) bool { return c.isQuorum[c.side[n.id]] }

// killWaiting kills the minority side's joiners, which must not affect the quorum.
func (s *sim) killWaiting(c *split) {
	for _, n := range c.late {
		if !c.isKnown || c.hasQuorum(n) {
			continue
		}
		s.loseHost(n)
	}
}

// endSplit checks that only the quorum side admitted nodes, and heals the network.
func (s *sim) endSplit(c *split) {
	for _, n := range c.late {
		isAdmitted := n.core.rings.table != nil && !n.core.Gateway && n.core.IsAdmitted()
		switch {
		case !c.isKnown:
		case isAdmitted && !c.hasQuorum(n):
			s.fail("%s is admitted on a side without a majority", n.id)
		case !isAdmitted && c.hasQuorum(n) && s.now > n.born+3*time.Second:
			s.fail("%s is not admitted by the majority after %v", n.id, s.now-n.born)
		case !isAdmitted && !c.hasQuorum(n):
			s.waiting++
		}
	}
	s.trace("heal")
	c.isOpen = false
	clear(s.blocked)
	s.updateFaults()
	s.learnAll()
}

var joinSeeds = flag.Uint64("join-seeds", defaultScenarioSeeds, "how many seeds TestSimJoins tries")

// At most one side serves. The quorum side keeps its quorum and admits its joiners.
func TestSimJoins(t *testing.T) {
	testtier.Slow(t)
	var waiting atomic.Int64
	trySeeds(t, *joinSeeds, newJoinSim, func(s *sim) { waiting.Add(int64(s.waiting)) })
	if *seed == 0 && waiting.Load() < int64(*joinSeeds)/4 {
		t.Errorf("only %d nodes waited for their admission in %d seeds", waiting.Load(), *joinSeeds)
	}
}

func TestSimJoinsPlanted(t *testing.T) {
	testtier.Long(t)
	if !hasBugs(t) {
		return
	}
	tables := newTables()
	for _, bug := range joinBugs {
		findBug(t, bug, func(seed uint64, bug string) error { return newJoinSim(seed, bug, tables).simulate() })
	}
}
