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

// A span is the time of a node's fault. The next holders of its partitions may not know its admissions during the fault and
// shortly before.
type span struct{ from, to time.Duration }

const open = time.Duration(math.MaxInt64)

// beginFault begins a fault of n.
func (s *sim) beginFault(n *simNode) {
	if i := len(n.faults); i == 0 || n.faults[i-1].to != open {
		n.faults = append(n.faults, span{min(n.unheardSince, s.now), open})
		clear(n.keptBy[:])
	}
	for p := range n.keptBy { // a fault may begin before the node holds anything, as for a node that has just joined, so add later partitions too
		q := &n.core.parts[p]
		if n.keptBy[p] == "" {
			n.keptBy[p] = cmp.Or(q.heir.name(), q.formerHeir.name())
		}
	}
}

// endFault ends the fault of n.
func (s *sim) endFault(n *simNode) {
	if i := len(n.faults); i > 0 && n.faults[i-1].to == open {
		n.faults[i-1].to = s.now
	}
}

// unreplicatedFor returns the longest time for which an admission has no replica. It is the time of a tick and of the message to
// the heir, and longer if messages are lost or delayed.
func (s *sim) unreplicatedFor() time.Duration {
	w := 20*time.Millisecond + 2*s.net.delay
	if s.net.spike > 0 {
		w += 60 * 2 * s.net.delay
	}
	if s.net.loss > 0 {
		w += 3 * (tellWait + 20*time.Millisecond)
	}
	return w
}

// mayLose reports whether other nodes may not know the admissions that n made at the given time.
func (s *sim) mayLose(n *simNode, at time.Duration) bool {
	for _, f := range n.faults {
		if at >= f.from-s.unreplicatedFor() && at <= f.to && (f.to == open || s.now <= f.to+healWait) {
			return true
		}
	}
	return false
}

// wasLostLately reports whether the others cannot reach n, or could not a short time ago.
func (s *sim) wasLostLately(n *simNode) bool {
	if n == nil || len(n.faults) == 0 {
		return false
	}
	return s.now-healWait <= n.faults[len(n.faults)-1].to
}

// wereBothLost reports whether all copies of p may be lost, so that a whole burst may be admitted again. There are two such
// cases. The holder and the node with the whole replica are lost at once. Or the holder is cut off while no node has a whole
// replica.
//
// If the holder dies before any node has a whole replica, the other copies of p remain. But these copies may be useless if their
// nodes are lost too, or if the holder had just come back from another fault.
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
			if q := &o.core.parts[p]; o != h && s.wasLostLately(o) && (q.replicaTerm > 0 || q.state != away) {
				return true
			}
		}
	}
	hasRestarted := keeper != nil && keeper.born > h.faults[len(h.faults)-1].from && keeper.boot > 1
	return s.wasLostLately(keeper) || hasRestarted || h.alive && (keeper == nil || !keeper.alive)
}

// updateFaults updates the faults of all nodes, and records whether all views are the same.
func (s *sim) updateFaults() {
	holders := s.voters()
	agree := len(s.cuts) == 0 && len(holders) > 0 && s.isQuorum(func(*simNode) bool { return true })
	for _, n := range holders {
		hears := func(o *simNode) bool { return o == n || s.hears(n, o) }
		switch {
		case !slices.ContainsFunc(holders, func(o *simNode) bool { return !hears(o) }):
			n.unheardSince = open
		case n.unheardSince == open:
			n.unheardSince = s.now
		}
		if s.now < n.paused || !s.isQuorum(hears) {
			s.beginFault(n)
		} else {
			s.endFault(n)
		}
	}
	for _, n := range s.alive {
		agree = agree && s.seesAll(n, len(holders)) && s.now >= n.paused && n.core.epoch == s.alive[0].core.epoch && !n.dirty && n.disk.works() && n.down == ""
	}
	if agree != s.agree {
		s.agree, s.agreed = agree, s.now
	}
}

// voters returns the live nodes that are not gateways. They count for the majority once they have applied.
func (s *sim) voters() (holders []*simNode) {
	for _, n := range s.alive {
		if !n.gateway {
			holders = append(holders, n)
		}
	}
	return holders
}

// seesAll reports whether n's view has exactly the live nodes. The argument holders is the number of live nodes that are not
// gateways.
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

