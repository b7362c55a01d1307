package core

import (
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
