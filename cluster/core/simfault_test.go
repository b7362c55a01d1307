package core

import (
	"time"

	"github.com/noriahq/noria/ring"
)

// A scenario is the kind of faults in a run.
type scenario uint8

// The scenarios.
const (
	moves      scenario = iota // nodes join and leave; no message is lost
	roughMoves                 // the same, but messages are lost, late and repeated
	kills                      // processes die, and their addresses refuse connections
	deaths                     // hosts die, which only gossip detects
	pauses                     // nodes stand still for a while
	cutsBoth                   // the network falls into two parts
	cutsOneWay                 // some nodes cannot be heard, but hear others
	restarts                   // nodes come back under the same name
	flaps                      // gossip reports live nodes as dead
	rejections                 // firewalls refuse connections to live processes
	halfBroken                 // one link breaks, or one disk hangs or is full
	crashes                    // several nodes crash, and restart in any order
	lostHosts                  // hosts are lost in turn, and replaced under new names
	everything
	scenarios

	blackouts    = scenarios     // all nodes stop, and start again from saved state; only in TestSimSaved
	pairs        = scenarios + 1 // two faults at once; only in TestSimPairs
	leavesInCuts = scenarios + 2 // several nodes leave while the network is cut; only in TestSimLeaves
	joinsInCuts  = scenarios + 3 // nodes join on both sides of a cut; only in TestSimJoins
	promotions   = scenarios + 4 // gateways become holders; only in TestSimPromotions
	overlaps     = scenarios + 5 // a fault begins during one of another kind; only in TestSimOverlaps
)

func (k scenario) String() string {
	return [...]string{"moves", "rough moves", "kills", "deaths", "pauses", "cuts", "one-way cuts", "restarts", "flaps", "rejections", "half-broken", "crashes", "lost hosts", "everything", "blackouts", "pairs", "leaves in cuts", "joins in cuts", "promotions", "overlaps"}[k]
}

// onlyMoves reports whether nodes only join and leave.
func (k scenario) onlyMoves() bool { return k == moves || k == roughMoves }

// nextFault makes a fault happen, and schedules the next one.
func (s *sim) nextFault(until time.Duration) {
	if s.now >= until {
		s.faultsOver = true
		return
	}
	kinds := [...][]func(){
		moves:        {s.join, s.leave, s.leaveAndReturn},
		roughMoves:   {s.join, s.leave, s.leaveAndReturn},
		kills:        {s.kill, s.kill, s.joinAndKill},
		deaths:       {s.killHost, s.join},
		pauses:       {s.pause, s.pause, s.join},
		cutsBoth:     {s.cut, s.cut, s.cutAndLeave},
		cutsOneWay:   {s.cutOneWay},
		restarts:     {s.restart, s.restart, s.leaveAndReturn, s.restartBehindProxy},
		rejections:   {s.reject},
		halfBroken:   s.whenQuiet(s.breakLink, s.failDisk, s.failDisk),
		crashes:      s.whenQuiet(s.crashTwice, s.crashMajority, s.stepDownAndCrash),
		lostHosts:    s.whenQuiet(s.replaceHosts),
		flaps:        {s.mistakeBySome, s.mistakeBySome, s.mistakeByAll},
		blackouts:    {s.join, s.leave, s.blackout, s.blackout},
		pairs:        {s.killBoth, s.joinAndKillBoth, s.tearAndKillBoth, s.killBothHosts, s.leaveAndKill, s.leaveAndKill, s.thawAndKillBoth, s.thawAndKillBoth, s.refillFleet},
		leavesInCuts: {s.leaveTogetherAndCut},
		joinsInCuts:  {s.joinAroundCut},
		promotions:   s.promotionFaults(),
		overlaps:     {s.beginOverlap},
		everything:   {s.join, s.leave, s.kill, s.killHost, s.pause, s.cut, s.cutOneWay, s.restart, s.mistakeBySome, s.mistakeByAll, s.cutAndLeave, s.reject, s.breakLink, s.failDisk, s.restartBehindProxy},
	}[s.kind]
	next := kinds[s.rng.IntN(len(kinds))]
	if s.renewFirst {
		next, s.renewFirst = s.renewAndKill, false
	}
	next()
	gap := 200*time.Millisecond + s.randomTime(2*time.Second)
	if !s.kind.onlyMoves() {
		gap += 5 * time.Second // the first loss must be repaired before the next; TestSimPairs tests two losses at once
	}
	s.after(gap, func() { s.nextFault(until) })
}

// spareName returns a name for a new node.
func (s *sim) spareName() ring.Member {
	for i := range 26 {
		if id := ring.Member(rune('a' + i)); s.nodes[id] == nil {
			return id
		}
	}
	return ""
}

func (s *sim) join() {
	if s.mixed && s.rng.IntN(2) == 0 {
		s.joinGateway()
		return
	}
	if id := s.spareName(); id != "" && len(s.voters()) < 7 {
		s.note("%s joins", id)
		s.start(id)
	}
}

// joinGateway starts a gateway.
func (s *sim) joinGateway() {
	for i := range 26 {
		if id := ring.Member(rune('A' + i)); s.nodes[id] == nil && len(s.alive) < 9 {
			s.note("%s joins, a gateway", id)
			s.startAs(id, true)
			return
		}
	}
}

