package core

import (
	"time"

	"github.com/noriahq/noria/ring"
)

// This file injects the simulator's faults.

// A scenario is the kind of faults in a run.
type scenario uint8

const (
	moves         scenario = iota // nodes join and leave; no message is lost
	lossyMoves                    // with lost, delayed and duplicated messages
	kills                         // processes die, and their addresses refuse connections
	deaths                        // hosts die, which only gossip detects
	pauses                        // nodes stall
	networkSplits                 // network partitions
	oneWaySplits                  // asymmetric ones
	restarts                      // nodes come back under the same name
	flaps                         // gossip reports live nodes as dead
	firewalls                     // firewalls refuse connections to live processes
	halfBroken                    // one link breaks, or one disk hangs or is full
	crashes                       // several nodes crash, and restart in any order
	lostHosts                     // hosts are lost in turn, and replaced under new names
	everything
	scenarios

	blackouts      = scenarios     // full-cluster restarts; TestSimSaved
	pairs          = scenarios + 1 // simultaneous faults; TestSimPairs
	leavesInSplits = scenarios + 2 // TestSimLeaves
	joinsInSplits  = scenarios + 3 // TestSimJoins
	promotions     = scenarios + 4 // gateways become holders; TestSimPromotions
	overlaps       = scenarios + 5 // one fault during another; TestSimOverlaps
	slowNodes      = scenarios + 6 // TestSimSlow
)

func (k scenario) String() string {
	return [...]string{
		"moves", "rough moves", "kills", "deaths", "pauses", "cuts", "one-way cuts", "restarts", "flaps", "rejections",
		"half-broken", "crashes", "lost hosts", "everything", "blackouts", "pairs", "leaves in cuts", "joins in cuts",
		"promotions", "overlaps", "slow nodes",
	}[k]
}

func (k scenario) onlyMoves() bool { return k == moves || k == lossyMoves }

// nextFault injects a fault and schedules the next.
func (s *sim) nextFault(until time.Duration) {
	if s.now >= until {
		s.faultsOver = true
		return
	}
	if s.kind == slowNodes {
		s.nextSlowFault(until)
		return
	}
	kinds := [...][]func(){
		moves:         {s.join, s.leave, s.leaveAndReturn},
		lossyMoves:    {s.join, s.leave, s.leaveAndReturn},
		kills:         {s.kill, s.kill, s.joinAndKill},
		deaths:        {s.killHost, s.join},
		pauses:        {s.pause, s.pause, s.join},
		networkSplits: {s.splitNetwork, s.splitNetwork, s.leaveAndSplit},
		oneWaySplits:  {s.blockOneWay},
		restarts:      {s.restart, s.restart, s.leaveAndReturn, s.restartBehindProxy},
		firewalls:     {s.reject},
		halfBroken:    s.whenQuiet(s.breakLink, s.failDisk, s.failDisk),
		crashes:       s.whenQuiet(s.crashTwice, s.crashMajority, s.stepDownAndCrash),
		lostHosts:     s.whenQuiet(s.replaceHosts),
		flaps:         {s.suspectBySome, s.suspectBySome, s.suspectByAll},
		blackouts:     {s.join, s.leave, s.blackout, s.blackout},
		pairs: {
			s.killBoth, s.joinAndKillBoth, s.killBothMidReplica, s.killBothHosts, s.leaveAndKill, s.leaveAndKill,
			s.resumeAndKillBoth, s.resumeAndKillBoth, s.restoreClusterSize,
		},
		leavesInSplits: {s.leaveTogetherAndSplit},
		joinsInSplits:  {s.joinAroundSplit},
		promotions:     s.promotionFaults(),
		overlaps:       {s.beginOverlap},
		everything: {
			s.join, s.leave, s.kill, s.killHost, s.pause, s.splitNetwork, s.blockOneWay, s.restart, s.suspectBySome,
			s.suspectByAll, s.leaveAndSplit, s.reject, s.breakLink, s.failDisk, s.restartBehindProxy,
		},
	}[s.kind]
	next := kinds[s.rng.IntN(len(kinds))]
	if s.growFirst {
		next, s.growFirst = s.growAndKillOld, false
	}
	next()
	gap := 200*time.Millisecond + s.randomTime(2*time.Second)
	if !s.kind.onlyMoves() {
		gap += 5 * time.Second // allow recovery between losses
	}
	s.after(gap, func() { s.nextFault(until) })
}

