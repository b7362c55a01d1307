package core

import (
	"cmp"
	"flag"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/ring"
)

// In these tests gateways become holders: beside cuts and crashes, after a restart, and as the successors of holders that leave.

// newPromotionSim returns the fleet of a seed, which has gateways that may become holders.
func newPromotionSim(seed uint64, bug string, tables *simTables) *sim {
	s := newSim(seed, bug, tables)
	s.kind, s.mixed = promotions, false
	for i := range 2 + int(seed%3) {
		s.after(time.Duration(i+3)*100*time.Millisecond, func() { s.startCandidate(s.spareName()) })
	}
	for range 3 {
		s.after(time.Millisecond+s.randomTime(2*time.Second), s.joinGateway)
	}
	return s
}

// promotionFaults returns the faults of the scenario promotions.
func (s *sim) promotionFaults() []func() {
	return s.whenQuiet(s.joinAroundCut, s.promoteAroundCut, s.cutOffGateways, s.promoteAndCrash, s.restartHosts, s.restartBesideCut, s.succeedHolders)
}

// startCandidate starts a node that is to hold partitions. In the scenario promotions it is a gateway at first.
func (s *sim) startCandidate(id ring.Member) *simNode {
	if s.kind != promotions {
		return s.start(id)
	}
	n := s.startAs(id, true)
	s.promoteAfter(n, 100*time.Millisecond+s.randomTime(200*time.Millisecond))
	return n
}

// promoteAfter makes the gateway n a holder after the time d. Its own view may show that later than the views of others.
func (s *sim) promoteAfter(n *simNode, d time.Duration) {
	n.isCalled = true
	s.faultAfter(d, func() {
		if !n.alive {
			return
		}
		s.note("%s becomes a holder", n.id)
		n.gateway, n.isCalled = false, false
		s.promoted++
		s.updateFaults()
		for _, o := range s.alive {
			if o != n {
				s.learnLater(o, n, s.gossipDelay())
			}
		}
		s.faultAfter(s.randomTime(300*time.Millisecond), func() {
			n.sees[n.id] = n.member()
			s.updateViewLater(n)
		})
	})
}

// spareGateways returns the gateways that are not about to become holders.
func (s *sim) spareGateways() []*simNode {
	return slices.DeleteFunc(slices.Clone(s.alive), func(n *simNode) bool { return !n.gateway || n.isCalled })
}

// splitFor cuts the fleet into the sides of c after the time d. It heals the cut some seconds later.
func (s *sim) splitFor(c *split, d time.Duration) {
	s.faultAfter(d, func() { s.beginSplit(c) })
	s.faultAfter(d+6*time.Second+s.randomTime(3*time.Second), func() { s.endSplit(c) })
}

// randomSplit returns a cut with random sides.
func (s *sim) randomSplit() *split {
	c := &split{side: map[ring.Member]bool{}}
	for _, n := range s.alive {
		c.side[n.id] = s.rng.IntN(2) == 0
	}
	return c
}

// promoteAroundCut promotes the gateways shortly before a cut, or while it lasts.
func (s *sim) promoteAroundCut() {
	c := s.randomSplit()
	s.splitFor(c, time.Second)
	isLate := s.rng.IntN(2) == 0
	for _, n := range s.spareGateways() {
		if !isLate {
			s.promoteAfter(n, 300*time.Millisecond+s.randomTime(time.Second))
			continue
		}
		s.faultAfter(time.Second+time.Millisecond, func() { s.promoteAfter(n, s.randomTime(2*time.Second)) })
		c.late = append(c.late, n)
	}
}

// cutOffGateways cuts the gateways off from all holders. New nodes join them and become holders, and so may the gateways.
func (s *sim) cutOffGateways() {
	c := &split{side: map[ring.Member]bool{}}
	gateways := s.spareGateways()
	for _, n := range gateways {
		c.side[n.id] = true
	}
	s.splitFor(c, 0)
	for range 1 + s.rng.IntN(4) {
		s.faultAfter(time.Millisecond+s.randomTime(4*time.Second), func() { s.joinSide(c, true) })
	}
	for _, n := range gateways {
		if s.rng.IntN(3) == 0 {
			s.faultAfter(time.Millisecond+s.randomTime(4*time.Second), func() { s.promoteAfter(n, 0) })
			c.late = append(c.late, n)
		}
	}
}

// promoteAndCrash promotes a gateway, while a node is killed, dies with its host, or is taken for a gateway or for dead.
func (s *sim) promoteAndCrash() {
	gateways := s.spareGateways()
	if len(gateways) == 0 {
		return
	}
	n := pick(s, gateways)
	s.promoteAfter(n, 300*time.Millisecond)
	crash := pick(s, []func(){s.kill, s.killHost, s.mistakeBySome, func() { s.mistakeForGateway(n) }})
	s.faultAfter(s.randomTime(1500*time.Millisecond), crash)
}

// mistakeForGateway gives some nodes a stale view for a while, in which the promoted node n is a gateway again.
func (s *sim) mistakeForGateway(n *simNode) {
	s.note("%s is taken for a gateway", n.id)
	for _, o := range s.alive {
		if o == n || s.rng.IntN(4) == 0 {
			continue
		}
		d := time.Second + s.randomTime(4*time.Second)
		s.beginDoubt(d)
		s.faultAfter(s.randomTime(time.Second), func() {
			o.sees[n.id] = Member{ID: n.id, Boot: n.boot, Gateway: true}
			s.updateViewLater(o)
		})
		s.faultAfter(d, func() { s.learnLater(o, n, s.gossipDelay()) })
	}
}

