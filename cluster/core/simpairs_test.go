package core

import (
	"flag"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/ring"
)

// These tests make two faults at once. The holder of a partition dies together with its heir. Or a node dies while another
// leaves. Or a paused node resumes while others die. Such faults can destroy all copies of a partition. Its new holder
// must know that, so that keys with the cold start bucket.Empty never get a new burst.

// maxPairFleet limits the nodes that a fleet has before a pair of faults.
const maxPairFleet = 7

// newPairSim returns the fleet of a seed, with two faults at once.
func newPairSim(seed uint64, bug string, tables *simTables) *sim {
	s := newSim(seed, bug, tables)
	s.kind, s.mixed = pairs, false
	if seed%2 == 0 {
		s.net.filling = 150 * time.Millisecond
	}
	if s.renewFirst = seed%4 == 0 && !s.hasJournals; s.renewFirst { // with journals, the old voters would be needed
		return s
	}
	for i := range 4 {
		s.after(time.Duration(i+3)*100*time.Millisecond, func() { s.start(s.spareName()) })
	}
	return s
}

// pickPair returns the holder and the heir of a partition. ok is false if the other nodes would not be a majority.
func (s *sim) pickPair() (holder, heir *simNode, ok bool) {
	if s.countStaying() < 5 || !s.canLose(2) {
		return nil, nil, false
	}
	holder = pick(s, s.voters())
	p := s.rng.IntN(simPartitions)
	for range simPartitions {
		if q := &holder.core.parts[p]; q.state == holding && q.heir != nil {
			if heir = s.nodes[q.heir.id]; heir.alive && heir.boot == q.heir.boot {
				return holder, heir, true
			}
		}
		p = (p + 1) % simPartitions
	}
	return nil, nil, false
}

// killBoth kills a holder and its heir within a few milliseconds.
func (s *sim) killBoth() {
	if a, b, ok := s.pickPair(); ok {
		s.killNode(a)
		s.faultAfter(s.randomTime(5*time.Millisecond), func() { s.killNode(b) })
	}
}

// joinAndKillBoth kills a holder and its heir while replicas move to a new node.
func (s *sim) joinAndKillBoth() {
	if id := s.spareName(); id != "" {
		s.note("%s joins", id)
		s.start(id)
		s.faultAfter(100*time.Millisecond+s.randomTime(time.Second), s.killBoth)
	}
}

// tearAndKillBoth lets a node join and become the next heir. When that node has only a part of the replica, the holder and the
// old heir are killed. Requests detect the deaths before the views change. Then another node joins, and claims the partition from
// the nodes that have replicas.
func (s *sim) tearAndKillBoth() {
	if id := s.spareName(); id != "" {
		s.note("%s joins", id)
		s.start(id)
		s.faultAfter(s.randomTime(400*time.Millisecond), s.join)
		s.killWhenTorn(400)
	}
}

// killWhenTorn kills a holder and its heir as soon as the replica at the next heir is incomplete. The argument limits how often
// it checks for that.
func (s *sim) killWhenTorn(looks int) {
	if looks == 0 || s.countStaying() < 5 || !s.canLose(2) {
		return
	}
	holder, heir := s.findTorn()
	if holder == nil {
		s.faultAfter(3*time.Millisecond, func() { s.killWhenTorn(looks - 1) })
		return
	}
	s.note("the heir of %s has only a part of a replica", holder.id)
	s.killNode(holder)
	s.killNode(heir)
	for _, o := range s.alive {
		s.faultAfter(s.randomTime(5*time.Millisecond), func() { s.runAt(o, func() { s.reportDead(o, holder) }) })
	}
	s.faultAfter(s.randomTime(100*time.Millisecond), s.join)
}

// reportDead makes o learn that n's process has ended, as if requests for all partitions had detected that.
func (s *sim) reportDead(o, n *simNode) {
	for p := range o.core.parts {
		o.core.Lost(ring.Partition(p), n.id)
	}
}

// findTorn looks for a partition whose next heir has only a part of the replica. It returns the partition's holder and the node
// with the whole replica, or nil if there is no such partition.
func (s *sim) findTorn() (holder, heir *simNode) {
	for p := range simPartitions {
		var part bool
		holder, heir = nil, nil
		for _, n := range s.voters() {
			switch q := &n.core.parts[p]; {
			case q.state == holding:
				holder = n
			case q.state != away || q.replicaTerm == 0:
			case q.replicaWhole > 0:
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

// renewAndKill more than doubles the fleet, and kills all old nodes within a second. After that, no node is left that
// knew the holders of the partitions that had not moved.
func (s *sim) renewAndKill() {
	old := s.voters()
	if len(old) < 2 || len(old) > 3 {
		return
	}
	for range len(old) + 1 {
		s.note("%s joins", s.spareName())
		s.start(s.spareName())
	}
	s.faultAfter(100*time.Millisecond+s.randomTime(time.Second), func() {
		for _, n := range old {
			s.killNode(n)
		}
	})
}

// killBothHosts ends the hosts of a holder and its heir.
func (s *sim) killBothHosts() {
	a, b, ok := s.pickPair()
	if !ok {
		return
	}
	for _, n := range []*simNode{a, b} {
		s.endHost(n)
	}
}

// leaveAndKill kills a node shortly after another one has begun to leave. One of the two is a holder, and the other is its heir.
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

// thawAndKillBoth makes a node stand still until others have taken over its partitions. When it resumes, another holder and its
// heir are killed.
func (s *sim) thawAndKillBoth() {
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

// faultAfter runs a function after the time d. The fault counts as open until then.
func (s *sim) faultAfter(d time.Duration, do func()) {
	s.openFaults++
	s.after(d, func() {
		s.openFaults--
		do()
	})
}

// refillFleet brings the fleet back to its full size.
func (s *sim) refillFleet() {
	for len(s.voters()) < maxPairFleet && s.spareName() != "" {
		s.note("%s joins", s.spareName())
		s.start(s.spareName())
	}
}

// startCold records that a partition started without the buckets of its former holder.
func (j *judge) startCold(now time.Duration) {
	j.refill(now)
	j.least = min(j.least, 0)
}

var pairSeeds = flag.Uint64("pair-seeds", pairsMost, "how many seeds TestSimPairs tries")

// If all copies of a partition are lost at once, a key with a quota and the cold start Empty never gets tokens again.
// If one copy is left, nothing is forgotten.
func TestSimPairs(t *testing.T) {
	testtier.Slow(t)
	var lost atomic.Int64
	trySeeds(t, *pairSeeds, newPairSim, func(s *sim) {
		for _, n := range s.nodes {
			lost.Add(int64(n.core.tally.counts.Moved[Cold]))
		}
	})
	if *seed == 0 && lost.Load() < int64(*pairSeeds)/2 {
		t.Errorf("only %d partitions were lost in %d seeds", lost.Load(), *pairSeeds)
	}
	t.Logf("%d partitions were lost", lost.Load())
}

// nextColdStart returns the cold start of the next key.
func (s *sim) nextColdStart() bucket.ColdStart {
	if s.kind == pairs && len(s.keys)%2 == 0 {
		return bucket.Empty
	}
	return bucket.Full
}

// For each planted bug, one of a few hundred fleets with two faults at once breaks a promise.
func TestSimPairsPlanted(t *testing.T) {
	testtier.Long(t)
	if !hasBugs(t) {
		return
	}
	tables := newTables()
	for _, bug := range pairBugs {
		findBug(t, bug, func(seed uint64, bug string) error { return newPairSim(seed, bug, tables).runStory() })
	}
}
