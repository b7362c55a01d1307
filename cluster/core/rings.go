package core

import "github.com/noriahq/noria/ring"

// rings names the target and the heir of each partition in one view. The zero value, before the first view, names none.
type rings struct {
	table        *ring.Table // names the targets; nil before the first view
	heirs        *ring.Table // names the heirs
	self         int         // this node's index in table, noIndex while it leaves
	tableMembers []*member   // the members of table; nil for one that this node does not see
	heirMembers  []*member   // the same for heirs
}

// noIndex is the index of a node that is not in a table. It must differ from -1, which TargetIndex returns if there is no target.
const noIndex = -2

// newRings returns the rings of v for the node me.
func newRings(v View, me *member, others map[ring.Member]*member) rings {
	r := rings{table: v.Table, heirs: v.Heirs, self: noIndex}
	r.tableMembers, r.heirMembers = membersOf(v.Table, me, others), membersOf(v.Heirs, me, others)
	if i, ok := v.Table.Index(me.id); ok {
		r.self = i
	}
	return r
}

// membersOf returns the members of t, in the same order. It has nil for a member that this node does not see.
func membersOf(t *ring.Table, me *member, others map[ring.Member]*member) (members []*member) {
	if t == nil {
		return nil
	}
	for _, id := range t.Members() {
		if id == me.id {
			members = append(members, me)
			continue
		}
		members = append(members, others[id])
	}
	return members
}

// memberNamed returns the member that t names as the target of p. The slice has the members of t, in the same order.
func memberNamed(t *ring.Table, members []*member, p int) *member {
	if t == nil {
		return nil
	}
	if i := t.TargetIndex(ring.Partition(p)); i >= 0 {
		return members[i]
	}
	return nil
}

// heirOf returns the member that should keep the replica of p, nil if there is none.
func (r *rings) heirOf(p int) *member { return memberNamed(r.heirs, r.heirMembers, p) }

// targetOf returns the target of p in this node's view: Core.me if it is this node, nil if there is none.
func (r *rings) targetOf(p int) *member { return memberNamed(r.table, r.tableMembers, p) }

// isTarget reports whether this node's view names it as the target of p.
func (r *rings) isTarget(p int) bool {
	return r.table != nil && r.table.TargetIndex(ring.Partition(p)) == r.self
}

// countStaying returns how many other members are not leaving.
func (r *rings) countStaying() int {
	if r.table == nil {
		return 0
	}
	others := len(r.table.Members())
	if r.self != noIndex {
		others--
	}
	return others
}
