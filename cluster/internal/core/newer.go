package core

import (
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
	"github.com/noriahq/noria/cluster/internal/heirs"
)

// The processes of a bad release crash together, so the newer half of the holders have older heirs
// (package heirs). A handoff or a failover must not bypass them (rule 20 in doc.go). Until the next
// heir has a full replica (a snapshot of the partition), the previous heir's must stay valid: it
// has all confirmed sync changes, and nothing declares it outdated.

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

// isNewer reports whether m, which may be nil, started after the older half of the ring.
func (r *rings) isNewer(m *member) bool { return m != nil && m.boot > r.olderUntil }

// bothAreNewer reports whether this node and m are both in the newer half.
func (n *Core) bothAreNewer(m *member) bool { return n.rings.isNewer(n.me) && n.rings.isNewer(m) }

// isConfinedToNewer reports whether only members of the newer half have a full copy of p at its term,
// although its heir is to get one.
func (n *Core) isConfinedToNewer(p int) bool {
	r, heir := n.parts[p].replication.get(), n.rings.heirOf(p)
	switch {
	case heir == nil, r.heir != nil:
		return false
	case r.formerHeir != nil:
		// If this holder resumed after a fence or a rejected handoff, the former heir's replica may
		// still have the earlier term.
		return n.rings.isNewer(n.me) && (n.rings.isNewer(r.formerHeir) || r.isResumed) && r.formerHeir != heir
	}
	return n.rings.isNewer(n.me) && r.heirSeq <= copies.First
}

// keepsForNewer is the sender's side of isConfinedToNewer, after a handoff of p to receiver.
func (n *Core) keepsForNewer(p int, receiver *member) bool {
	return n.bothAreNewer(receiver) && n.parts[p].replica.get().FullSeq() == copies.First
}

// expediteReplica lets p's queued full replica bypass the transfer rate limit, because changes wait
// for it. p must have an heir.
func (n *Core) expediteReplica(p int) {
	if m := n.rings.heirOf(p); n.parts[p].replication.edit().expedite() {
		m.urgent = append(m.urgent, p)
	}
}

// expediteHandedOff covers the sync changes that wait at the sender of a handoff, unknown to this node.
func (n *Core) expediteHandedOff(p int) {
	if n.rings.heirOf(p) != nil && n.bothAreNewer(n.parts[p].replication.get().formerHeir) {
		n.expediteReplica(p)
	}
}
