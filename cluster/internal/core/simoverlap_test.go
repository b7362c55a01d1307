package core

import (
	"flag"
	"math/bits"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// An overlap is a fault with a second event during it, often an operator's reaction.
type overlap struct {
	name  string
	size  int // of the cluster
	fault func(*sim)

	// budgetsOnly is set if a disk is rolled back. That is undetectable until a newer copy returns,
	// so only fail-open budgets run. Their final spend must still be exact.
	budgetsOnly bool

	// hasResets is set if clients also reset budgets. After a network partition the higher usage wins.
	hasResets bool
}

func overlapsWith(hasJournals bool) []overlap {
	both := []overlap{
		{name: "redeploy during a network partition", size: 3, fault: (*sim).isolateAndRedeploy},
		{name: "pause during a failover", size: 3, fault: (*sim).killAndPauseOthers, hasResets: true},
	}
	if !hasJournals {
		return append(both,
			overlap{name: "cold start behind a firewall", size: 3, fault: (*sim).rejectAndStartCold},
			overlap{name: "cold start of two behind a firewall", size: 5, fault: (*sim).rejectAndStartCold},
		)
	}
	return append(both,
		overlap{name: "disk during a broken link", size: 5, fault: (*sim).breakLinkThenFailDisk, hasResets: true},
		overlap{name: "stop in turn", size: 3, fault: (*sim).stopInTurn, hasResets: true},
		overlap{name: "stop five in turn", size: 5, fault: (*sim).stopInTurn, hasResets: true},
		overlap{name: "lost disk during a handoff", size: 4, fault: (*sim).loseDiskInHandoff, hasResets: true},
		overlap{name: "restored disk", size: 3, fault: (*sim).restoreOneDisk, budgetsOnly: true},
	)
}

func newOverlapSim(seed uint64, bug string, tables *simTables) *sim {
	s := newSim(seed, bug, tables)
	s.kind, s.hasGateways, s.hasJournals = overlaps, false, bits.OnesCount64(seed)%2 == 1
	all := overlapsWith(s.hasJournals)
	s.overlap = all[seed/2%uint64(len(all))]
	return s
}

// beginOverlap starts the cluster's only fault as soon as all holders vote.
func (s *sim) beginOverlap() {
	if s.hasOverlapped {
		return
	}
	if s.isQuiet() && len(s.sets.latest.Voters) == s.overlap.size {
		s.hasOverlapped = true
		s.trace("%s", s.overlap.name)
		s.overlap.fault(s)
		return
	}
	s.after(100*time.Millisecond, s.beginOverlap)
}

// breakLinkThenFailDisk fails any holder's disk during a link failure, usually after a step-down.
func (s *sim) breakLinkThenFailDisk() {
	holders := s.shuffledHolders()
	x, y := holders[0].id, holders[1].id
	delay, lasts := s.randomTime(8*time.Second), stepDownWait+time.Second
	s.blockLinksFor(delay+lasts, func(a, b ring.Member) bool { return a == x && b == y || a == y && b == x })
	s.faultAfter(delay, func() { s.failDiskOf(pick(s, holders), lasts) })
}

// isolateAndRedeploy isolates one holder, and replaces the others under new names.
func (s *sim) isolateAndRedeploy() {
	holders, lasts := s.shuffledHolders(), 8*time.Second+s.randomTime(6*time.Second)
	isolated, healsAt := holders[0].id, s.now+lasts
	isAcross := func(a, b ring.Member) bool { return (a == isolated) != (b == isolated) }
	s.blockLinksFor(lasts, isAcross)
	var replace func(old []*simNode)
	replace = func(old []*simNode) {
		if len(old) == 0 {
			return
		}
		s.trace("%s replaces %s", s.unusedName(), old[0].id)
		s.start(s.unusedName())
		if s.now < healsAt {
			s.blockLinksFor(healsAt-s.now, isAcross)
		}
		s.faultAfter(3*time.Second, func() { s.startLeaving(old[0], func() { replace(old[1:]) }) })
	}
	s.faultAfter(s.randomTime(3*time.Second), func() { replace(holders[1:]) })
}

// killAndPauseOthers stalls all survivors during a failover, beyond every timeout.
func (s *sim) killAndPauseOthers() {
	holders, lasts := s.shuffledHolders(), 11*time.Second+s.randomTime(2*time.Second)
	s.crashAndReturn(holders[0], s.rng.IntN(2) == 0, s.randomTime(2*lasts), func(*simNode) {})
	s.faultAfter(s.randomTime(2*time.Second), func() {
		for _, n := range holders[1:] {
			s.pauseFor(n, lasts+s.randomTime(100*time.Millisecond))
		}
	})
}

// rejectAndStartCold firewalls a minority, which cold-starts the others' partitions. After healing,
// quotas with the cold start Empty must regain their tokens.
func (s *sim) rejectAndStartCold() {
	side := map[ring.Member]bool{}
	for _, n := range s.shuffledHolders()[:s.overlap.size/2] {
		side[n.id] = true
	}
	take := func(n *simNode, p ring.Partition, key string) bucket.Decision {
		r := bucket.Request{Key: key, Limit: bucket.Limit{Burst: 1000}, Cost: 1, ColdStart: bucket.Empty}
		d, _ := n.store.Take(s.clock(n), int(p), &r) // an error leaves it denied
		return d
	}
	eachHolder := func(do func(n *simNode, p ring.Partition)) {
		for p := range ring.Partition(simPartitions) {
			for _, id := range s.holdersOf(p) {
				do(s.nodes[id], p)
			}
		}
	}
	lasts := s.rejectBetween(side)
	for at := time.Duration(0); at < lasts+2*time.Second; at += 200 * time.Millisecond {
		s.after(at, func() { eachHolder(func(n *simNode, p ring.Partition) { take(n, p, "used") }) })
	}
	s.faultAfter(lasts+splitWait, func() {
		eachHolder(func(n *simNode, p ring.Partition) {
			for _, key := range []string{"used", "unused"} {
				if !take(n, p, key).Allowed {
					s.fail("assumed spend stays: %s rejects the %s quota of partition %d%s", n.id, key, p, s.describe(p))
				}
			}
		})
	})
}

// stopInTurn stops all holders. A restarted quorum must serve without the others. After a slow stop
// it must include the last node or, if the earlier ones left as in a scale-down, most of the rest.
func (s *sim) stopInTurn() {
	s.endRandomLoss()
	holders, isSlow := s.shuffledHolders(), s.rng.IntN(2) == 0
	running, at, needed, among := len(holders), time.Duration(0), 0, 0
	for i, n := range holders {
		s.faultAfter(at, func() {
			if isSlow && i == len(holders)-1 {
				needed, among = 1, 1
				if running >= 3 && running < len(holders) && !slices.ContainsFunc(s.alive, func(n *simNode) bool { return n.draining }) {
					needed, among = running/2+1, running
				}
			}
			s.stopGracefully(n, func() {
				running--
				if running == 0 {
					s.restartQuorum(holders, needed, among)
				}
			})
		})
		at += s.randomTime(time.Second / time.Duration(len(holders)-1))
		if isSlow {
			at += s.randomTime(3 * time.Second)
		}
	}
}

// stopGracefully models SIGTERM.
func (s *sim) stopGracefully(n *simNode, then func()) {
	shutdown := NewShutdown(n.core)
	hasSuccessor := func() bool { return n.core.rings.countStaying() > 0 }
	s.await(func() bool {
		mayDrain, _ := shutdown.MayDrain(s.clock(n))
		s.sendOutbox(n)
		return mayDrain
	}, func() {
		s.trace("%s leaves", n.id)
		n.draining, n.drainingSince = true, s.now
		n.view[n.id] = n.member()
		s.announce(n)
		s.await(func() bool { return n.core.leaving && (!hasSuccessor() || n.core.Drained() && !n.core.MustStay()) }, func() {
			s.openFaults++
			s.resign(n, s.now+maxResignTime, func() {
				s.openFaults--
				s.trace("%s has left", n.id)
				n.core.Seal(s.clock(n))
				s.writeSnapshot(n)
				s.setFault(&n.faultyUntil, true)
				s.stopNode(n, true)
				for _, o := range s.alive {
					s.forgetLater(o, n, s.gossipDelay(), true)
				}
				then()
			})
		})
	})
}

func (s *sim) await(isDone func() bool, then func()) {
	if isDone() {
		then()
		return
	}
	s.faultAfter(2*time.Millisecond, func() { s.await(isDone, then) })
}

// restartQuorum restarts and checks a quorum, then restarts the rest. The quorum has needed of the
// among nodes that stopped last, including the very last.
func (s *sim) restartQuorum(stopped []*simNode, needed, among int) {
	order := slices.Clone(stopped)
	slices.Reverse(order)
	for _, free := range [][]*simNode{order[min(among, 1):among], order[needed:]} {
		s.rng.Shuffle(len(free), func(i, j int) { free[i], free[j] = free[j], free[i] })
	}
	quorum := len(order)/2 + 1
	s.restartAfter(time.Second, order[:quorum]...)
	s.faultAfter(9*time.Second, func() {
		if err := s.findStuck(); err != nil {
			s.fail("a quorum has restarted, and %v", err)
		}
		s.restartAfter(0, order[quorum:]...)
	})
}

// restartAfter adds up to 500 ms of jitter.
func (s *sim) restartAfter(d time.Duration, nodes ...*simNode) {
	for _, n := range nodes {
		s.faultAfter(d+s.randomTime(500*time.Millisecond), func() {
			s.trace("%s comes back", n.id)
			next := s.start(n.id)
			next.joined = len(s.alive) == 1
		})
	}
}

// loseDiskInHandoff crashes all nodes mid-handoff and wipes the receiver. No spend may become unknown.
func (s *sim) loseDiskInHandoff() {
	left := pick(s, s.voters())
	isSending := func(n *simNode) bool {
		return slices.ContainsFunc(n.core.parts, func(q partition) bool { return q.state == sending })
	}
	s.startLeaving(left, func() {
		s.faultAfter(2*time.Second, func() {
			receiver := s.start(left.id)
			s.await(func() bool { return receiver.core.held > 0 || slices.ContainsFunc(s.alive, isSending) }, func() {
				if i := slices.IndexFunc(s.alive, isSending); i >= 0 {
					s.pauseFor(s.alive[i], s.randomTime(10*simTick)) // delays the acknowledgment
				}
				s.faultAfter(s.randomTime(pick(s, []time.Duration{3 * simTick, 15 * simTick})), func() {
					all := s.voters()
					for _, n := range all {
						s.killNode(n)
					}
					s.loseDisk(receiver)
					s.crashed = slices.DeleteFunc(s.crashed, func(n *simNode) bool { return n == receiver }) // so its disk excuses nothing
					s.restartAfter(time.Second, all...)
				})
			})
		})
	})
}

// restoreOneDisk crashes all nodes, and restores one from a backup. Another one starts late.
func (s *sim) restoreOneDisk() {
	holders := s.shuffledHolders()
	disk := holders[0].disk
	backup := *disk
	backup.written, backup.buffered, backup.isIntact = slices.Clone(disk.written), nil, false
	s.faultAfter(s.randomTime(3*time.Second), func() {
		for _, n := range holders {
			s.killNode(n)
		}
		s.trace("%s is restored from a backup", holders[0].id)
		*disk = backup
		s.restartAfter(time.Second, holders[:2]...)
		s.restartAfter(s.randomTime(10*time.Second)+time.Second, holders[2])
	})
}

var overlapSeeds = flag.Uint64("overlap-seeds", 14, "how many seeds TestSimOverlaps tries")

var overlapBugs = []string{"assumed-spend-stays", "cold-start-stays", "handoff-unrecorded", "one-disk-trusted", "stop-is-scale-down"}

func TestSimOverlapsPlanted(t *testing.T) {
	testtier.Long(t)
	if !hasBugs(t) {
		return
	}
	tables := newTables()
	for _, bug := range overlapBugs {
		findBug(t, bug, func(seed uint64, bug string) error { return newOverlapSim(seed, bug, tables).simulate() })
	}
}

// Overlapping faults lose nothing and do not delay recovery.
func TestSimOverlaps(t *testing.T) {
	testtier.Slow(t)
	trySeeds(t, *overlapSeeds, newOverlapSim, func(s *sim) {
		if s.failure == nil && !s.hasOverlapped {
			t.Errorf("%s did not begin", s.overlap.name)
		}
	})
}
