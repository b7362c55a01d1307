package core

import (
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/ring"
)

func (s *sim) splitNetwork() {
	if len(s.alive) < 3 {
		return
	}
	side := map[ring.Member]bool{}
	for _, n := range s.alive {
		side[n.id] = s.rng.IntN(3) == 0
	}
	s.blockLinks(func(a, b ring.Member) bool { return side[a] != side[b] })
}

func (s *sim) leaveAndSplit() {
	s.leave()
	s.openFaults++
	s.after(s.randomTime(time.Second), func() {
		s.openFaults--
		s.splitNetwork()
	})
}

// blockOneWay blocks one node's messages to some others.
func (s *sim) blockOneWay() {
	mute := pick(s, s.alive)
	deaf := map[ring.Member]bool{}
	for _, n := range s.alive {
		deaf[n.id] = s.rng.IntN(2) == 0
	}
	s.blockLinks(func(a, b ring.Member) bool { return a == mute.id && deaf[b] })
}

// blockLinks blocks the selected links, and returns for how long. Both ends lose sight of each
// other, even on a one-way block, unless a third node reaches both.
func (s *sim) blockLinks(match func(a, b ring.Member) bool) time.Duration {
	d := 200*time.Millisecond + s.randomTime(8*time.Second)
	s.blockLinksFor(d, match)
	return d
}

func (s *sim) blockLinksFor(d time.Duration, match func(a, b ring.Member) bool) {
	var cut [][2]ring.Member
	for _, a := range s.alive {
		for _, b := range s.alive {
			way := [2]ring.Member{a.id, b.id}
			if a == b || !match(a.id, b.id) || s.blocked[way] {
				continue
			}
			s.trace("%s cannot reach %s for %v", a.id, b.id, d)
			s.blocked[way] = true
			cut = append(cut, way)
			s.forgetLater(a, b, s.detectionDelay(), false)
			s.forgetLater(b, a, s.detectionDelay(), false)
		}
	}
	s.openFaults++
	s.updateFaults()
	s.after(d, func() {
		s.trace("heal")
		s.openFaults--
		for _, way := range cut {
			delete(s.blocked, way)
		}
		s.updateFaults()
		s.learnAll()
	})
}

// learnAll restores membership between connected nodes.
func (s *sim) learnAll() {
	for _, a := range s.alive {
		for _, b := range s.alive {
			if a != b {
				s.learnLater(a, b, s.gossipDelay())
			}
		}
	}
}

// suspectBySome makes some nodes temporarily declare a live node dead.
func (s *sim) suspectBySome() {
	s.suspectAmongOthers(pick(s, s.alive))
}

func (s *sim) suspectAmongOthers(n *simNode) {
	s.trace("%s is taken for dead", n.id)
	for _, o := range s.alive {
		if o != n && s.rng.IntN(3) > 0 {
			s.suspect(o, n)
		}
	}
}

func (s *sim) suspectByAll() {
	n := s.pickVictim()
	if n == nil {
		return
	}
	s.trace("%s is taken for dead by all", n.id)
	for _, o := range s.alive {
		if o != n {
			s.suspect(o, n)
		}
	}
}

func (s *sim) suspect(o, n *simNode) {
	s.openFaults++
	s.after(s.randomTime(300*time.Millisecond), func() {
		if was, ok := o.view[n.id]; ok && was.Boot == n.boot {
			delete(o.view, n.id)
			s.updateViewLater(o)
		}
	})
	d := 500*time.Millisecond + s.randomTime(4*time.Second)
	s.beginSuspicion(d)
	s.after(d, func() {
		s.openFaults--
		s.learnLater(o, n, s.gossipDelay())
	})
}

// In a split brain, b yields to a's term and then starts cold. The checker accepts that only if a
// has buckets of that term, which b cannot get.
func TestColdStartAfterYielding(t *testing.T) {
	const p, ownTerm, otherTerm = 0, 2, 10
	freeze := func(_ *sim, a, _ *simNode) { a.core.stopHolding(p, stale) }
	for name, tt := range map[string]struct {
		prepare     func(s *sim, a, b *simNode)
		heard       Term
		isJustified bool
	}{
		"a still serves":        {func(*sim, *simNode, *simNode) {}, otherTerm, true},
		"a has frozen buckets":  {freeze, otherTerm, true},
		"b has not yielded":     {func(s *sim, a, _ *simNode) { a.core.becomeHolder(s.clock(a), p, ownTerm) }, ownTerm, false},
		"a has another term":    {freeze, otherTerm + 1, false},
		"a has dropped buckets": {func(s *sim, a, b *simNode) { freeze(s, a, b); a.core.dropBuckets(p) }, otherTerm, false},
		"b can ask a": {func(s *sim, a, b *simNode) {
			freeze(s, a, b)
			b.view[a.id], b.core.members[a.id] = a.member(), &member{id: a.id}
		}, otherTerm, false},
	} {
		s := newSim(1, noBug, newTables())
		a, b := s.start("a"), s.start("b")
		s.evidence.until, s.parts[p].losses, s.parts[p].holder = forever, 1, b
		a.core.becomeHolder(s.clock(a), p, otherTerm)
		b.core.becomeHolder(s.clock(b), p, ownTerm)
		s.stampHeld(a, p)
		s.stampHeld(b, p)
		tt.prepare(s, a, b)
		a.holds[p], b.holds[p] = a.core.parts[p].state == holding, true

		b.core.stopHolding(p, stale)
		b.core.recordTerm(p, tt.heard)
		s.checkHolds(b)
		b.core.startCold(s.clock(b), p)
		s.checkCopies(b, p, false)
		if isCaught := s.failure != nil && strings.Contains(s.failure.Error(), "for lost"); isCaught == tt.isJustified {
			t.Errorf("%s: the checker reports %v", name, s.failure)
		}
	}
}
