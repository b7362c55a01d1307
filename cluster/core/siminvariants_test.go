package core

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// This file checks the simulator's invariants, and tracks which admitted requests a fault may lose.

// A span is a node's fault period. Admissions during and just before it may be lost.
type span struct{ from, to time.Duration }

const forever = time.Duration(math.MaxInt64)

func (s *sim) beginFault(n *simNode) {
	if i := len(n.faults); i == 0 || n.faults[i-1].to != forever {
		n.faults = append(n.faults, span{min(n.unheardSince, s.now), forever})
		clear(n.keptBy[:])
	}
	for p := range n.keptBy { // include partitions acquired after the fault began
		q := &n.core.parts[p]
		if n.keptBy[p] == "" {
			n.keptBy[p] = cmp.Or(q.replication.heir.name(), q.replication.formerHeir.name())
		}
	}
}

func (s *sim) endFault(n *simNode) {
	if i := len(n.faults); i > 0 && n.faults[i-1].to == forever {
		n.faults[i-1].to = s.now
	}
}

// maxReplicationLag is a tick plus a message, allowing for loss and delay.
func (s *sim) maxReplicationLag() time.Duration {
	w := 20*time.Millisecond + 2*s.net.delay
	if s.net.spike > 0 {
		w += 60 * 2 * s.net.delay
	}
	if s.net.loss > 0 {
		w += 3 * (messageTimeout + 20*time.Millisecond)
	}
	return w
}

// mayLose reports whether n's admissions at that time may be lost.
func (s *sim) mayLose(n *simNode, at time.Duration) bool {
	for _, f := range n.faults {
		if at >= f.from-s.maxReplicationLag() && at <= f.to && (f.to == forever || s.now <= f.to+healWait) {
			return true
		}
	}
	return false
}

// wasLostLately reports whether n is or recently was unreachable.
func (s *sim) wasLostLately(n *simNode) bool {
	if n == nil || len(n.faults) == 0 {
		return false
	}
	return s.now-healWait <= n.faults[len(n.faults)-1].to
}

// wereBothLost reports whether all copies of p may be lost: holder and full replica failed
// together, or the holder was isolated without a full replica. If it died without one, the
// remaining copies suffice unless their nodes failed too, or it had just recovered from another
// fault. A silent node counts as failed only for limits that do not wait for it: see simBudget.
func (s *sim) wereBothLost(p int) bool {
	h := s.owner[p]
	if !s.wasLostLately(h) {
		return false
	}
	keeper := s.nodes[h.keptBy[p]]
	if last := len(h.faults) - 1; keeper == nil && !h.alive && last > 0 && h.faults[last].from-h.faults[last-1].to < healWait {
		return true
	}
	if keeper == nil && !h.alive {
		for _, o := range s.nodes {
			if q := &o.core.parts[p]; o != h && s.wasLostLately(o) && (q.replica.exists() || q.state != absent) {
				return true
			}
		}
	}
	hasRestarted := keeper != nil && keeper.born > h.faults[len(h.faults)-1].from && keeper.boot > 1
	return s.wasLostLately(keeper) || hasRestarted || h.alive && (keeper == nil || !keeper.alive)
}

// updateFaults also records whether views have converged.
func (s *sim) updateFaults() {
	holders := s.voters()
	agree := len(s.blocked) == 0 && len(holders) > 0 && s.isQuorum(func(*simNode) bool { return true })
	for _, n := range holders {
		hears := func(o *simNode) bool { return o == n || s.hears(n, o) }
		switch {
		case !slices.ContainsFunc(holders, func(o *simNode) bool { return !hears(o) }):
			n.unheardSince = forever
		case n.unheardSince == forever:
			n.unheardSince = s.now
		}
		if s.now < n.paused || !s.isQuorum(hears) {
			s.beginFault(n)
		} else {
			s.endFault(n)
		}
	}
	for _, n := range s.alive {
		agree = agree && s.seesAll(n, len(holders)) && s.now >= n.paused && n.core.epoch == s.alive[0].core.epoch &&
			!n.dirty && n.disk.works() && n.down == "" && (n.slowUntil == 0 || s.now >= n.slowUntil+maxLag)
	}
	if agree != s.isConverged {
		s.isConverged, s.convergedAt = agree, s.now
	}
}