// crashAndReturn ends n's process or its host, and starts its next run after the time d.
func (s *sim) crashAndReturn(n *simNode, isHost bool, d time.Duration, started func(next *simNode)) {
	if isHost {
		s.endHost(n)
	} else {
		s.killNode(n)
	}
	s.faultAfter(d, func() {
		s.note("%s comes back", n.id)
		started(s.startCandidate(n.id))
	})
}

// restartHosts restarts up to all holders but one under their names. In half of the cases the fleet is cut while the next runs
// turn from gateways into holders.
func (s *sim) restartHosts() {
	holders := s.voters()
	if len(holders) < 2 || len(holders) < len(s.sets.latest.Voters) {
		return
	}
	s.rng.Shuffle(len(holders), func(i, j int) { holders[i], holders[j] = holders[j], holders[i] })
	isCut, back := s.rng.IntN(2) == 0, s.randomTime(5*time.Second)
	isHost := isCut || s.rng.IntN(2) == 0
	c := s.randomSplit()
	for _, n := range holders[:1+s.rng.IntN(len(holders)-1)] {
		c.side[n.id] = true
		s.crashAndReturn(n, isHost, back+s.randomTime(50*time.Millisecond), func(*simNode) {})
	}
	if isCut {
		s.splitFor(c, back+100*time.Millisecond+s.randomTime(400*time.Millisecond))
	}
}

// restartBesideCut cuts off as many holders as the majority can spare, and restarts one of the others once these miss them. The
// next run must get its place back.
func (s *sim) restartBesideCut() {
	holders := s.voters()
	if len(holders) < 3 || len(holders) < len(s.sets.latest.Voters) {
		return
	}
	s.rng.Shuffle(len(holders), func(i, j int) { holders[i], holders[j] = holders[j], holders[i] })
	c := &split{side: map[ring.Member]bool{}}
	for _, n := range holders[1 : 1+(len(holders)-1)/2] {
		c.side[n.id] = true
	}
	s.beginSplit(c)
	s.faultAfter(4*time.Second, func() {
		s.crashAndReturn(holders[0], s.rng.IntN(2) == 0, s.randomTime(3*time.Second), func(next *simNode) {
			c.late = append(c.late, next)
			s.separate(c, next)
		})
	})
	s.faultAfter(11*time.Second, func() { s.endSplit(c) })
}

// succeedHolders replaces some holders or all by successors. Meanwhile the fleet may be cut, or a node may be killed.
func (s *sim) succeedHolders() {
	isAll := s.rng.IntN(2) == 0
	for _, n := range s.voters() {
		if id := s.spareName(); id != "" && (isAll || s.rng.IntN(2) == 0) {
			s.note("%s succeeds %s", id, n.id)
			n.successor = s.startCandidate(id)
			n.successor.seat = cmp.Or(n.seat, n.id)
			s.awaitSuccessor(n)
		}
	}
	s.faultAfter(300*time.Millisecond+s.randomTime(time.Second), pick(s, []func(){s.cut, s.kill, func() {}}))
}

// awaitSuccessor makes n leave once it counts its successor.
func (s *sim) awaitSuccessor(n *simNode) {
	next := n.successor
	switch m := n.core.members[next.id]; {
	case !n.alive || !next.alive:
	case m != nil && n.core.voters.Votes(m.id):
		s.startLeaving(n, func() {})
	default:
		s.faultAfter(20*time.Millisecond, func() { s.awaitSuccessor(n) })
	}
}

// isSucceeded reports whether o sees a successor of m as a holder, so that m is not in o's table.
func (s *sim) isSucceeded(o *simNode, m Member) bool {
	n := s.nodes[m.ID]
	if n.boot != m.Boot || n.successor == nil {
		return false
	}
	next, ok := o.sees[n.successor.id]
	return ok && !next.Gateway
}

// seatedTable returns the ring of the named nodes, in which a successor has exactly the partitions of its predecessor.
func (s *sim) seatedTable(names []ring.Member) *ring.Table {
	if s.kind != promotions {
		return s.tables.table(names)
	}
	seats, isTaken := map[ring.Member]ring.Member{}, map[ring.Member]bool{}
	for _, id := range names {
		seat := cmp.Or(s.nodes[id].seat, id)
		for isTaken[seat] { // a predecessor has restarted
			seat += "'"
		}
		seats[id], isTaken[seat] = seat, true
	}
	s.tables.mu.Lock()
	defer s.tables.mu.Unlock()
	table, err := s.tables.build.SeatedTable(seats)
	if err != nil {
		panic(err)
	}
	return table
}

var promotionSeeds = flag.Uint64("promotion-seeds", pairsMost, "how many seeds TestSimPromotions tries")

// However gateways become holders, at most one side of a cut decides, no limit is passed, and no request is wrongly refused.
func TestSimPromotions(t *testing.T) {
	testtier.Slow(t)
	var promoted, waiting atomic.Int64
	trySeeds(t, *promotionSeeds, newPromotionSim, func(s *sim) {
		promoted.Add(int64(s.promoted))
		waiting.Add(int64(s.waiting))
	})
	t.Logf("%d gateways became holders, and %d of them waited until a cut healed", promoted.Load(), waiting.Load())
	if *seed == 0 && waiting.Load() < int64(*promotionSeeds)/4 {
		t.Errorf("only %d nodes waited for their admission in %d seeds", waiting.Load(), *promotionSeeds)
	}
}
