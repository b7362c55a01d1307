package core

import (
	"slices"
	"time"

	"github.com/noriahq/noria/ring"
)

// A denial or timeout is a false rejection if the checker's slow bucket had the tokens, plus one
// second's refill for leased keys.
//
// The slow bucket is an ideal bucket on the slowest possible clock, so it gives a lower bound on a
// key's tokens.

// deadline is how long a request waits for a holder or its successor.
const deadline = 5 * time.Second

// verifyDenial fails if r's key must have the tokens.
func (s *sim) verifyDenial(n *simNode, r *request) {
	k, j := r.key, &r.key.checker
	j.refill(s.now)
	needed := float64(r.cost) + rounding
	if k.limit.Lendable() {
		needed += j.fast
	}
	isExcused := s.excuses.count(undoneRefund, j.slowTokens > needed && j.unrefunded <= needed && s.parts[k.part].hasFailedOver)
	if j.slowTokens > needed && !isExcused {
		s.fail("wrong refusal: %s denies %d of %s, partition %d, limit %v, of which %.3f more are there%s",
			n.id, r.cost, k.name, k.part, k.limit, j.slowTokens-needed, s.describe(k.part))
	}
}

// awaitHolder passively verifies that a timed-out request could reach a holder by the deadline. That
// covers one fault, so any further one restarts it. A failover also needs all views to agree.
func (s *sim) awaitHolder(r *request) {
	switch {
	case !r.at.alive || s.reachesHolder(r.at, r.key.part) || s.lackedQuorum(r.at, r.sentAt):
	case (s.now < max(r.sentAt, s.lastFaultChange)+deadline || s.suspicions > 0) && s.bug != "refuse-early":
		s.after(50*time.Millisecond, func() { s.awaitHolder(r) })
	default:
		s.fail("wrong refusal: %s has no holder for %s, partition %d, since %v%s",
			r.at.id, r.key.name, r.key.part, r.sentAt, s.describe(r.key.part))
	}
}

func (s *sim) beginSuspicion(d time.Duration) {
	s.suspicions++
	s.after(d, func() { s.suspicions, s.lastFaultChange = s.suspicions-1, s.now })
}

func (s *sim) reachesHolder(n *simNode, p ring.Partition) bool {
	return slices.ContainsFunc(s.holdersOf(p), func(id ring.Member) bool { return id == n.id || s.hears(s.nodes[id], n) })
}

// recordTransit accumulates the time that buckets spent in transit without refilling. Those of a
// transfer are in transit until its last parcel arrives, which may have only request IDs or reservations.
func (s *sim) recordTransit(from, to *simNode, msg *Message, d time.Duration) {
	for i := range msg.Parts {
		if pl := &msg.Parts[i]; len(pl.States)+len(pl.Changes) > 0 || pl.Chunks > 1 {
			to.lateBy[pl.Partition] = max(to.lateBy[pl.Partition], d+from.lateBy[pl.Partition])
		}
	}
}

// loseTokens accounts for refill lost in transit and, without a handoff, for lost leases.
func (s *sim) loseTokens(n *simNode, p int, wasHandoff bool) {
	for _, k := range s.keys {
		if int(k.part) != p {
			continue
		}
		k.checker.loseRefill(n.lateBy[p])
		if !wasHandoff && k.limit.Lendable() {
			k.checker.loseRefill(time.Second)
		}
	}
	n.lateBy[p] = 0
}