func (s *sim) unusedName() ring.Member {
	for i := range 26 {
		if id := ring.Member(rune('a' + i)); s.nodes[id] == nil {
			return id
		}
	}
	return ""
}

func (s *sim) join() {
	if s.hasGateways && s.rng.IntN(2) == 0 {
		s.joinGateway()
		return
	}
	if id := s.unusedName(); id != "" && len(s.voters()) < 7 {
		s.trace("%s joins", id)
		s.start(id)
	}
}

func (s *sim) joinGateway() {
	for i := range 26 {
		if id := ring.Member(rune('A' + i)); s.nodes[id] == nil && len(s.alive) < 9 {
			s.trace("%s joins, a gateway", id)
			s.startAs(id, true)
			return
		}
	}
}

// pickVictim returns a node that the quorum can spare, or nil.
func (s *sim) pickVictim() *simNode {
	if !s.hasGateways && !s.canSpareHolder() {
		return nil
	}
	n := pick(s, s.alive)
	if n.gateway || s.canSpareHolder() {
		return n
	}
	return nil
}

// canSpareHolder requires that a quorum and two non-draining holders remain.
func (s *sim) canSpareHolder() bool { return s.countStaying() > 2 && s.canLose(1) }

func (s *sim) countStaying() (count int) {
	for _, n := range s.voters() {
		if !n.draining {
			count++
		}
	}
	return count
}

func (s *sim) leave() {
	if n := s.pickVictim(); n != nil {
		s.startLeaving(n, func() {})
	}
}

func (s *sim) startLeaving(n *simNode, then func()) {
	if n.draining {
		return
	}
	s.trace("%s leaves", n.id)
	s.openFaults++
	n.draining, n.drainingSince = true, s.now
	n.view[n.id] = n.member()
	s.announce(n)
	s.awaitDrained(n, func() {
		s.openFaults--
		then()
	})
}

// awaitDrained stops n once it has no partitions.
func (s *sim) awaitDrained(n *simNode, then func()) {
	others := false
	for _, m := range n.view {
		others = others || m.ID != n.id && !m.Draining && !m.Gateway
	}
	switch {
	case !n.alive:
		then()
		return
	case !n.core.Drained() || !others || s.now < n.paused || n.core.MustStay() && s.now < n.drainingSince+10*time.Second:
		s.after(50*time.Millisecond, func() { s.awaitDrained(n, then) })
		return
	}
	// n waits for replacement replicas only if two other holders exist at this point.
	n.dropsReplicas = n.core.rings.countStaying() < 2
	exit := func() {
		if n.alive {
			s.passOnWatermarks(n)
			s.trace("%s has left", n.id)
			if kept := n.core.Kept(); kept > 0 && !n.dropsReplicas && s.kind == moves {
				s.fail("%s has left, and keeps %d replicas that their holders may have nowhere else, after %v",
					n.id, kept, s.now-n.drainingSince)
			}
			n.disk.commit()
			s.stopNode(n, true)
			n.hasLeft, n.missedDeadline = true, n.faultyUntil > n.drainingSince || s.now >= n.drainingSince+10*time.Second
			for p := range ring.Partition(simPartitions) { // simDrain models what it would then do
				s.parts[p].isDiscarded = s.parts[p].isDiscarded || n.missedDeadline && n.hasCopy(p)
			}
			for _, o := range s.alive {
				s.forgetLater(o, n, s.gossipDelay(), true)
			}
		}
		then()
	}
	s.after(time.Second, func() { s.resign(n, s.now+maxResignTime, exit) }) // it still redirects meanwhile
}

