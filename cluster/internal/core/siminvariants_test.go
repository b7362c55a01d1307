package core

import (
	"fmt"
	"strings"
	"time"

	"github.com/noriahq/noria/ring"
)

// This file checks the simulator's invariants about holders.

// updateFaults also records whether views have converged.
func (s *sim) updateFaults() {
	holders := s.voters()
	agree := len(s.blocked) == 0 && len(holders) > 0 && s.isQuorum(func(*simNode) bool { return true })
	for _, n := range holders {
		hasQuorum := s.isQuorum(func(o *simNode) bool { return o == n || n.core.members[o.id] != nil && s.hears(n, o) })
		s.setFault(&n.faultyUntil, s.now < n.paused || n.slowUntil > 0 && s.now < n.slowUntil+maxLag || !hasQuorum)
	}
	s.updateLinkFaults()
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
			if q := &n.core.parts[p]; n.gateway && (q.state != absent || q.replica.get().Exists()) {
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
			s.recordDeposed(n, p)
		case holds && n.core.IsDeciding(s.clock(n)) && s.parts[p].holder.alive && !s.parts[p].holder.holds[p]: // a split brain has ended
			s.parts[p].holder = n
		}
		if state := n.core.parts[p].state; state == holding || state == sending {
			s.recordInvolved(n, ring.Partition(p))
		}
		id, _ := n.core.Holder(ring.Partition(p))
		if n.core.rings.table != nil {
			if got, _ := n.core.Route(ring.Partition(p)); got != id {
				s.fail("%s routes partition %d to %q, and takes %q for the holder", n.id, p, got, id)
			}
		}
	}
}

// recordDeposed ends a split brain if n, the last to begin holding p, has yielded to the term of the
// other side's holder. A failover at n then lacks that holder's buckets, even if they are frozen.
func (s *sim) recordDeposed(n *simNode, p int) {
	q := &n.core.parts[p]
	for _, o := range s.alive {
		other := &o.core.parts[p]
		hasBuckets := o.holds[p] || other.frozen().get().isOwn
		if s.parts[p].holder == n && hasBuckets && q.term > q.ownTerm && other.ownTerm == q.term {
			s.parts[p].holder = o
		}
	}
}

// checkNewHolder verifies that n is p's only holder.
func (s *sim) checkNewHolder(n *simNode, p int) {
	s.hashIn(uint64(s.now), uint64(n.id[0]), uint64(p))
	s.trace("%s holds partition %d at term %x", n.id, p, n.core.parts[p].term)
	wasHandoff := false
	for _, o := range s.alive {
		q := &o.core.parts[p]
		if o != n && n.core.IsDeciding(s.clock(n)) && q.state == holding && s.now >= o.paused && o.core.IsDeciding(s.clock(o)) {
			s.onTwoHolders(ring.Partition(p), o.id, n.id)
		}
		wasHandoff = wasHandoff || q.state == sending && q.outgoing().get().receiver.name() == n.id && q.outgoing().get().term == n.core.parts[p].ownTerm
	}
	if s.kind != slowNodes {
		s.requestLeasedKeys(p)
	}
	s.updateVacancy(ring.Partition(p))
	s.loseTokens(n, p, wasHandoff)
	s.checkCopies(n, ring.Partition(p), wasHandoff)
}

// checkLoop verifies safety always, and liveness after views converge.
func (s *sim) checkLoop() {
	if s.isHealedSince(s.now) && !s.allowsSplitBrain() {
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
		if left := n.core.Unmerged(); left > 0 && s.isLoadOver {
			return fmt.Errorf("%s has not merged its saved state of %d partitions", n.id, left)
		}
	}
	return nil
}

// checkSpareReplicas verifies that only heirs keep replicas. A node with stale buckets may keep
// both until membership changes.
func (s *sim) checkSpareReplicas() {
	for p := range ring.Partition(simPartitions) {
		heir := s.parts[p].holder.core.parts[p].replication.get().heir
		for _, n := range s.alive {
			if q := &n.core.parts[p]; q.state == absent && q.replica.get().Exists() && n.id != heir.name() {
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
		loss, _ := n.store.Unknown(int(p))
		if since, isCold := n.store.Cold(int(p)); isCold {
			fmt.Fprintf(&b, "\n  %s has been cold for %v, and lacks %x", n.id, s.clock(n).Sub(since), loss)
		}
		fmt.Fprintf(&b, "\n  %s/%d: state %d term %x mine %x holder %q expect %q to %q copy %x heir %q, target %q, members %v voters %v decides %v",
			n.id, n.boot, q.state, q.term, q.ownTerm, q.holder.name(), q.claim().get().promisedBy.name(), q.outgoing().get().receiver.name(),
			q.replica.get().Term(), q.replication.get().heir.name(), n.core.rings.table.Target(p), sortedKeys(n.core.members),
			*n.core.roster.Set(), n.core.IsDeciding(s.clock(n)))
	}
	return b.String()
}
