package core

import "github.com/noriahq/noria/ring"

// rings maps partitions to targets and heirs in one view. The zero value has none.
type rings struct {
	table        *ring.Table // targets; nil before the first view
	heirs        *ring.Table
	self         int       // index in table; noIndex while draining
	tableMembers []*member // parallel to table's members; nil if not in the view
	heirMembers  []*member // the same for heirs
	olderUntil   uint64    // see medianBoot
}

// noIndex must differ from -1, which TargetIndex returns for no target.
const noIndex = -2

func newRings(v View, me *member, others map[ring.Member]*member) rings {
	r := rings{table: v.Table, heirs: v.Heirs, self: noIndex}
	r.tableMembers, r.heirMembers = membersOf(v.Table, me, others), membersOf(v.Heirs, me, others)
	r.olderUntil = r.medianBoot()
	if i, ok := v.Table.Index(me.id); ok {
		r.self = i
	}
	return r
}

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

func targetIn(t *ring.Table, members []*member, p int) *member {
	if t == nil {
		return nil
	}
	if i := t.TargetIndex(ring.Partition(p)); i >= 0 {
		return members[i]
	}
	return nil
}

// heirOf returns p's intended heir, or nil.
func (r *rings) heirOf(p int) *member { return targetIn(r.heirs, r.heirMembers, p) }

// targetOf returns p's target, which may be Core.me or nil.
func (r *rings) targetOf(p int) *member { return targetIn(r.table, r.tableMembers, p) }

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