// voters returns the live non-gateways, admitted or not.
func (s *sim) voters() (holders []*simNode) {
	for _, n := range s.alive {
		if !n.gateway {
			holders = append(holders, n)
		}
	}
	return holders
}

// seesAll reports whether n's view has exactly the live nodes.
func (s *sim) seesAll(n *simNode, holders int) bool {
	lives := func(id ring.Member, boot uint64, gateway bool) bool {
		o := s.nodes[id]
		return o != nil && o.alive && o.boot == boot && o.gateway == gateway
	}
	for id, m := range n.core.members {
		if !lives(id, m.boot, false) {
			return false
		}
	}
	gateways := 0
	for id := range s.nodes {
		if m, _, ok := n.core.roster.Gateway(id); ok {
			gateways++
			if !lives(id, m.Boot, true) {
				return false
			}
		}
	}
	if !n.gateway {
		holders--
	}
	return n.core.epoch != 0 && len(n.core.members) == holders && len(n.core.members)+gateways+1 == len(s.alive)
}

// checkGateways verifies that gateways have no partitions, and that Counted includes every live node seen.
func (s *sim) checkGateways() {
	for _, n := range s.alive {
		if n.core.rings.table == nil {
			continue
		}
		live := 1
		for id, boot := range n.met {
			if o := s.nodes[id]; o != n && o.alive && o.boot == boot && !o.draining && !s.mayAppearExited(o) {
				live++
			}
		}
		if got := n.core.Counted(); got < live {
			s.fail("%s counts %d nodes that may answer while a holder is missing, and knows %d", n.id, got, live)
		}
		for p := range n.core.parts {
			if q := &n.core.parts[p]; n.gateway && (q.state != absent || q.replica.exists()) {
				s.fail("%s, a gateway, has partition %d:%s", n.id, p, s.describe(ring.Partition(p)))
			}
		}
	}
}

// hears reports whether o responds to n.
func (s *sim) hears(n, o *simNode) bool {
	m := o.core.members[n.id]
	return s.now >= o.paused && m != nil && m.boot == n.boot && s.reaches(n.id, o.id)
}

// checkHolds finds the partitions that n has gained or lost since the last call.
func (s *sim) checkHolds(n *simNode) {
	for p := range n.holds {
		switch holds := n.core.parts[p].state == holding; {
		case holds && !n.holds[p]:
			s.checkNewHolder(n, p)
			n.holds[p] = true
		case !holds && n.holds[p]:
			n.holds[p] = false
		}
		id, _ := n.core.Holder(ring.Partition(p))
		if n.core.rings.table != nil {
			if got, _ := n.core.Route(ring.Partition(p)); got != id {
				s.fail("%s routes partition %d to %q, and takes %q for the holder", n.id, p, got, id)
			}
		}
	}
}

