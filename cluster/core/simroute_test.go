package core

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// route sends r to the named node. If the name is "", it sends r to the member that r's node believes to be the holder.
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
				s.answer(r, d)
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

// retry routes r again after a short time, in which its node may learn the holder.
func (s *sim) retry(r *request) {
	r.try++
	r.hops, r.chain, r.through = 0, 0, r.through[:0]
	s.after(time.Duration(1+min(r.try, 8))*time.Millisecond, func() { s.route(r, "") })
}

// forward sends r to the named node, which sends the answer back.
func (s *sim) forward(r *request, to ring.Member) {
	r.chain++
	if r.chain > 3 { // the first member, and two more after redirects
		s.fail("a request for %s went through %d nodes", r.key.name, r.chain)
		return
	}
	m := s.nodes[to]
	d, ok := s.travel(r.at.id, to)
	if r.chain == 1 && r.at.core.members[to] == nil { // the simulator has no addresses, so a node cannot ask a member that it does not see
		r.at.core.Lost(r.key.part, to)
		s.retry(r)
		return
	}
	if m == nil || !ok {
		return // there will be no answer, so the deadline ends the request
	}
	known := r.at.core.members[to]
	s.after(d, func() {
		other := known != nil && known.boot != m.boot // a connection belongs to one run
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

// onForward decides on r at m, and sends the answer back.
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
				s.answer(r, dec)
				return
			}
			r.at.core.Learn(r.key.part, hint, term)
			if hint != m.id && slices.Contains(r.through, hint) {
				r.at.core.Unlearn(r.key.part)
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

// decide decides on r at n, if n is the holder.
func (s *sim) decide(n *simNode, r *request) (bucket.Decision, bool) {
	now := s.clock(n)
	if !n.core.Decides(now) {
		return bucket.Decision{}, false
	}
	if r.booking != nil {
		return s.decideReservation(n, r)
	}
	if r.gives {
		return s.decideGift(n, r)
	}
	k := r.key
	d, err := n.store.Take(now, int(k.part), &bucket.Request{Key: k.name, Limit: k.limit, Cost: r.cost, ID: r.name, ColdStart: k.start})
	if err != nil {
		return d, false
	}
	if remained, ok := s.charged[r.name]; ok {
		if !d.Allowed || d.Remaining != remained {
			s.fail("%s: %s of %s was charged before, and %d remained; now it is %+v", n.id, r.name, k.name, remained, d)
		}
		return d, true
	}
	s.judgeDecision(n, r, d)
	return d, true
}

// judgeDecision checks n's decision.
func (s *sim) judgeDecision(n *simNode, r *request, d bucket.Decision) {
	k := r.key
	s.hashIn(uint64(s.now), uint64(n.id[0]), uint64(k.part), uint64(r.cost), uint64(d.Remaining))
	if !d.Allowed {
		s.judgeDenial(n, r)
		return
	}
	if r.name != "" {
		s.charged[r.name] = d.Remaining
	}
	if over := s.admit(k, r.cost, n); over > 0 {
		s.fail("%s: %.3f tokens too many of %s, partition %d, limit %v%s", n.id, over, k.name, k.part, k.limit, s.describe(k.part))
	}
}

func (s *sim) answer(r *request, d bucket.Decision) {
	if r.done {
		return
	}
	r.done = true
	s.answered++
	if d.Allowed {
		s.allowed++
	}
	if r.booking != nil {
		s.onReservationReply(r, d)
	}
}

// admit is judge.admit. While two sides may decide, the other one need not know of the admission.
func (s *sim) admit(k *simKey, cost int64, by *simNode) (over float64) {
	over = k.judge.admit(s.now, cost, by)
	if !s.maySplit() {
		return over
	}
	k.judge.forgive(s.now, func(a *admission) bool { return a.at == s.now })
	return 0
}
