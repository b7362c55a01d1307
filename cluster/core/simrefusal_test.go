package core

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A refusal is wrong if the slow bucket of the key's judge had the tokens, and for a key that is lent also the refill of a second.
// That holds for a holder's denial, and for a request that no holder decides before its deadline.

// deadline is how long a request waits for a holder or its successor.
const deadline = 5 * time.Second

// simRefusals counts the refusals of a simulated fleet. The first wrong one ends the simulation.
type simRefusals struct {
	judged  int // refusals that were compared with the slow bucket
	outside int // refusals outside the promise
	waited  int // requests that had to wait for a holder, and got one in time

	lastEnd time.Duration // when a node or a cut last ended

	doubts int           // gossip's mistakes that are not over
	doubt  time.Duration // when the last of these ended
}

// spareTokens returns how many more tokens than r needs its key has beyond the tolerance. If r may be refused, that is 0 or less.
func (s *sim) spareTokens(r *request) float64 {
	k := r.key
	spare := k.judge.deny(s.now, r.cost)
	if k.limit.Lendable() {
		spare -= k.judge.fast
	}
	return spare
}

// mayHaveLostTokens reports whether faults may have taken tokens from k, as its durability and its cold start allow. It may have
// started empty, or lost tokens that were given back.
func (s *sim) mayHaveLostTokens(k *simKey) bool {
	return k.start == bucket.Empty && s.allLost[k.part] || k.judge.given && !s.isExact()
}

// judgeDenial checks that the holder n was right to deny r.
func (s *sim) judgeDenial(n *simNode, r *request) {
	k := r.key
	if s.mayHaveLostTokens(k) {
		s.refusals.outside++
		return
	}
	s.refusals.judged++
	if spare := s.spareTokens(r); spare > 0 {
		s.fail("wrong refusal: %s denies %d of %s, partition %d, limit %v, of which %.3f more are there%s", n.id, r.cost, k.name, k.part, k.limit, spare,
			s.describe(k.part))
	}
}

// awaitHolder follows r, which had no answer within patience and had its tokens until now. It checks that r's node can reach a
// holder before the deadline, which is long enough for one fault on a network that loses nothing. It only watches, and sends no
// message.
func (s *sim) awaitHolder(r *request) {
	switch {
	case !r.at.alive || s.spareTokens(r) <= 0:
	case s.reachesHolder(r.at, r.key.part) && s.now <= r.asked+deadline:
		s.refusals.waited++
	case s.reachesHolder(r.at, r.key.part): // further faults or lost messages made the silence longer than the deadline
		s.refusals.outside++
	case s.lackedMajority(r.at, r.asked):
		s.refusals.outside++
	case s.now < max(r.asked, s.lastFaultChange())+deadline+s.unreplicatedFor() && s.bug != "refuse-early":
		s.after(50*time.Millisecond, func() { s.awaitHolder(r) })
	case s.refusals.doubts > 0 || s.refusals.doubt > r.asked: // only some nodes miss the holder, so no majority replaces it
		s.refusals.outside++
	default:
		s.fail("wrong refusal: %s has no holder for %s, partition %d, since %v%s", r.at.id, r.key.name, r.key.part, r.asked, s.describe(r.key.part))
	}
}

// lastFaultChange returns when a fault of a node last began or ended.
func (s *sim) lastFaultChange() (last time.Duration) {
	last = s.refusals.lastEnd // the fault of that node counts from an earlier cut, if there was one
	for _, n := range s.nodes {
		for _, f := range n.faults {
			last = max(last, f.from)
			if f.to != open {
				last = max(last, f.to)
			}
		}
	}
	return last
}

// beginDoubt records that nodes disagree, for the time d, on whether a live node can be reached.
func (s *sim) beginDoubt(d time.Duration) {
	s.refusals.doubts++
	s.after(d, func() { s.refusals.doubts, s.refusals.doubt = s.refusals.doubts-1, s.now })
}

// reachesHolder reports whether a node decides on p, and n can ask it.
func (s *sim) reachesHolder(n *simNode, p ring.Partition) bool {
	return slices.ContainsFunc(s.holdersOf(p), func(id ring.Member) bool { return id == n.id || s.hears(s.nodes[id], n) })
}

// lackedMajority reports whether n was without a majority at some moment from the given time on. A gateway has one if it reaches
// a node that has one.
func (s *sim) lackedMajority(n *simNode, since time.Duration) bool {
	if !n.gateway {
		return len(n.faults) > 0 && n.faults[len(n.faults)-1].to >= since
	}
	return s.now < n.paused || n.paused >= since || !slices.ContainsFunc(s.voters(), func(o *simNode) bool {
		return s.reaches(n.id, o.id) && !s.lackedMajority(o, since)
	})
}

// recordTransit records that the copies of buckets in msg were on their way for the time d, and did not refill. A node that does
// not hold a partition passes on a copy that was already late.
func (s *sim) recordTransit(from, to *simNode, msg *Message, d time.Duration) {
	for i := range msg.Parts {
		if pl := &msg.Parts[i]; len(pl.States)+len(pl.Changes) > 0 {
			to.lateBy[pl.Partition] = max(to.lateBy[pl.Partition], d+from.lateBy[pl.Partition])
		}
	}
}

// loseTokens records what the keys of p may have lost before n became their holder: the refill while their copies were on the
// way. If the last holder did not hand p over, its loans are lost too.
func (s *sim) loseTokens(n *simNode, p int, given bool) {
	for _, k := range s.keys {
		if int(k.part) != p {
			continue
		}
		k.judge.loseRefill(n.lateBy[p])
		if !given && k.limit.Lendable() {
			k.judge.loseRefill(time.Second)
		}
	}
	n.lateBy[p] = 0
}
