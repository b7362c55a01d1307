package core

import (
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

// A simLease is a node's lease of one key.
type simLease struct {
	Lease
	loan *simLoan // the last
	busy bool     // a renewal or return is in flight
}

// A simLoan is a change that a failover may lose, together with the tokens that were spent from it.
type simLoan struct {
	*simChange
	spent int64
}

func (n *simNode) lease(k *simKey) *simLease {
	l := n.leases[k]
	if l == nil {
		l = new(simLease)
		n.leases[k] = l
	}
	return l
}

// spendLease tries to serve r from a lease, which it sometimes renews or returns.
func (s *sim) spendLease(r *request) bool {
	n, k := r.at, r.key
	if !k.limit.Lendable() || r.id != "" {
		return false
	}
	l, now := n.lease(k), s.clock(n)
	switch s.rng.IntN(12) {
	case 0, 1, 2, 3:
		s.borrow(n, k, l, 20+s.rng.Int64N(100))
	case 4:
		s.borrow(n, k, l, 0)
	}
	if s.bug == "lease-after-deadline" {
		now = min(now, l.Until()-1)
	}
	s.spendAndReturn(n, k, l, now)
	left, _, ok := l.Spend(now, r.cost)
	if !ok {
		return false
	}
	s.leaseHits++
	s.hashIn(uint64(s.now), uint64(n.id[0]), uint64(left))
	if k.checker.admit(s.now, r.cost); l.loan.isLost {
		k.checker.loseAdmission(s.now, r.cost)
	}
	l.loan.spent += r.cost
	s.verifyRemaining(n, k, 0)
	s.respond(r, bucket.Decision{Allowed: true, Source: bucket.FromLease, Remaining: left})
	return true
}

// spendAndReturn sometimes holds tokens, puts them back after the bucket has refilled, and sends a burst.
func (s *sim) spendAndReturn(n *simNode, k *simKey, l *simLease, now bucket.Instant) {
	if s.rng.IntN(30) > 0 {
		return
	}
	cost := 1 + s.rng.Int64N(max(l.Left(), 1))
	_, hold, ok := l.Hold(now, cost)
	if !ok {
		return
	}
	s.after(s.randomTime(600*time.Millisecond), func() {
		hold.PutBack()
		for range 30 {
			s.after(s.randomTime(20*time.Millisecond), func() {
				if n.alive {
					s.sendCheck(k, n)
				}
			})
		}
	})
}

// borrow requests want tokens, or returns the lease if want is 0.
func (s *sim) borrow(n *simNode, k *simKey, l *simLease, want int64) {
	to, _ := n.core.Route(k.part)
	m := s.nodes[to]
	if l.busy || m == nil || m == n {
		return
	}
	l.busy = true
	s.serial++
	sent := s.clock(n)
	ln := store.Lending{Borrower: string(n.id), Serial: s.serial, For: LeaseFor}
	if want > 0 {
		if sent >= l.Until() {
			ln.Returned = l.End(sent)
		}
		ln.Kept = l.Report(sent)
		if s.bug == "returned-after-report" { // the report leaves out the tokens on hold
			ln.Kept -= l.onHold
		}
	} else {
		if s.bug == "given-back-and-spent" {
			ln.Returned = l.Left()
		} else {
			ln.Returned = l.End(sent)
		}
	}
	done := false
	finish := func(loan *simLoan, held int64, lasts time.Duration) {
		if done {
			return
		}
		done, l.busy = true, false
		if held >= 0 && want > 0 {
			l.loan = loan
			l.OnResponse(sent, ln.Kept, held, lasts)
		}
	}
	s.after(messageTimeout, func() { finish(nil, -1, 0) })
	arrive := func() {
		s.runAt(m, func() {
			if now := s.clock(m); m.core.Decides(now) {
				ln := ln
				_, err := m.store.Lend(now, int(k.part), &bucket.Request{Key: k.name, Limit: k.limit, Cost: want}, &ln)
				s.after(s.randomTime(30*time.Millisecond), func() { m.store.Lent(int(k.part), k.name, &ln) })
				if back, ok := s.travel(m.id, n.id); ok && err == nil {
					loan := new(simLoan)
					loan.simChange = s.recordChange(m, k, "", func() { k.checker.loseAdmission(s.now, loan.spent) })
					s.after(back, func() { s.runAt(n, func() { finish(loan, ln.Leased, ln.For) }) })
				}
			}
		})
	}
	d, ok := s.travel(n.id, m.id)
	if ok {
		s.after(d, arrive)
	}
	if s.rng.Float64() < s.net.duplicate {
		s.after(d+s.randomTime(3*time.Second), arrive)
	}
}

func (s *sim) borrowLoop() {
	for _, k := range s.keys[max(0, len(s.keys)-hotKeys):] {
		if !k.limit.Lendable() || len(s.alive) == 0 {
			continue
		}
		if n := pick(s, s.alive); n.ready && s.now >= n.paused {
			s.borrow(n, k, n.lease(k), 50+s.rng.Int64N(70))
		}
	}
	if !s.isLoadOver {
		s.after(50*time.Millisecond+s.randomTime(100*time.Millisecond), s.borrowLoop)
	}
}

// requestLeasedKeys loads a partition that just moved, to expose forgotten leases.
func (s *sim) requestLeasedKeys(p int) {
	for _, k := range s.keys[max(0, len(s.keys)-hotKeys):] {
		if int(k.part) != p || !k.limit.Lendable() {
			continue
		}
		for range 40 {
			s.after(300*time.Millisecond+s.randomTime(100*time.Millisecond), func() {
				if len(s.alive) > 0 {
					s.sendCheck(k, pick(s, s.alive))
				}
			})
		}
	}
}
