package core

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/ring"
)

const (
	relayAfter   = time.Second      // messages take a relay this long after their link broke
	stepDownWait = 10 * time.Second // wrong rejections end this long after one link or disk failed
	splitWait    = 10 * time.Second // a split from false evidence ends this long after contact
)

// isLinked reports whether the direct link between two nodes works in both directions.
func (s *sim) isLinked(a, b ring.Member) bool {
	return len(s.cuts) == 0 || !s.cuts[[2]ring.Member{a, b}] && !s.cuts[[2]ring.Member{b, a}]
}

// hasRelay reports whether a third node has links to a and b.
func (s *sim) hasRelay(a, b ring.Member) bool {
	return slices.ContainsFunc(s.alive, func(c *simNode) bool { return s.now >= c.paused && s.isLinked(a, c.id) && s.isLinked(c.id, b) })
}

// isProbed reports whether gossip's direct or indirect probes pass between a and b.
func (s *sim) isProbed(a, b ring.Member) bool { return s.isLinked(a, b) || s.hasRelay(a, b) }

// isRelayed reports whether the messages between a and b travel through a third node.
func (s *sim) isRelayed(a, b ring.Member) bool {
	return s.brokenFor(a, b) >= relayAfter && s.hasRelay(a, b)
}

// reaches reports whether a and b can exchange messages.
func (s *sim) reaches(a, b ring.Member) bool { return s.isLinked(a, b) || s.isRelayed(a, b) }

// A brokenLink is what watchLinks last saw of a link.
type brokenLink struct {
	since               time.Duration
	isProbed, isRelayed bool
}

// brokenFor returns how long the link between a and b has been broken, or 0.
func (s *sim) brokenFor(a, b ring.Member) time.Duration {
	if l := s.broken[[2]ring.Member{a, b}]; l != nil && !s.isLinked(a, b) {
		return s.now - l.since
	}
	return 0
}

// watchLinks makes gossip follow the indirect paths, which come and go with third nodes and their links.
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
				s.refusals.lastEnd = s.now
				s.learnLater(a, b, s.gossipDelay())
				s.forgetLater(a, b, s.detectionDelay(), false)
			}
		}
	}
}

// breakLink breaks the link between two holders for a while.
func (s *sim) breakLink() {
	holders := s.shuffledHolders()
	if len(holders) < 3 {
		return
	}
	x, y, lasts := holders[0].id, holders[1].id, s.halfBrokenFor()
	s.expectService(lasts)
	s.cutLinksFor(lasts, func(a, b ring.Member) bool { return a == x && b == y || a == y && b == x })
}

func (s *sim) shuffledHolders() []*simNode {
	holders := s.voters()
	s.rng.Shuffle(len(holders), func(i, j int) { holders[i], holders[j] = holders[j], holders[i] })
	return holders
}

// expectService checks that sync requests succeed stepDownWait after a link or a disk fails, if no other fault begins meanwhile.
func (s *sim) expectService(lasts time.Duration) {
	if s.kind != halfBroken && s.kind != overlaps || lasts <= stepDownWait || len(s.voters()) < 3 {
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
	heir := s.nodes[cmp.Or(holder.core.parts[p].formerHeir, holder.core.rings.heirOf(int(p))).name()]
	if heir == nil || !holder.disk.works() || !heir.disk.works() || !s.reaches(holder.id, heir.id) {
		return fmt.Errorf("cannot be recorded by %s and its heir", holder.id)
	}
	return nil
}

// reject puts some nodes behind a firewall that refuses connections. Each side takes that as evidence that the other has exited.
func (s *sim) reject() {
	s.rejectBetween(map[ring.Member]bool{pick(s, s.alive).id: true, pick(s, s.alive).id: true})
}

// rejectBetween is reject for the given side. It returns how long that lasts.
func (s *sim) rejectBetween(side map[ring.Member]bool) time.Duration {
	s.note("a firewall rejects connections from and to %v", keysOf(side))
	lasts := s.cutLinks(func(a, b ring.Member) bool { return side[a] != side[b] })
	s.evidence.gatewaysUntil = max(s.evidence.gatewaysUntil, s.now+lasts+splitWait)
	if s.trustsEvidence() {
		s.evidence.until = max(s.evidence.until, s.now+lasts+splitWait)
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

// falseEvidence is the only case in which two sides may decide. It needs a cluster without journals, or one that never had more than
// two voters.
type falseEvidence struct {
	until         time.Duration // splitWait after the end of the last rejecting firewall
	gatewaysUntil time.Duration // the same in any cluster, because a gateway has no journal
	hasSplit      bool          // two nodes did decide on one partition
}

// maySplit reports whether two sides may be deciding because of false evidence.
func (s *sim) maySplit() bool { return s.now < s.evidence.until }

// mayBeTakenForExited reports whether others may believe false evidence of n's exit.
func (s *sim) mayBeTakenForExited(n *simNode) bool {
	return s.maySplit() || n.gateway && s.now < s.evidence.gatewaysUntil
}

// onTwoHolders fails, or counts a split that is allowed.
func (s *sim) onTwoHolders(p ring.Partition, ids ...ring.Member) {
	s.evidence.hasSplit = true
	if !s.maySplit() {
		s.fail("partition %d is held by %v:%s", p, ids, s.describe(p))
	}
}

// halfBrokenFor returns how long a link or a disk fails. Half of these faults outlast stepDownWait.
func (s *sim) halfBrokenFor() time.Duration {
	return min(s.randomTime(2*stepDownWait), stepDownWait+time.Second)
}
