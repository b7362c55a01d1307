package core

import (
	"slices"
	"time"

	"github.com/noriahq/noria/ring"
)

// These are the simulator's crash faults.

// whenQuiet wraps faults so that they never overlap.
func (s *sim) whenQuiet(faults ...func()) []func() {
	for i, fault := range faults {
		faults[i] = func() {
			if s.isQuiet() {
				fault()
			}
		}
	}
	return faults
}

func (s *sim) isQuiet() bool {
	return s.openFaults == 0 && s.isConverged && s.now > s.convergedAt+time.Second
}

// restartBehindProxy makes messages fail immediately, without evidence of an exit.
func (s *sim) restartBehindProxy() {
	if n := s.pickVictim(); n != nil && !n.gateway && !n.draining {
		s.crashAndReturn(n, true, s.randomTime(6*time.Second), func(*simNode) {})
		s.trace("a proxy accepts connections for %s", n.id)
		n.refuses = true
	}
}

// crashTwice kills a second holder while replicas are rebuilding. Both return.
func (s *sim) crashTwice() {
	holders := s.shuffledHolders()
	if len(holders) < 3 {
		return
	}
	gap := s.randomTime(time.Second)
	s.crashAndReturn(holders[0], false, gap+s.randomTime(5*time.Second), func(*simNode) {})
	s.awaitRebuild(holders[1], s.now+gap, func() {
		for _, b := range s.budgets {
			s.spend(holders[1], &simSpend{budget: b, cost: 1})
		}
		s.faultAfter(s.randomTime(2*simTick), func() {
			s.crashAndReturn(holders[1], false, s.randomTime(5*time.Second), func(*simNode) {})
		})
	})
}

// awaitRebuild waits until n lacks a full replica, or until the deadline.
func (s *sim) awaitRebuild(n *simNode, until time.Duration, then func()) {
	if s.now >= until || slices.ContainsFunc(n.core.parts, func(q partition) bool { return q.state == holding && q.replication.get().heir == nil }) {
		then()
		return
	}
	s.faultAfter(s.randomTime(simTick), func() { s.awaitRebuild(n, until, then) })
}

// crashMajority restarts most or all holders from disk, in any order.
func (s *sim) crashMajority() {
	if !s.hasJournals {
		s.crashTwice()
		return
	}
	holders, within := s.shuffledHolders(), pick(s, []time.Duration{time.Millisecond, 2 * time.Second})
	for _, n := range holders[s.rng.IntN((len(holders)+1)/2):] {
		s.faultAfter(s.randomTime(within), func() {
			s.crashAndReturn(n, s.rng.IntN(2) == 0, within+s.randomTime(5*time.Second), func(next *simNode) {
				next.joined = len(s.alive) == 1
			})
		})
	}
}

// stepDownAndCrash breaks a link until one end steps down, then crashes the other end and a third
// holder. The first returns with outdated files.
func (s *sim) stepDownAndCrash() {
	holders := s.shuffledHolders()
	if len(holders) < 3 || !s.hasJournals {
		s.crashTwice()
		return
	}
	x, y := min(holders[0].id, holders[1].id), max(holders[0].id, holders[1].id)
	s.blockLinksFor(7*time.Second, func(a, b ring.Member) bool { return a == x && b == y || a == y && b == x })
	s.faultAfter(5*time.Second, func() { s.crashAndReturn(s.nodes[x], false, 3*time.Second, func(*simNode) {}) })
	s.faultAfter(7*time.Second+s.randomTime(time.Second), func() { s.crashAndReturn(holders[2], false, 4*time.Second, func(*simNode) {}) })
}

// replaceEvery suffices to detect and remove a lost voter.
const replaceEvery = 11 * time.Second

// replaceHosts replaces up to three hosts in turn, under new names. The losses must not accumulate.
func (s *sim) replaceHosts() {
	holders := s.shuffledHolders()
	if len(holders) < 3 {
		return
	}
	for i, n := range holders[:2+s.rng.IntN(2)] {
		at := time.Duration(i) * replaceEvery
		s.faultAfter(at+time.Second, func() { s.loseHost(n) })
		s.faultAfter(at+s.randomTime(3*time.Second), func() {
			s.trace("%s replaces %s", s.unusedName(), n.id)
			s.start(s.unusedName())
		})
	}
}