// pickVictim returns a node for a fault, or nil if there is none. The node is a gateway, or a holder that the others do not need
// for their majority.
func (s *sim) pickVictim() *simNode {
	if !s.mixed && !s.canSpareHolder() {
		return nil
	}
	n := pick(s, s.alive)
	if n.gateway || s.canSpareHolder() {
		return n
	}
	return nil
}

// canSpareHolder reports whether the cluster could lose one more holder. It must keep its majority, and more than one holder that
// is not leaving.
func (s *sim) canSpareHolder() bool { return s.countStaying() > 2 && s.canLose(1) }

// countStaying returns how many holders are not leaving.
func (s *sim) countStaying() (count int) {
	for _, n := range s.voters() {
		if !n.draining {
			count++
		}
	}
	return count
}

// leave makes a node drain and leave.
func (s *sim) leave() {
	if n := s.pickVictim(); n != nil {
		s.startLeaving(n, func() {})
	}
}

func (s *sim) startLeaving(n *simNode, then func()) {
	if n.draining {
		return
	}
	s.note("%s leaves", n.id)
	s.openFaults++
	n.draining, n.drainingSince = true, s.now
	n.sees[n.id] = n.member()
	s.announce(n)
	s.awaitDrained(n, func() {
		s.openFaults--
		then()
	})
}

// awaitDrained ends n once it has no partitions, and then calls the given function.
func (s *sim) awaitDrained(n *simNode, then func()) {
	others := false
	for _, m := range n.sees {
		others = others || m.ID != n.id && !m.Draining && !m.Gateway
	}
	switch {
	case !n.alive:
		then()
		return
	case !n.core.Drained() || !others || s.now < n.paused || n.core.Keeps() && s.now < n.drainingSince+10*time.Second:
		s.after(50*time.Millisecond, func() { s.awaitDrained(n, then) })
		return
	}
	// With only one other holder, no node could make n's replicas again, so n does not wait for that. It also does not wait for
	// nodes that join later.
	enough := n.core.rings.countStaying() > 1
	exit := func() {
		if n.alive {
			s.note("%s has left", n.id)
			if kept := n.core.Kept(); kept > 0 && enough && s.kind == moves {
				s.fail("%s has left, and keeps %d replicas that their holders may have nowhere else, after %v", n.id, kept, s.now-n.drainingSince)
			}
			n.disk.commit()
			s.endNode(n, true)
			s.saves.left = s.now
			s.restartIfNeeded(n)
			for _, o := range s.alive {
				s.forgetLater(o, n, s.gossipDelay(), true)
			}
		}
		then()
	}
	s.after(time.Second, func() { s.resign(n, s.now+maxResignTime, exit) }) // for this time the node still redirects others to the new holders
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
	s.note("%s is killed", n.id)
	s.crashed = append(s.crashed, n)
	s.beginFault(n)
	s.endNode(n, true)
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

// killHost ends a host. Its address does not refuse connections, so others detect the end only by gossip.
func (s *sim) killHost() {
	few := !s.canLose(1)
	if few && !s.mixed {
		return
	}
	n := pick(s, s.alive)
	if few && !n.gateway {
		return
	}
	s.endHost(n)
}

// endHost ends n without a sign to the others.
func (s *sim) endHost(n *simNode) {
	s.note("%s dies with its host", n.id)
	s.crashed = append(s.crashed, n)
	s.beginFault(n)
	s.endNode(n, false)
	for _, o := range s.alive {
		s.forgetLater(o, n, s.detectionDelay(), false)
	}
}

// pause makes a node stand still for a while.
func (s *sim) pause() {
	n := s.pickVictim()
	if n == nil {
		return
	}
	d := s.randomTime(3 * time.Second)
	if s.rng.IntN(3) > 0 { // long enough for others to take over its partitions
		d += 3500 * time.Millisecond
	}
	s.pauseFor(n, d)
}

// pauseFor makes n stand still for d.
func (s *sim) pauseFor(n *simNode, d time.Duration) {
	if s.now < n.paused {
		return
	}
	s.note("%s stands still for %v", n.id, d)
	s.openFaults++
	n.paused = s.now + d
	s.updateFaults()
	for _, o := range s.alive {
		if o != n {
			s.forgetLater(o, n, s.detectionDelay(), false)
		}
	}
	s.after(d, func() {
		s.note("%s goes on", n.id)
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

// restart kills a node and starts it again, before or after the others have noticed.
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
		if s.nodes[n.id] == n { // if not, the node was leaving, and another run of it has started already
			s.comeBack(n)
		}
	})
}

// comeBack starts n's next run, sometimes as a gateway instead of a holder or the other way round.
func (s *sim) comeBack(n *simNode) {
	gateway := n.gateway
	if s.mixed && s.rng.IntN(3) == 0 && (gateway || s.canSpareHolder()) {
		gateway = !gateway
	}
	s.note("%s comes back, a gateway: %v", n.id, gateway)
	s.startAs(n.id, gateway)
}

// leaveAndReturn makes a node leave and come back.
func (s *sim) leaveAndReturn() {
	n := s.pickVictim()
	if n == nil {
		return
	}
	s.startLeaving(n, func() {
		s.openFaults++
		s.after(500*time.Millisecond+s.randomTime(time.Second), func() { // a start takes some time
			s.openFaults--
			if s.nodes[n.id] == n {
				s.comeBack(n)
			}
		})
	})
}