// checkGateways checks that gateways have no partitions. It also checks Counted at each node: it must include all nodes that this
// node has seen and that are still alive. All of them may answer while a holder is missing, each with its share.
func (s *sim) checkGateways() {
	for _, n := range s.alive {
		if n.core.rings.table == nil {
			continue
		}
		live := 1
		for id, boot := range n.met {
			if o := s.nodes[id]; o != n && o.alive && o.boot == boot && !o.draining && !s.mayBeTakenForExited(o) {
				live++
			}
		}
		if got := n.core.Counted(); got < live {
			s.fail("%s counts %d nodes that may answer while a holder is missing, and knows %d", n.id, got, live)
		}
		for p := range n.core.parts {
			if q := &n.core.parts[p]; n.gateway && (q.state != away || q.replicaTerm > 0) {
				s.fail("%s, a gateway, has partition %d:%s", n.id, p, s.describe(ring.Partition(p)))
			}
		}
	}
}

// hears reports whether o answers n.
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

// checkNewHolder checks that no other node decides on p. n has just become the holder of p. If n did not get p from the last
// holder, the admissions of lost nodes may be forgotten.
func (s *sim) checkNewHolder(n *simNode, p int) {
	s.hashIn(uint64(s.now), uint64(n.id[0]), uint64(p))
	s.note("%s holds partition %d at term %x", n.id, p, n.core.parts[p].term)
	given := false
	for _, o := range s.alive {
		q := &o.core.parts[p]
		if o != n && n.core.IsDeciding(s.clock(n)) && q.state == holding && s.now >= o.paused && o.core.IsDeciding(s.clock(o)) {
			s.onTwoHolders(ring.Partition(p), o.id, n.id)
		}
		given = given || q.state == sending && q.receiver.name() == n.id && q.receiverTerm == n.core.parts[p].ownTerm
	}
	s.askForLent(p)
	s.loseTokens(n, p, given)
	all := s.wereBothLost(p) || s.maySplit()
	_, cold := n.store.Cold(p)
	if s.allLost[p] = s.allLost[p] || all; cold && !s.allLost[p] && s.kind != blackouts {
		s.fail("%s takes partition %d for lost, although only one node was%s", n.id, p, s.describe(ring.Partition(p)))
	}
	for _, k := range s.keys {
		if int(k.part) != p {
			continue
		}
		if !given {
			known := k.start == bucket.Empty // with this cold start, no admission may be forgotten even if all copies are lost
			k.judge.forgive(s.now, func(a *admission) bool {
				return all && !known || a.node != n && s.mayLose(a.node, a.at) || s.mayBeUnsaved(p, a.at)
			})
		}
		if cold && k.start == bucket.Empty {
			k.judge.startCold(s.now)
		}
	}
	if !given {
		s.forgiveBooked(n, p, all)
		s.forgiveSold(n, p, all)
	}
	s.owner[p], s.saves.begun[p] = n, true
}

// checkOften checks the promises that have to hold again some time after all views have become the same.
func (s *sim) checkOften() {
	if s.agree && s.now >= s.agreed+healWait && !s.maySplit() {
		if err := s.findStuck(); err != nil {
			s.fail("all views are the same since %v, and %v", s.agreed, err)
		}
	}
	s.watchLinks()
	s.checkGateways()
	for p := range ring.Partition(simPartitions) {
		if ids := s.holdersOf(p); len(ids) > 1 {
			s.onTwoHolders(p, ids...)
		}
	}
	s.after(100*time.Millisecond, s.checkOften)
}

// holdersOf returns the nodes that decide on p.
func (s *sim) holdersOf(p ring.Partition) (ids []ring.Member) {
	for _, n := range s.alive {
		if s.now >= n.paused && n.core.parts[p].state == holding && n.core.IsDeciding(s.clock(n)) {
			ids = append(ids, n.id)
		}
	}
	return ids
}

// findStuck returns an error if a partition does not have exactly one holder, or if a node still lacks a partition.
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

// checkSpareReplicas checks that no node keeps a useless replica. There is one exception: if a node also has stale buckets of the
// partition, which may have arrived elsewhere, it keeps both until the members change.
func (s *sim) checkSpareReplicas() {
	for p := range ring.Partition(simPartitions) {
		heir := s.nodes[s.holdersOf(p)[0]].core.parts[p].heir
		for _, n := range s.alive {
			if q := &n.core.parts[p]; q.state == away && q.replicaTerm > 0 && n.id != heir.name() {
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
			n.id, n.boot, q.state, q.term, q.ownTerm, q.holder.name(), q.promisedBy.name(), q.receiver.name(), q.replicaTerm, q.heir.name(), n.core.rings.table.Target(p), keysOf(n.core.members),
			*n.core.roster.Set(), n.core.IsDeciding(s.clock(n)))
	}
	return b.String()
}
