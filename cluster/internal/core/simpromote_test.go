package core

import (
	"cmp"
	"flag"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// Gateways become holders during network partitions, crashes, restarts and rollouts.

func newPromotionSim(seed uint64, bug string, tables *simTables) *sim {
	s := newSim(seed, bug, tables)
	s.kind, s.hasGateways = promotions, false
	for i := range 2 + int(seed%3) {
		s.after(time.Duration(i+3)*100*time.Millisecond, func() { s.startCandidate(s.unusedName()) })
	}
	for range 3 {
		s.after(time.Millisecond+s.randomTime(2*time.Second), s.joinGateway)
	}
	return s
}

func (s *sim) promotionFaults() []func() {
	return s.whenQuiet(s.joinAroundSplit, s.promoteAroundSplit, s.isolateGateways, s.promoteAndCrash, s.restartHosts,
		s.restartDuringSplit, s.replaceHolders)
}

// startCandidate starts a future holder, as a gateway in the promotions scenario.
func (s *sim) startCandidate(id ring.Member) *simNode {
	if s.kind != promotions {
		return s.start(id)
	}
	n := s.startAs(id, true)
	s.promoteAfter(n, 100*time.Millisecond+s.randomTime(200*time.Millisecond))
	return n
}

// promoteAfter promotes n after d. Its own view may lag the others'.
func (s *sim) promoteAfter(n *simNode, d time.Duration) {
	n.isPromoting = true
	s.faultAfter(d, func() {
		if !n.alive {
			return
		}
		s.trace("%s becomes a holder", n.id)
		n.gateway, n.isPromoting = false, false
		s.promoted++
		s.updateFaults()
		for _, o := range s.alive {
			if o != n {
				s.learnLater(o, n, s.gossipDelay())
			}
		}
		s.faultAfter(s.randomTime(300*time.Millisecond), func() {
			n.view[n.id] = n.member()
			s.updateViewLater(n)
		})
	})
}

func (s *sim) spareGateways() []*simNode {
	return slices.DeleteFunc(slices.Clone(s.alive), func(n *simNode) bool { return !n.gateway || n.isPromoting })
}

// splitAfter partitions the network after d, for several seconds.
func (s *sim) splitAfter(c *split, d time.Duration) {
	s.faultAfter(d, func() { s.beginSplit(c) })
	s.faultAfter(d+6*time.Second+s.randomTime(3*time.Second), func() { s.endSplit(c) })
}

func (s *sim) randomSplit() *split {
	c := &split{side: map[ring.Member]bool{}}
	for _, n := range s.alive {
		c.side[n.id] = s.rng.IntN(2) == 0
	}
	return c
}

func (s *sim) promoteAroundSplit() {
	c := s.randomSplit()
	s.splitAfter(c, time.Second)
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

// isolateGateways separates the gateways from all holders, then adds and promotes nodes on their side.
func (s *sim) isolateGateways() {
	c := &split{side: map[ring.Member]bool{}}
	gateways := s.spareGateways()
	for _, n := range gateways {
		c.side[n.id] = true
	}
	s.splitAfter(c, 0)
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

func (s *sim) promoteAndCrash() {
	gateways := s.spareGateways()
	if len(gateways) == 0 {
		return
	}
	n := pick(s, gateways)
	s.promoteAfter(n, 300*time.Millisecond)
	crash := pick(s, []func(){s.kill, s.killHost, s.suspectBySome, func() { s.mistakeForGateway(n) }})
	s.faultAfter(s.randomTime(1500*time.Millisecond), crash)
}

// mistakeForGateway gives some nodes a stale view from before n's promotion.
func (s *sim) mistakeForGateway(n *simNode) {
	s.trace("%s is taken for a gateway", n.id)
	for _, o := range s.alive {
		if o == n || s.rng.IntN(4) == 0 {
			continue
		}
		d := time.Second + s.randomTime(4*time.Second)
		s.beginSuspicion(d)
		s.faultAfter(s.randomTime(time.Second), func() {
			o.view[n.id] = Member{ID: n.id, Boot: n.boot, Gateway: true}
			s.updateViewLater(o)
		})
		s.faultAfter(d, func() { s.learnLater(o, n, s.gossipDelay()) })
	}
}

func (s *sim) crashAndReturn(n *simNode, isHost bool, d time.Duration, started func(next *simNode)) {
	if isHost {
		s.loseHost(n)
	} else {
		s.killNode(n)
	}
	s.faultAfter(d, func() {
		s.trace("%s comes back", n.id)
		started(s.startCandidate(n.id))
	})
}

// restartHosts restarts up to all holders but one. Half the time, the network splits during their promotion.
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
		s.splitAfter(c, back+100*time.Millisecond+s.randomTime(400*time.Millisecond))
	}
}

// restartDuringSplit isolates the largest minority and restarts another holder, which must regain its vote.
func (s *sim) restartDuringSplit() {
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

// replaceHolders rolls out successors, possibly during a split or crash.
func (s *sim) replaceHolders() {
	isAll := s.rng.IntN(2) == 0
	for _, n := range s.voters() {
		if id := s.unusedName(); id != "" && (isAll || s.rng.IntN(2) == 0) {
			s.trace("%s succeeds %s", id, n.id)
			n.successor = s.startCandidate(id)
			n.successor.seat = cmp.Or(n.seat, n.id)
			s.awaitSuccessor(n)
		}
	}
	s.faultAfter(300*time.Millisecond+s.randomTime(time.Second), pick(s, []func(){s.splitNetwork, s.kill, func() {}}))
}

// awaitSuccessor drains n once its successor votes.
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

// isReplaced reports whether m's successor is a holder in o's view.
func (s *sim) isReplaced(o *simNode, m Member) bool {
	n := s.nodes[m.ID]
	if n.boot != m.Boot || n.successor == nil {
		return false
	}
	next, ok := o.view[n.successor.id]
	return ok && !next.Gateway
}

// seatedTable returns a ring in which each successor has its predecessor's position, or seat.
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

var promotionSeeds = flag.Uint64("promotion-seeds", defaultScenarioSeeds, "how many seeds TestSimPromotions tries")

// Promotions cause no split brain, exceeded limit or false rejection.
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