// checkNewHolder verifies that n is p's only holder. Without a handoff, failed nodes' admissions may be lost.
func (s *sim) checkNewHolder(n *simNode, p int) {
	s.hashIn(uint64(s.now), uint64(n.id[0]), uint64(p))
	s.trace("%s holds partition %d at term %x", n.id, p, n.core.parts[p].term)
	wasHandoff := false
	for _, o := range s.alive {
		q := &o.core.parts[p]
		if o != n && n.core.IsDeciding(s.clock(n)) && q.state == holding && s.now >= o.paused && o.core.IsDeciding(s.clock(o)) {
			s.onTwoHolders(ring.Partition(p), o.id, n.id)
		}
		wasHandoff = wasHandoff || q.state == sending && q.outgoing.receiver.name() == n.id && q.outgoing.term == n.core.parts[p].ownTerm
	}
	if s.kind != slowNodes {
		s.requestLeasedKeys(p)
	}
	s.loseTokens(n, p, wasHandoff)
	all := s.wereBothLost(p) || s.allowsSplitBrain()
	_, cold := n.store.Cold(p)
	if s.allLost[p] = s.allLost[p] || all; cold && !s.allLost[p] && s.kind != blackouts && s.kind != slowNodes {
		s.fail("%s takes partition %d for lost, although only one node was%s", n.id, p, s.describe(ring.Partition(p)))
	}
	for _, k := range s.keys {
		if int(k.part) != p {
			continue
		}
		if !wasHandoff {
			known := k.start == bucket.Empty // must never overadmit, even if all copies are lost
			k.checker.allowLoss(s.now, func(a *admission) bool {
				return all && !known || a.node != n && s.mayLose(a.node, a.at) || s.mayBeUnsaved(p, a.at)
			})
		}
		if cold && k.start == bucket.Empty {
			k.checker.startCold(s.now)
		}
	}
	if !wasHandoff {
		s.allowLostReservations(n, p, all)
		s.allowLostSales(n, p, all)
	}
	s.owner[p], s.saves.begun[p] = n, true
}

// checkLoop verifies safety always, and liveness after views converge.
func (s *sim) checkLoop() {
	if s.isConverged && s.now >= s.healedAt() && !s.allowsSplitBrain() {
		if err := s.findStuck(); err != nil {
			s.fail("all views are the same since %v, and %v", s.convergedAt, err)
		}
	}
	s.watchLinks()
	s.checkGateways()
	for p := range ring.Partition(simPartitions) {
		if ids := s.holdersOf(p); len(ids) > 1 {
			s.onTwoHolders(p, ids...)
		}
	}
	s.after(100*time.Millisecond, s.checkLoop)
}

func (s *sim) holdersOf(p ring.Partition) (ids []ring.Member) {
	for _, n := range s.alive {
		if s.now >= n.paused && n.core.parts[p].state == holding && n.core.IsDeciding(s.clock(n)) {
			ids = append(ids, n.id)
		}
	}
	return ids
}

// findStuck returns an error unless every partition is held by exactly its target.
func (s *sim) findStuck() error {
	for p := range ring.Partition(simPartitions) {
		if ids := s.holdersOf(p); len(ids) != 1 || s.nodes[ids[0]].gateway {
			return fmt.Errorf("partition %d is held by %v:%s", p, ids, s.describe(p))
		}
	}
	for _, n := range s.alive {
		if !n.core.IsAdmitted() {
			return fmt.Errorf("%s is not admitted", n.id)
		}
		if w := n.core.Wants(); w > 0 {
			return fmt.Errorf("%s still wants %d partitions", n.id, w)
		}
	}
	return nil
}

// checkSpareReplicas verifies that only heirs keep replicas. A node with stale buckets may keep
// both until membership changes.
func (s *sim) checkSpareReplicas() {
	for p := range ring.Partition(simPartitions) {
		heir := s.nodes[s.holdersOf(p)[0]].core.parts[p].replication.heir
		for _, n := range s.alive {
			if q := &n.core.parts[p]; q.state == absent && q.replica.exists() && n.id != heir.name() {
				s.fail("%s keeps a replica of partition %d, whose heir is %q:%s", n.id, p, heir.name(), s.describe(p))
				return
			}
		}
	}
}

// describe returns each node's state of p.
func (s *sim) describe(p ring.Partition) string {
	var b strings.Builder
	for _, n := range s.alive {
		if n.core.rings.table == nil {
			continue
		}
		q := n.core.parts[p]
		fmt.Fprintf(&b, "\n  %s/%d: state %d term %x mine %x holder %q expect %q to %q copy %x heir %q, target %q, members %v voters %v decides %v",
			n.id, n.boot, q.state, q.term, q.ownTerm, q.holder.name(), q.claim.promisedBy.name(), q.outgoing.receiver.name(),
			q.replica.term, q.replication.heir.name(), n.core.rings.table.Target(p), sortedKeys(n.core.members),
			*n.core.roster.Set(), n.core.IsDeciding(s.clock(n)))
	}
	return b.String()
}
