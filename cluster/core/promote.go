package core

import (
	"math"
	"slices"
)

// isPromotedBy reports whether this node is a gateway, and v names it as a holder.
func (n *Core) isPromotedBy(v View) bool {
	return n.Gateway && slices.ContainsFunc(v.Members, func(m Member) bool { return m.ID == n.Self && !m.Gateway })
}

// promote turns this gateway into a holder that has had no view yet: see rule 15. It meets all members anew, because their
// answers to a gateway were no votes. It keeps its record of the missing members.
func (n *Core) promote() {
	for _, m := range n.order {
		m.gone = true
		n.dropMember(m)
	}
	clear(n.members)
	n.order, n.table, n.heirs = nil, nil, nil
	n.Gateway, n.stopped = false, false
	n.setFence(math.MaxInt64)
}
