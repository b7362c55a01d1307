package core

import (
	"flag"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// Nodes stall or respond slowly, while others join and leave. Connections are ordered, lossless
// streams, and replies count for as long as on real nodes. The only requests are for sync budgets.

// simSlowness is the state of the scenario slowNodes.
type simSlowness struct {
	hasCrashes bool                             // the fault is isolateExtended
	hasSealed  bool                             // a leaver has stopped deciding, and may have renounced its vote
	arrivals   map[[2]ring.Member]time.Duration // of the last message, by sender and receiver

	extended, evacuated, renounced int // nodes
}

func newSlowSim(seed uint64, bug string, tables *simTables) *sim {
	s := newSim(seed, bug, tables)
	s.kind, s.hasGateways, s.pace, s.net = slowNodes, false, 0, network{delay: s.net.delay}
	s.sizes.messageParcels = max(s.sizes.messageParcels, 64/s.sizes.parcelEntries) // round trips take seconds
	s.overlap.size = pick(s, []int{3, 4, 5, 5, 5, 6})
	s.slowness = simSlowness{hasCrashes: seed%5 == 0, arrivals: map[[2]ring.Member]time.Duration{}}
	s.after(0, s.probeLoop)
	return s
}

// probeLoop finds the exits of members that had already been dropped, as package members does.
func (s *sim) probeLoop() {
	for _, o := range s.alive {
		if o.core.rings.table == nil || s.now < o.paused {
			continue
		}
		for _, r := range o.core.Absent(s.clock(o)) {
			if n := s.nodes[r.ID]; n.hasExited && n.boot == r.Boot && s.isLinked(o.id, n.id) {
				o.core.MarkExited(s.clock(o), Incarnation{ID: n.id, Boot: n.boot})
				s.sendOutbox(o)
			}
		}
	}
	s.after(time.Second, s.probeLoop)
}

// nextSlowFault overlaps faults, once all founders vote.
func (s *sim) nextSlowFault(until time.Duration) {
	switch {
	case s.now >= until:
		s.faultsOver = true
		return
	case !s.sets.latest.Grown:
	case s.slowness.hasCrashes:
		s.isolateExtended()
		until = s.now
	default:
		pick(s, []func(){s.slowSome, s.slowSome, s.pauseSome, s.pausePair, s.pausePair, s.splitNetwork, s.join, s.join, s.drainSome, s.drainSome})()
	}
	s.after(s.randomTime(4*time.Second), func() { s.nextSlowFault(until) })
}

// streamDelay adds the lag of slow nodes to a message's delay, and keeps it behind earlier ones.
func (s *sim) streamDelay(from, to ring.Member, d time.Duration) time.Duration {
	for _, n := range [...]*simNode{s.nodes[from], s.nodes[to]} {
		if s.now < n.slowUntil {
			d = max(d, minLag+s.randomTime(n.maxLag-minLag+1))
		}
	}
	way := [2]ring.Member{from, to}
	s.slowness.arrivals[way] = max(s.slowness.arrivals[way], s.now+d)
	return s.slowness.arrivals[way] - s.now
}

const (
	minLag = 300 * time.Millisecond
	maxLag = 3 * time.Second
)

func (s *sim) someHolders() []*simNode {
	holders := s.shuffledHolders()
	return holders[:1+s.rng.IntN(len(holders))]
}

// slowSome slows down any number of holders. Gossip drops some of them by mistake.
func (s *sim) slowSome() {
	lasts := 2*time.Second + s.randomTime(12*time.Second)
	for _, n := range s.someHolders() {
		s.slowDown(n, lasts)
		if s.rng.IntN(3) == 0 {
			s.faultAfter(s.randomTime(lasts), func() { s.suspectAmongOthers(n) })
		}
	}
}

func (s *sim) slowDown(n *simNode, lasts time.Duration) {
	n.slowUntil, n.maxLag = max(n.slowUntil, s.now+lasts), minLag+s.randomTime(maxLag-minLag)
	s.trace("%s is slow for %v, by up to %v", n.id, lasts, n.maxLag)
	s.updateFaults()
	s.faultAfter(lasts+maxLag, s.updateFaults)
}

func (s *sim) pauseSome() {
	lasts := s.randomTime(8 * time.Second)
	for _, n := range s.someHolders() {
		s.pauseFor(n, lasts+s.randomTime(time.Second))
	}
}

// pausePair silences both copies of some partitions, for long enough that a quorum starts them cold.
// They may be slow afterward, while a node joins that never saw them missing.
func (s *sim) pausePair() {
	holders, lasts, isSlow := s.shuffledHolders(), 4*time.Second+s.randomTime(8*time.Second), s.rng.IntN(2) == 0
	for _, n := range holders[:min(len(holders), 2)] {
		s.pauseFor(n, lasts+s.randomTime(time.Second))
		if isSlow {
			s.slowDown(n, lasts+8*time.Second)
		}
	}
	if s.rng.IntN(2) == 0 {
		s.faultAfter(lasts+s.randomTime(3*time.Second), s.join)
	}
}

// isolateExtended isolates a holder once its fence is extended, and then restarts other voters.
// One of them must still know of the extension: from its disk, or because it keeps running.
func (s *sim) isolateExtended() {
	holders := s.shuffledHolders()
	n, others, until := holders[0], holders[1:], s.now+20*time.Second
	s.slowDown(n, 20*time.Second)
	s.await(func() bool { return n.core.roster.Fences().Own() > timing.Fence || s.now >= until }, func() {
		s.faultAfter(s.randomTime(3*time.Second), func() {
			n.slowUntil, n.suspectsNobody = s.now, true // or it would stop as soon as its view lacks a quorum
			s.blockLinksFor(timing.MaxFence+s.randomTime(4*time.Second), func(a, b ring.Member) bool { return (a == n.id) != (b == n.id) })
			if s.hasJournals && s.rng.IntN(2) == 0 {
				s.restartSoon(others[0])
			}
			for _, o := range others[1:] {
				if s.hasJournals || o == others[1] {
					s.restartSoon(o)
				}
			}
		})
	})
}

func (s *sim) restartSoon(n *simNode) {
	s.faultAfter(s.randomTime(2*time.Second), func() {
		s.killNode(n)
		s.faultAfter(s.randomTime(time.Second), func() {
			s.trace("%s comes back", n.id)
			s.start(n.id)
		})
	})
}

// drainSome makes any number of holders leave, but keeps a voter.
func (s *sim) drainSome() {
	staying := slices.DeleteFunc(s.shuffledHolders(), func(n *simNode) bool { return n.draining })
	i := slices.IndexFunc(staying, func(n *simNode) bool { return n.core.IsAdmitted() })
	if i < 0 || len(staying) < 2 {
		return
	}
	staying = slices.Delete(staying, i, i+1)
	for _, n := range staying[:1+s.rng.IntN(len(staying))] {
		s.drainWithin(n, 4*time.Second+s.randomTime(16*time.Second))
	}
}

var slowSeeds = flag.Uint64("slow-seeds", 20, "how many seeds TestSimSlow tries")

// Slowness never yields two holders, and forgets no sync spend unless a process is killed or no
// staying member responds before a drain deadline.
func TestSimSlow(t *testing.T) {
	testtier.Slow(t)
	var extended, evacuated, renounced int
	trySeeds(t, *slowSeeds, newSlowSim, func(s *sim) {
		extended, evacuated, renounced = extended+s.slowness.extended, evacuated+s.slowness.evacuated, renounced+s.slowness.renounced
	})
	t.Logf("%d nodes extended their fence, %d evacuated and %d renounced their vote", extended, evacuated, renounced)
	if *seed == 0 && *slowSeeds >= 20 && (extended == 0 || evacuated == 0) {
		t.Error("no fence was extended, or no node evacuated")
	}
}

var slowBugs = []string{"extension-not-awaited", "silence-is-loss"}

func TestSimSlowPlanted(t *testing.T) {
	testtier.Long(t)
	if !hasBugs(t) {
		return
	}
	tables := newTables()
	for _, bug := range slowBugs {
		findBug(t, bug, func(seed uint64, bug string) error { return newSlowSim(seed, bug, tables).simulate() })
	}
}
