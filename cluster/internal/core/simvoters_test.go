package core

import (
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
)

const (
	unreachableAfter = 3 * time.Second // a broken link is reported after this time
	diskHungAfter    = 2 * time.Second // and a hung disk after this one
	maxResignTime    = 10 * time.Second
)

// simVoters has the voter sets that any node has adopted.
type simVoters struct {
	agreed map[[2]uint64]*quorum.Set // by origin and number, if no change was forced
	latest *quorum.Set
}

// checkVoters verifies that unforced sets with one number are equal.
func (s *sim) checkVoters(n *simNode) {
	set := n.core.roster.Set()
	if set == n.set {
		return
	}
	n.set = set
	if set.Forced > 0 && s.hasJournals && set.Forced > s.sets.latest.Forced && s.sets.latest.Grown && !s.slowness.hasSealed {
		s.fail("%s has forced the voter set %v, although the cluster has journals", n.id, *set)
	}
	key := [2]uint64{set.Origin, set.Number}
	if other := s.sets.agreed[key]; set.Forced == 0 && other != nil && fmt.Sprint(*set) != fmt.Sprint(*other) {
		s.fail("%s has the voter set %v, and another node had %v", n.id, *set, *other)
	} else if set.Forced == 0 {
		s.sets.agreed[key] = set
	}
	if was := s.sets.latest; set.Forced > was.Forced || set.Forced == was.Forced && set.Number > was.Number {
		s.trace("%s has the voter set %v", n.id, *set)
		s.sets.latest = set
		s.updateFaults()
	}
}

// trustsEvidence reports whether evidence of an exit may shrink the quorum.
func (s *sim) trustsEvidence() bool { return !s.hasJournals || !s.sets.latest.Grown }

// isQuorum reports whether the selected live holders are a quorum of the latest set. If a network
// partition hid that set from them, they also need a quorum of its predecessor.
func (s *sim) isQuorum(match func(*simNode) bool) bool {
	latest := s.sets.latest
	isKnown := len(s.blocked) == 0 ||
		slices.ContainsFunc(s.alive, func(n *simNode) bool { return !n.gateway && match(n) && n.core.roster.Set().Number >= latest.Number })
	before := s.sets.agreed[[2]uint64{latest.Origin, latest.Number - 1}]
	return s.lead(match) > 0 && (isKnown || before == nil || s.leadAmong(before.Voters, match) > 0)
}

// lead returns the selected holders' vote margin in the latest set.
func (s *sim) lead(match func(*simNode) bool) int { return s.leadAmong(s.sets.latest.Voters, match) }

func (s *sim) leadAmong(voters []quorum.Voter, match func(*simNode) bool) (lead int) {
	if len(voters) == 0 {
		for _, n := range s.voters() {
			voters = append(voters, quorum.Voter{ID: n.id, Boot: n.boot})
		}
	}
	for _, v := range voters {
		switch n := s.nodes[v.ID]; {
		case n.hasExited && s.trustsEvidence() && len(s.blocked) == 0, n.hasRenounced() && !n.alive:
		case n.alive && !n.gateway && (n.disk == nil || n.disk.since <= v.Boot || s.trustsEvidence()) && match(n):
			lead++
		default:
			lead--
		}
	}
	return lead
}

// canLose reports whether a quorum survives count losses and pending drains.
func (s *sim) canLose(count int) bool {
	all, staying := s.lead(func(*simNode) bool { return true }), s.lead(func(n *simNode) bool { return !n.draining })
	return (all+staying)/2 > 2*count
}

// saveVoters writes after a delay. A later record replaces a pending one.
func (s *sim) saveVoters(n *simNode, record []byte, seq uint64) {
	s.after(time.Millisecond+s.randomTime(20*time.Millisecond), func() {
		s.runAt(n, func() {
			switch {
			case seq < n.savedSeq:
			case !n.disk.works():
				n.savedSeq = seq
				s.after(200*time.Millisecond, func() { s.saveVoters(n, record, seq) })
			default:
				n.disk.voters, n.savedSeq = record, seq
				n.core.VotersSaved(s.clock(n), seq)
				s.sendOutbox(n)
			}
		})
	})
}

// reportHealth also applies a granted step-down.
func (s *sim) reportHealth(n *simNode) {
	h := Health{DiskFailed: !n.disk.works() && (n.disk.state == diskFull || s.now-n.disk.failedAt >= diskHungAfter)}
	for _, m := range n.core.order {
		if !n.gateway && len(s.blocked) > 0 && s.brokenFor(n.id, m.id) >= unreachableAfter && s.isProbed(n.id, m.id) {
			h.Unreachable = append(h.Unreachable, m.id)
		}
	}
	if h.DiskFailed != n.health.DiskFailed || !slices.Equal(h.Unreachable, n.health.Unreachable) {
		n.health = h
		n.core.SetHealth(s.clock(n), h)
	}
	if id := n.core.SteppedDown(); id != n.down {
		n.down = id
		s.updateViewLater(n)
	}
}

func (s *sim) resign(n *simNode, until time.Duration, exit func()) {
	mayExit := !n.alive
	if n.alive && s.now >= n.paused {
		mayExit = n.core.Resign(s.clock(n)) || s.now >= until
		s.sendOutbox(n)
	}
	if mayExit {
		exit()
		return
	}
	s.after(simTick, func() { s.resign(n, until, exit) })
}
