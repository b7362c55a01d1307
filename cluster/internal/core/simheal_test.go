package core

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// Every run ends by healing: no message is lost any more, and an operator restores the quorum. The
// cluster must then converge, and every key is read.

// healLoop begins once no further fault does.
func (s *sim) healLoop() {
	if s.openFaults == 0 {
		s.endRandomLoss()
	}
	s.after(time.Second, s.healLoop)
	if s.hasJournals && len(s.blocked) == 0 && s.now > s.lastFaultChange+maxRestartTime && !s.isQuorum(func(*simNode) bool { return true }) {
		s.restartVoters()
	}
}

func (s *sim) endRandomLoss() {
	s.net.loss, s.net.spike, s.losslessFrom = 0, 0, min(s.losslessFrom, s.now+messageTimeout)
}

// maxRestartTime exceeds the time for which a fault keeps a quorum down.
const maxRestartTime = 15 * time.Second

// restartVoters restarts the voters that left without resigning.
func (s *sim) restartVoters() {
	for _, v := range s.sets.latest.Voters {
		if n := s.nodes[v.ID]; !n.alive && !n.hasRenounced() {
			s.comeBack(n)
		}
	}
}

// forgetDead tells all nodes that no missing one will return.
func (s *sim) forgetDead() {
	for _, n := range s.alive {
		for _, r := range n.core.Absent(s.clock(n)) {
			n.core.ForgetMember(s.clock(n), r.ID)
		}
		s.sendOutbox(n)
	}
}

// awaitSilentLeavers lets sync limits "wait up to a minute for copies on silent nodes". An operator cannot
// forget a leaver that has stalled past its deadline, because it no longer counts as a member.
func (s *sim) awaitSilentLeavers() {
	isWaiting := func(b *simBudget) bool {
		n := s.parts[b.part].holder
		_, err := n.store.Take(s.clock(n), int(b.part), b.request(0, ""))
		return err != nil && slices.ContainsFunc(s.parts[b.part].missing, func(o *simNode) bool { return o.missedDeadline })
	}
	if slices.ContainsFunc(s.budgets, isWaiting) {
		s.runFor(store.RecoveryWait)
	}
}

// isLosslessSince reports whether time bounds apply from then on.
func (s *sim) isLosslessSince(at time.Duration) bool { return at >= s.losslessFrom }

// recoveryTime is how long after a fault every partition must have a holder.
func (s *sim) recoveryTime() time.Duration {
	if s.kind == slowNodes { // failover may wait out an extended fence
		return healWait + timing.MaxFence
	}
	return healWait
}

// isHealedSince reports whether the cluster must have recovered by then.
func (s *sim) isHealedSince(at time.Duration) bool {
	at -= s.recoveryTime()
	return s.isConverged && at >= s.convergedAt && s.isLosslessSince(at)
}

// isFinished reports whether faults are over and recovery has been verified.
func (s *sim) isFinished() bool {
	return s.faultsOver && s.openFaults == 0 && s.isHealedSince(s.now-time.Second)
}

// runFor continues a finished run.
func (s *sim) runFor(d time.Duration) {
	until := s.now + d
	s.runUntil(func() bool { return s.now >= until })
}

// read returns the state of a key at its only holder.
func (s *sim) read(p ring.Partition, r *bucket.Request) (*simNode, bucket.Decision) {
	n := s.parts[p].holder
	d, err := n.store.Take(s.clock(n), int(p), r)
	if err != nil || !n.alive {
		s.fail("%s cannot read %s, partition %d: %v%s", n.id, r.Key, p, err, s.describe(p))
	}
	return n, d
}

// readKeys verifies every plain key. The heir must have a quota's whole spend.
func (s *sim) readKeys() {
	for _, k := range s.keys {
		n, d := s.read(k.part, &bucket.Request{Key: k.name, Limit: k.limit, ColdStart: k.start})
		if _, isUnknown := n.store.Unknown(int(k.part)); isUnknown && k.startsEmpty() { // only a charge shows that
			s.decide(n, &request{key: k, cost: 1})
			continue
		}
		s.verifyRemaining(n, k, d.Remaining)
		s.verifyDenial(n, &request{key: k, cost: d.Remaining + 1})
		heir := s.nodes[n.core.rings.heirOf(int(k.part)).name()]
		if heir == nil || k.limit.Tokens > 0 || k.startsEmpty() {
			continue
		}
		held, _ := n.store.State(s.clock(n), int(k.part), k.name)
		if kept, _ := heir.replicas.State(s.clock(heir), int(k.part), k.name); kept.Debt < held.Debt {
			s.fail("the heir %s counts %d of %s, partition %d, and the holder %d%s", heir.id, kept.Debt, k.name, k.part, held.Debt, s.describe(k.part))
		}
	}
}
