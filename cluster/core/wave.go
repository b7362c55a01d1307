package core

import (
	"github.com/noriahq/noria/cluster/core/internal/copies"
	"github.com/noriahq/noria/cluster/internal/heirs"
)

// The processes of a bad release crash together, so the newer half of the holders, the wave, have
// older heirs (package heirs). A handoff or a failover must not bypass them (rule 20). Until the next
// heir has a full replica, the previous heir's must stay valid: it has all confirmed sync changes, and
// nothing declares it outdated.

// medianBoot returns the latest start time in the older half of the ring.
func (r *rings) medianBoot() uint64 {
	var boots []uint64
	for _, m := range r.tableMembers {
		if m != nil {
			boots = append(boots, m.boot)
		}
	}
	return heirs.MedianBoot(boots)
}

// isInWave reports whether m, which may be nil, started after the older half of the ring.
func (r *rings) isInWave(m *member) bool { return m != nil && m.boot > r.olderUntil }

// sharesWave reports whether this node and m are both in the wave.
func (n *Core) sharesWave(m *member) bool { return n.rings.isInWave(n.me) && n.rings.isInWave(m) }

// isConfinedToWave reports whether only members of the wave have a full copy of p at its term,
// although its heir is to get one.
func (n *Core) isConfinedToWave(p int) bool {
	r, heir := n.parts[p].replication.get(), n.rings.heirOf(p)
	switch {
	case heir == nil, r.heir != nil:
		return false
	case r.formerHeir != nil:
		// After a resumption, the former heir's replica may still have the earlier term.
		return n.rings.isInWave(n.me) && (n.rings.isInWave(r.formerHeir) || r.isResumed) && r.formerHeir != heir
	}
	return n.rings.isInWave(n.me) && r.heirSeq <= copies.First
}

// keepsForWave is the sender's side of isConfinedToWave, after a handoff of p to receiver.
func (n *Core) keepsForWave(p int, receiver *member) bool {
	return n.sharesWave(receiver) && n.parts[p].replica.get().FullSeq() == copies.First
}

// expediteReplica lets p's queued full replica bypass the pacer, because changes wait for it. p must
// have an heir.
func (n *Core) expediteReplica(p int) {
	if m := n.rings.heirOf(p); n.parts[p].replication.edit().expedite() {
		m.urgent = append(m.urgent, p)
	}
}

// expediteHandedOff covers the sync changes that wait at the sender of a handoff, unknown to this node.
func (n *Core) expediteHandedOff(p int) {
	if n.rings.heirOf(p) != nil && n.sharesWave(n.parts[p].replication.get().formerHeir) {
		n.expediteReplica(p)
	}
}
