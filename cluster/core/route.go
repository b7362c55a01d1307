package core

import (
	"slices"

	"github.com/noriahq/noria/ring"
)

// A route is one word that names the presumed holder of a partition. Other goroutines can read it while the Core is at work. The
// upper bits are the highest known term. The lower 16 bits are the number of the holder in routeNames, counted from 1, or 0 if it
// is unknown.
const (
	routeBits    = 16
	routeSelf    = 1
	routeClosed  = 2 // also this node, but the partition is closed
	routeInDoubt = 3 // also this node, but the partition is in doubt
)

// Route returns the member that this node believes to hold p, "" if it does not know, and the highest term that it has
// heard of. It is safe for concurrent use, and does not block.
func (n *Core) Route(p ring.Partition) (ring.Member, Term) {
	r := n.routes[p].Load()
	number := int(r & (1<<routeBits - 1))
	if number == 0 {
		return "", Term(r >> routeBits)
	}
	return (*n.routeNames.Load())[number-1], Term(r >> routeBits)
}

// Holds reports whether this node holds p. It may decide on p only while Decides returns true too. It is safe for concurrent use,
// and does not block.
func (n *Core) Holds(p ring.Partition) bool {
	return n.routes[p].Load()&(1<<routeBits-1) == routeSelf
}

// publishRoute updates the results of Route and Holds for p.
func (n *Core) publishRoute(p int) {
	m, term := n.holderOf(p)
	route := uint64(term) << routeBits
	switch {
	case n.parts[p].isClosed:
		route |= routeClosed
	case n.parts[p].isInDoubt:
		route |= routeInDoubt
	case m != nil:
		route |= m.route
	}
	n.routes[p].Store(route)
}

// publishRoutes calls publishRoute for all partitions.
func (n *Core) publishRoutes() {
	for p := range n.parts {
		n.publishRoute(p)
	}
}

// routeNumber returns the number of a member. It returns 0 for "", and if there is no number left.
func (n *Core) routeNumber(id ring.Member) int {
	if id == "" {
		return 0
	}
	if i, ok := n.routeNumbers[id]; ok {
		return i
	}
	names := *n.routeNames.Load()
	if len(names) == 1<<routeBits-1 {
		return 0
	}
	names = append(slices.Clip(names), id)
	n.routeNames.Store(&names)
	n.routeNumbers[id] = len(names)
	return len(names)
}

// assumeMoved makes this gateway assume that a holder has handed over all partitions of one target, because it has handed over one.
// A gateway gets no news of moves. It would otherwise ask the former holder once for each partition, long after the move. It
// assumes that once in each view: the partitions of which it has learned since that they have not moved yet are few.
func (n *Core) assumeMoved(from, to *member) {
	if slices.Contains(from.movedTo, to) {
		return
	}
	from.movedTo = append(from.movedTo, to)
	for p := range n.parts {
		if q := &n.parts[p]; q.holder == from && n.targetOf(p) == to {
			q.holder = nil
			n.publishRoute(p)
		}
	}
}
