package core

import (
	"time"

	"github.com/noriahq/noria/ring"
)

// cut divides the nodes into two sides for a while.
func (s *sim) cut() {
	if len(s.alive) < 3 {
		return
	}
	side := map[ring.Member]bool{}
	for _, n := range s.alive {
		side[n.id] = s.rng.IntN(3) == 0
	}
	s.cutLinks(func(a, b ring.Member) bool { return side[a] != side[b] })
}

// cutAndLeave makes a node leave just before the network is cut.
func (s *sim) cutAndLeave() {
	s.leave()
	s.openFaults++
	s.after(s.randomTime(time.Second), func() {
		s.openFaults--
		s.cut()
	})
}

// cutOneWay makes some nodes unable to hear one node for a while.
func (s *sim) cutOneWay() {
	mute := pick(s, s.alive)
	deaf := map[ring.Member]bool{}
	for _, n := range s.alive {
		deaf[n.id] = s.rng.IntN(2) == 0
	}
	s.cutLinks(func(a, b ring.Member) bool { return a == mute.id && deaf[b] })
}

// cutLinks breaks, for a while, the links for which the given function returns true. The nodes at both ends stop seeing each
// other, even if only one direction is broken, unless a third node reaches both. It returns the duration of the cut.
func (s *sim) cutLinks(are func(a, b ring.Member) bool) time.Duration {
	d := 200*time.Millisecond + s.randomTime(8*time.Second)
	s.cutLinksFor(d, are)
	return d
}

// cutLinksFor is cutLinks for the time d.
func (s *sim) cutLinksFor(d time.Duration, are func(a, b ring.Member) bool) {
	var cut [][2]ring.Member
	for _, a := range s.alive {
		for _, b := range s.alive {
			way := [2]ring.Member{a.id, b.id}
			if a == b || !are(a.id, b.id) || s.cuts[way] {
				continue
			}
			s.note("%s cannot reach %s for %v", a.id, b.id, d)
			s.cuts[way] = true
			cut = append(cut, way)
			s.forgetLater(a, b, s.detectionDelay(), false)
			s.forgetLater(b, a, s.detectionDelay(), false)
		}
	}
	s.openFaults++
	s.updateFaults()
	s.after(d, func() {
		s.note("heal")
		s.openFaults--
		s.refusals.lastEnd = s.now // a cut of gateways alone is in no node's faults
		for _, way := range cut {
			delete(s.cuts, way)
		}
		s.updateFaults()
		s.learnAll()
	})
}

// learnAll makes nodes that can reach each other see each other again.
func (s *sim) learnAll() {
	for _, a := range s.alive {
		for _, b := range s.alive {
			if a != b {
				s.learnLater(a, b, s.gossipDelay())
			}
		}
	}
}

// mistakeBySome makes some nodes believe for a while that a live node is dead.
func (s *sim) mistakeBySome() {
	n := pick(s, s.alive)
	s.note("%s is taken for dead", n.id)
	for _, o := range s.alive {
		if o != n && s.rng.IntN(3) > 0 {
			s.mistake(o, n)
		}
	}
}

// mistakeByAll makes all nodes believe for a while that a live node is dead.
func (s *sim) mistakeByAll() {
	n := s.pickVictim()
	if n == nil {
		return
	}
	s.note("%s is taken for dead by all", n.id)
	for _, o := range s.alive {
		if o != n {
			s.mistake(o, n)
		}
	}
}

// mistake makes o believe for a while that n is dead.
func (s *sim) mistake(o, n *simNode) {
	s.openFaults++
	s.after(s.randomTime(300*time.Millisecond), func() {
		if was, ok := o.sees[n.id]; ok && was.Boot == n.boot {
			delete(o.sees, n.id)
			s.updateViewLater(o)
		}
	})
	d := 500*time.Millisecond + s.randomTime(4*time.Second)
	s.beginDoubt(d)
	s.after(d, func() {
		s.openFaults--
		s.learnLater(o, n, s.gossipDelay())
	})
}
