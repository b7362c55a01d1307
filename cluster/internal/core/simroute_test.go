package core

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// This file simulates request forwarding.

// route sends r to the named node, or to the presumed holder if to is "".
func (s *sim) route(r *request, to ring.Member) {
	n := r.at
	s.runAt(n, func() {
		if r.done {
			return
		}
		if to == "" {
			to, _ = n.core.Route(r.key.part)
		}
		switch to {
		case n.id:
			if d, ok := s.decide(n, r); ok {
				s.respond(r, d)
				return
			}
			s.retry(r)
		case "":
			s.retry(r)
		default:
			if r.chain == 0 && s.spendLease(r) {
				return
			}
			s.forward(r, to)
		}
	})
}

func (s *sim) retry(r *request) {
	r.try++
	r.hops, r.chain, r.through = 0, 0, r.through[:0]
	s.after(time.Duration(1+min(r.try, 8))*time.Millisecond, func() { s.route(r, "") })
}

func (s *sim) forward(r *request, to ring.Member) {
	r.chain++
	if r.chain > 3 { // at most two redirects
		s.fail("a request for %s went through %d nodes", r.key.name, r.chain)
		return
	}
	m := s.nodes[to]
	d, ok := s.travel(r.at.id, to)
	if r.chain == 1 && r.at.core.members[to] == nil { // a member outside the view has no address
		r.at.core.Lost(r.key.part, to)
		s.retry(r)
		return
	}
	if m == nil || !ok {
		return // the request times out
	}
	known := r.at.core.members[to]
	s.after(d, func() {
		other := known != nil && known.boot != m.boot // connections do not survive restarts
		if !m.alive || other {
			if m.refuses || other {
				s.after(d, func() {
					s.runAt(r.at, func() { r.at.core.Lost(r.key.part, to) })
					s.retry(r)
				})
			}
			return
		}
		s.runAt(m, func() { s.onForward(r, m) })
	})
}

func (s *sim) onForward(r *request, m *simNode) {
	dec, ok := s.decide(m, r)
	hint, term := m.core.Route(r.key.part)
	back, arrives := s.travel(m.id, r.at.id)
	if !arrives {
		return
	}
	s.after(back, func() {
		s.runAt(r.at, func() {
			if ok {
				s.respond(r, dec)
				return
			}
			r.at.core.RecordRedirect(r.key.part, hint, term)
			if hint != m.id && slices.Contains(r.through, hint) {
				r.at.core.ClearRedirect(r.key.part)
				hint, _ = r.at.core.Holder(r.key.part)
			}
			r.through = append(r.through, m.id)
			if hint != "" && hint != m.id && (r.hops < 2 || s.bug == "redirect-without-end") {
				r.hops++
				s.route(r, hint)
				return
			}
			s.retry(r)
		})
	})
}

// decide serves r if n is the holder.
func (s *sim) decide(n *simNode, r *request) (bucket.Decision, bool) {
	now := s.clock(n)
	decides := n.core.Decides
	if r.key.limit.KeepsHistory() { // only the change wakes the core
		decides = n.core.DecidesQuietly
	}
	if !decides(now) {
		return bucket.Decision{}, false
	}
	if r.reservation != nil {
		return s.decideReservation(n, r)
	}
	if r.isRefund {
		return s.decideRefund(n, r)
	}
	k := r.key
	d, err := n.store.Take(now, int(k.part), &bucket.Request{Key: k.name, Limit: k.limit, Cost: r.cost, ID: r.id, ColdStart: k.start})
	if err != nil {
		return d, false
	}
	if remained, ok := s.charged[r.id]; ok {
		if !d.Allowed || d.Remaining != remained {
			s.fail("%s: %s of %s was charged before, and %d remained; now it is %+v", n.id, r.id, k.name, remained, d)
		}
		return d, true
	}
	s.verifyDecision(n, r, d)
	return d, true
}

func (s *sim) verifyDecision(n *simNode, r *request, d bucket.Decision) {
	k := r.key
	s.hashIn(uint64(s.now), uint64(n.id[0]), uint64(k.part), uint64(r.cost), uint64(d.Remaining))
	if !d.Allowed {
		s.verifyDenial(n, r)
		return
	}
	if r.id != "" {
		s.charged[r.id] = d.Remaining
	}
	k.checker.admit(s.now, r.cost)
	s.expectReplication(s.recordChange(n, k, "", func() { k.checker.loseAdmission(s.now, r.cost) }))
	s.verifyRemaining(n, k, d.Remaining)
}

// verifyRemaining fails if k cannot have that many tokens.
func (s *sim) verifyRemaining(n *simNode, k *simKey, tokens int64) {
	k.checker.refill(s.now)
	if over := float64(tokens) - k.checker.fastTokens; over > rounding && !s.isSplit(k.part) {
		s.fail("%s: %.3f tokens too many of %s, partition %d, limit %v%s", n.id, over, k.name, k.part, k.limit, s.describe(k.part))
	}
}

func (s *sim) respond(r *request, d bucket.Decision) {
	if r.done {
		return
	}
	r.done = true
	s.responses++
	if d.Allowed {
		s.allowed++
	}
	if r.reservation != nil {
		s.onReservationReply(r, d)
	}
}