// kill ends a process, whose address then refuses connections.
func (s *sim) kill() {
	if n := s.pickVictim(); n != nil {
		s.killNode(n)
	}
}

func (s *sim) killNode(n *simNode) {
	if !n.alive {
		return
	}
	s.trace("%s is killed", n.id)
	s.crashed = append(s.crashed, n)
	s.setFault(&n.faultyUntil, true)
	s.stopNode(n, true)
	for _, o := range s.alive {
		s.forgetLater(o, n, 5*time.Millisecond+s.randomTime(120*time.Millisecond), true)
	}
}

// joinAndKill kills a node while partitions and replicas move.
func (s *sim) joinAndKill() {
	s.join()
	s.openFaults++
	s.after(s.randomTime(1500*time.Millisecond), func() {
		s.openFaults--
		s.kill()
	})
}

// killHost stops a node silently, so only gossip detects it.
func (s *sim) killHost() {
	few := !s.canLose(1)
	if few && !s.hasGateways {
		return
	}
	n := pick(s, s.alive)
	if few && !n.gateway {
		return
	}
	s.loseHost(n)
}

func (s *sim) loseHost(n *simNode) {
	s.trace("%s dies with its host", n.id)
	s.crashed = append(s.crashed, n)
	s.setFault(&n.faultyUntil, true)
	s.stopNode(n, false)
	for _, o := range s.alive {
		s.forgetLater(o, n, s.detectionDelay(), false)
	}
}

func (s *sim) pause() {
	n := s.pickVictim()
	if n == nil {
		return
	}
	d := s.randomTime(3 * time.Second)
	if s.rng.IntN(3) > 0 { // long enough for a failover
		d += 3500 * time.Millisecond
	}
	s.pauseFor(n, d)
}

func (s *sim) pauseFor(n *simNode, d time.Duration) {
	if s.now < n.paused {
		return
	}
	s.trace("%s stands still for %v", n.id, d)
	s.openFaults++
	n.paused = s.now + d
	if d+n.core.steadyHeartbeat() >= n.core.Fence { // an idle node has last run a heartbeat ago
		s.recordStall(n)
	}
	s.updateFaults()
	for _, o := range s.alive {
		if o != n {
			s.forgetLater(o, n, s.detectionDelay(), false)
		}
	}
	s.after(d, func() {
		s.trace("%s goes on", n.id)
		s.openFaults--
		do := n.deferred
		n.deferred = nil
		s.updateFaults()
		for _, f := range do {
			s.runAt(n, f)
		}
		for _, o := range s.alive {
			s.learnLater(o, n, s.gossipDelay())
		}
	})
}

func (s *sim) restart() {
	n := s.pickVictim()
	if n == nil {
		return
	}
	s.killNode(n)
	if s.rng.IntN(4) == 0 {
		s.loseDisk(n)
	}
	s.openFaults++
	s.after(s.randomTime(2*time.Second), func() {
		s.openFaults--
		if s.nodes[n.id] == n { // a draining node may have restarted already
			s.comeBack(n)
		}
	})
}

// comeBack restarts n, sometimes in the other role.
func (s *sim) comeBack(n *simNode) {
	gateway := n.gateway
	if s.hasGateways && s.rng.IntN(3) == 0 && (gateway || s.canSpareHolder()) {
		gateway = !gateway
	}
	s.trace("%s comes back, a gateway: %v", n.id, gateway)
	s.startAs(n.id, gateway)
}

func (s *sim) leaveAndReturn() {
	n := s.pickVictim()
	if n == nil {
		return
	}
	s.startLeaving(n, func() {
		s.openFaults++
		s.after(500*time.Millisecond+s.randomTime(time.Second), func() { // startup time
			s.openFaults--
			if s.nodes[n.id] == n {
				s.comeBack(n)
			}
		})
	})
}
