package core

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/ring"
)

// This file simulates broken links and firewalls.

const (
	relayAfter   = time.Second      // from a link failure to relaying
	stepDownWait = 10 * time.Second // from a link or disk failure to full service
	splitWait    = 10 * time.Second // from reconnection to the end of a split brain
	branchWait   = 2 * time.Second  // from a firewall's start until a part without a quorum counts separately
)

// isLinked reports whether the direct link works both ways.
func (s *sim) isLinked(a, b ring.Member) bool {
	return len(s.blocked) == 0 || !s.blocked[[2]ring.Member{a, b}] && !s.blocked[[2]ring.Member{b, a}]
}

func (s *sim) hasRelay(a, b ring.Member) bool {
	return slices.ContainsFunc(s.alive, func(c *simNode) bool { return s.now >= c.paused && s.isLinked(a, c.id) && s.isLinked(c.id, b) })
}

// isProbed reports whether gossip's direct or indirect probes pass between a and b.
func (s *sim) isProbed(a, b ring.Member) bool { return s.isLinked(a, b) || s.hasRelay(a, b) }

func (s *sim) isRelayed(a, b ring.Member) bool {
	return s.brokenFor(a, b) >= relayAfter && s.hasRelay(a, b)
}

func (s *sim) reaches(a, b ring.Member) bool { return s.isLinked(a, b) || s.isRelayed(a, b) }

// A brokenLink is what watchLinks last saw of a link.
type brokenLink struct {
	since               time.Duration
	isProbed, isRelayed bool
}

func (s *sim) brokenFor(a, b ring.Member) time.Duration {
	if l := s.broken[[2]ring.Member{a, b}]; l != nil && !s.isLinked(a, b) {
		return s.now - l.since
	}
	return 0
}

// watchLinks updates gossip as indirect paths come and go.
func (s *sim) watchLinks() {
	for _, a := range s.alive {
		for _, b := range s.alive {
			way := [2]ring.Member{a.id, b.id}
			if s.isLinked(a.id, b.id) {
				delete(s.broken, way)
				continue
			}
			is := brokenLink{s.now - s.brokenFor(a.id, b.id), s.isProbed(a.id, b.id), s.isRelayed(a.id, b.id)}
			was := s.broken[way]
			s.broken[way] = &is
			if was == nil || *was == is {
				continue
			}
			s.updateFaults()
			if was.isProbed != is.isProbed {
				s.lastFaultChange = s.now
				s.learnLater(a, b, s.gossipDelay())
				s.forgetLater(a, b, s.detectionDelay(), false)
			}
		}
	}
}

func (s *sim) breakLink() {
	holders := s.shuffledHolders()
	if len(holders) < 3 {
		return
	}
	x, y, lasts := holders[0].id, holders[1].id, s.halfBrokenFor()
	s.expectService(lasts)
	s.blockLinksFor(lasts, func(a, b ring.Member) bool { return a == x && b == y || a == y && b == x })
}

func (s *sim) shuffledHolders() []*simNode {
	holders := s.voters()
	s.rng.Shuffle(len(holders), func(i, j int) { holders[i], holders[j] = holders[j], holders[i] })
	return holders
}

// expectService checks that sync requests succeed stepDownWait after a single fault.
func (s *sim) expectService(lasts time.Duration) {
	if s.kind != halfBroken && s.kind != overlaps || lasts <= stepDownWait || !s.isLosslessSince(s.now) || len(s.voters()) < 3 {
		return
	}
	s.after(stepDownWait, func() {
		for p := range ring.Partition(simPartitions) {
			if err := s.findUnserved(p); err != nil {
				s.fail("wrong refusal: %v after one fault, partition %d %v%s", stepDownWait, p, err, s.describe(p))
			}
		}
	})
}

// findUnserved returns an error if a sync request for p fails at some node.
func (s *sim) findUnserved(p ring.Partition) error {
	for _, n := range s.alive {
		if !s.reachesHolder(n, p) {
			return fmt.Errorf("has no holder for %s", n.id)
		}
	}
	holder := s.nodes[s.holdersOf(p)[0]]
	heir := s.nodes[cmp.Or(holder.core.parts[p].replication.get().formerHeir, holder.core.rings.heirOf(int(p))).name()]
	if heir == nil || !holder.disk.works() || !heir.disk.works() || !s.reaches(holder.id, heir.id) {
		return fmt.Errorf("cannot be recorded by %s and its heir", holder.id)
	}
	return nil
}

// reject adds a firewall that refuses connections, which both sides mistake for exits.
func (s *sim) reject() {
	s.rejectBetween(map[ring.Member]bool{pick(s, s.alive).id: true, pick(s, s.alive).id: true})
}

// rejectBetween returns the fault's duration.
func (s *sim) rejectBetween(side map[ring.Member]bool) time.Duration {
	s.trace("a firewall rejects connections from and to %v", sortedKeys(side))
	lasts := s.blockLinks(func(a, b ring.Member) bool { return side[a] != side[b] })
	s.evidence.firewallUntil = max(s.evidence.firewallUntil, s.now+lasts+splitWait)
	if s.trustsEvidence() {
		s.evidence.until = max(s.evidence.until, s.now+lasts+splitWait)
		s.evidence.branchedBy = s.now + branchWait
		s.faultAfter(lasts+splitWait, func() {})
	}
	for _, a := range s.alive {
		for _, b := range s.alive {
			if side[a.id] != side[b.id] {
				s.forgetLater(a, b, 5*time.Millisecond+s.randomTime(400*time.Millisecond), true)
			}
		}
	}
	return lasts
}

// falseEvidence of an exit is the only permitted cause of split brain. It requires a cluster
// without journals, or that never had three voters.
type falseEvidence struct {
	until         time.Duration // splitWait after the last firewall
	firewallUntil time.Duration // likewise, in any cluster
	branchedBy    time.Duration // branchWait after the last firewall began
	hasSplit      bool          // a split brain occurred
}

func (s *sim) allowsSplitBrain() bool { return s.now < s.evidence.until }

func (s *sim) mayAppearExited(n *simNode) bool {
	return s.allowsSplitBrain() || n.gateway && s.now < s.evidence.firewallUntil
}

// onTwoHolders fails, or counts a split that is allowed.
func (s *sim) onTwoHolders(p ring.Partition, ids ...ring.Member) {
	s.evidence.hasSplit = true
	s.isSplit(p) // records it, even if no request meets both holders
	if !s.allowsSplitBrain() {
		s.fail("partition %d is held by %v:%s", p, ids, s.describe(p))
	}
}

// halfBrokenFor returns a fault duration that exceeds stepDownWait half the time.
func (s *sim) halfBrokenFor() time.Duration {
	return min(s.randomTime(2*stepDownWait), stepDownWait+time.Second)
}
