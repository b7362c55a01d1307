package core

import (
	"flag"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// Simultaneous faults can destroy all copies of a partition. Its new holder must detect that, so
// that keys with the cold start bucket.Empty get no new burst.

const maxPairClusterSize = 7

func newPairSim(seed uint64, bug string, tables *simTables) *sim {
	s := newSim(seed, bug, tables)
	s.kind, s.hasGateways = pairs, false
	if seed%2 == 0 {
		s.net.replicaDelay = 150 * time.Millisecond
	}
	if s.growFirst = seed%4 == 0 && !s.hasJournals; s.growFirst { // with journals, the old voters would be needed
		return s
	}
	for i := range 4 {
		s.after(time.Duration(i+3)*100*time.Millisecond, func() { s.start(s.unusedName()) })
	}
	return s
}

// pickPair returns a holder and its heir, if the quorum can spare both.
func (s *sim) pickPair() (holder, heir *simNode, ok bool) {
	if s.countStaying() < 5 || !s.canLose(2) {
		return nil, nil, false
	}
	holder = pick(s, s.voters())
	p := s.rng.IntN(simPartitions)
	for range simPartitions {
		if q := &holder.core.parts[p]; q.state == holding && q.replication.get().heir != nil {
			if heir = s.nodes[q.replication.get().heir.id]; heir.alive && heir.boot == q.replication.get().heir.boot {
				return holder, heir, true
			}
		}
		p = (p + 1) % simPartitions
	}
	return nil, nil, false
}

func (s *sim) killBoth() {
	if a, b, ok := s.pickPair(); ok {
		s.killNode(a)
		s.faultAfter(s.randomTime(5*time.Millisecond), func() { s.killNode(b) })
	}
}

// joinAndKillBoth kills a holder and its heir while replicas move to a new node.
func (s *sim) joinAndKillBoth() {
	if id := s.unusedName(); id != "" {
		s.trace("%s joins", id)
		s.start(id)
		s.faultAfter(100*time.Millisecond+s.randomTime(time.Second), s.killBoth)
	}
}

// killBothMidReplica kills a holder and its heir while the next heir has a partial replica.
// Requests detect that before views change, and another joiner claims the partition.
func (s *sim) killBothMidReplica() {
	if id := s.unusedName(); id != "" {
		s.trace("%s joins", id)
		s.start(id)
		s.faultAfter(s.randomTime(400*time.Millisecond), s.join)
		s.killWhenPartial(400)
	}
}

// killWhenPartial polls up to polls times for a partial replica.
func (s *sim) killWhenPartial(polls int) {
	if polls == 0 || s.countStaying() < 5 || !s.canLose(2) {
		return
	}
	holder, heir := s.findPartial()
	if holder == nil {
		s.faultAfter(3*time.Millisecond, func() { s.killWhenPartial(polls - 1) })
		return
	}
	s.trace("the heir of %s has only a part of a replica", holder.id)
	s.killNode(holder)
	s.killNode(heir)
	for _, o := range s.alive {
		s.faultAfter(s.randomTime(5*time.Millisecond), func() { s.runAt(o, func() { s.reportDead(o, holder) }) })
	}
	s.faultAfter(s.randomTime(100*time.Millisecond), s.join)
}

// reportDead simulates requests at o detecting n's exit.
func (s *sim) reportDead(o, n *simNode) {
	for p := range o.core.parts {
		o.core.Lost(ring.Partition(p), n.id)
	}
}

// findPartial returns the holder and full-replica heir of a partition that also has a partial
// replica, or nil.
func (s *sim) findPartial() (holder, heir *simNode) {
	for p := range simPartitions {
		var part bool
		holder, heir = nil, nil
		for _, n := range s.voters() {
			switch q := &n.core.parts[p]; {
			case q.state == holding:
				holder = n
			case q.state != absent || !q.replica.get().Exists():
			case q.replica.get().FullSeq() > 0:
				heir = n
			default:
				part = true
			}
		}
		if part && holder != nil && heir != nil {
			return holder, heir
		}
	}
	return nil, nil
}

// growAndKillOld more than doubles the cluster and kills the old nodes, so nobody remembers who
// held the unmoved partitions.
func (s *sim) growAndKillOld() {
	old := s.voters()
	if len(old) < 2 || len(old) > 3 {
		return
	}
	for range len(old) + 1 {
		s.trace("%s joins", s.unusedName())
		s.start(s.unusedName())
	}
	s.faultAfter(100*time.Millisecond+s.randomTime(time.Second), func() {
		for _, n := range old {
			s.killNode(n)
		}
	})
}

func (s *sim) killBothHosts() {
	a, b, ok := s.pickPair()
	if !ok {
		return
	}
	for _, n := range []*simNode{a, b} {
		s.loseHost(n)
	}
}

// leaveAndKill drains one of a holder and its heir, and kills the other.
func (s *sim) leaveAndKill() {
	a, b, ok := s.pickPair()
	if !ok {
		return
	}
	if s.rng.IntN(2) == 0 {
		a, b = b, a
	}
	s.startLeaving(a, func() {})
	s.faultAfter(10*time.Millisecond+s.randomTime(400*time.Millisecond), func() { s.killNode(b) })
}

// resumeAndKillBoth kills a holder and its heir as a third node resumes from a long stall.
func (s *sim) resumeAndKillBoth() {
	if s.countStaying() < 6 || !s.canLose(2) {
		return
	}
	n := pick(s, s.voters())
	s.pauseFor(n, 4500*time.Millisecond+s.randomTime(time.Second))
	s.faultAfter(4*time.Second+s.randomTime(2*time.Second), func() {
		if a, b, ok := s.pickPair(); ok && a != n && b != n {
			s.killNode(a)
			s.killNode(b)
		}
	})
}

// faultAfter runs do after d, counting as an open fault until then.
func (s *sim) faultAfter(d time.Duration, do func()) {
	s.openFaults++
	s.after(d, func() {
		s.openFaults--
		do()
	})
}

func (s *sim) restoreClusterSize() {
	for len(s.voters()) < maxPairClusterSize && s.unusedName() != "" {
		s.trace("%s joins", s.unusedName())
		s.start(s.unusedName())
	}
}

var pairSeeds = flag.Uint64("pair-seeds", defaultScenarioSeeds, "how many seeds TestSimPairs tries")

// If one copy survives, nothing is forgotten.
func TestSimPairs(t *testing.T) {
	testtier.Slow(t)
	var lost atomic.Int64
	trySeeds(t, *pairSeeds, newPairSim, func(s *sim) {
		for _, n := range s.nodes {
			lost.Add(int64(n.core.stats.counts.Moved[Cold]))
		}
	})
	if *seed == 0 && lost.Load() < int64(*pairSeeds)/2 {
		t.Errorf("only %d partitions were lost in %d seeds", lost.Load(), *pairSeeds)
	}
	t.Logf("%d partitions were lost", lost.Load())
}

func (s *sim) nextColdStart() bucket.ColdStart {
	if s.kind == pairs && len(s.keys)%2 == 0 {
		return bucket.Empty
	}
	return bucket.Full
}

func TestSimPairsPlanted(t *testing.T) {
	testtier.Long(t)
	if !hasBugs(t) {
		return
	}
	tables := newTables()
	for _, bug := range pairBugs {
		findBug(t, bug, func(seed uint64, bug string) error { return newPairSim(seed, bug, tables).simulate() })
	}
}
