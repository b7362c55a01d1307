package core

import (
	"slices"
	"sync/atomic"

	"github.com/noriahq/noria/ring"
)

// A route is one word that names the presumed holder of a partition. Other goroutines can read it while the Core is at work. The
// upper bits are the highest known term. The lower 16 bits are the number of the holder in routeTable.names, counted from 1,
// or 0 if it is unknown.
const (
	routeBits    = 16
	routeSelf    = 1
	routeClosed  = 2 // also this node, but the partition is closed
	routeInDoubt = 3 // also this node, but the partition is in doubt
)

// A routeTable derives the routes from the partitions and the rings, and publishes them to other goroutines.
type routeTable struct {
	parts []partition
	rings *rings
	me    *member

	words   []atomic.Uint64 // the routes, by partition
	names   atomic.Pointer[[]ring.Member]
	numbers map[ring.Member]int // by member: its number in names, counted from 1
}

// init prepares t for the node me. All routes are unknown.
func (t *routeTable) init(parts []partition, rings *rings, me *member) {
	t.parts, t.rings, t.me = parts, rings, me
	t.words, t.numbers = make([]atomic.Uint64, len(parts)), map[ring.Member]int{me.id: routeSelf}
	t.names.Store(&[]ring.Member{me.id, me.id, me.id}) // for routeSelf, routeClosed and routeInDoubt
}

// Route returns the member that this node believes to hold p, "" if it does not know, and the highest term that it has
// heard of. It is safe for concurrent use, and does not block.
func (n *Core) Route(p ring.Partition) (ring.Member, Term) {
	r := n.routes.words[p].Load()
	number := int(r & (1<<routeBits - 1))
	if number == 0 {
		return "", Term(r >> routeBits)
	}
	return (*n.routes.names.Load())[number-1], Term(r >> routeBits)
}

// Holds reports whether this node holds p. It may decide on p only while Decides returns true too. It is safe for concurrent use,
// and does not block.
func (n *Core) Holds(p ring.Partition) bool {
	return n.routes.words[p].Load()&(1<<routeBits-1) == routeSelf
}

// holderOf is Core.Holder, with nil for "".
func (t *routeTable) holderOf(p int) (*member, Term) {
	q := &t.parts[p]
	switch {
	case q.state == holding:
		return t.me, q.term
	case q.state == sending:
		return q.receiver, q.receiverTerm
	case q.holder != nil:
		return q.holder, q.term
	}
	if m := t.rings.targetOf(p); m != t.me {
		return m, q.term
	}
	return nil, q.term
}

// publish updates the results of Route and Holds for p.
func (t *routeTable) publish(p int) {
	m, term := t.holderOf(p)
	route := uint64(term) << routeBits
	switch {
	case t.parts[p].isClosed:
		route |= routeClosed
	case t.parts[p].isInDoubt:
		route |= routeInDoubt
	case m != nil:
		route |= m.route
	}
	t.words[p].Store(route)
}

// publishAll calls publish for all partitions.
func (t *routeTable) publishAll() {
	for p := range t.parts {
		t.publish(p)
	}
}

// numberOf returns the number of a member. It returns 0 for "", and if there is no number left.
func (t *routeTable) numberOf(id ring.Member) int {
	if id == "" {
		return 0
	}
	if i, ok := t.numbers[id]; ok {
		return i
	}
	names := *t.names.Load()
	if len(names) == 1<<routeBits-1 {
		return 0
	}
	names = append(slices.Clip(names), id)
	t.names.Store(&names)
	t.numbers[id] = len(names)
	return len(names)
}

// assumeMoved makes this gateway assume that a holder has handed over all partitions of one target, because it has handed over one.
// A gateway gets no news of moves. It would otherwise ask the former holder once for each partition, long after the move. It
// assumes that once in each view: the partitions of which it has learned since that they have not moved yet are few.
func (t *routeTable) assumeMoved(from, to *member) {
	if slices.Contains(from.movedTo, to) {
		return
	}
	from.movedTo = append(from.movedTo, to)
	for p := range t.parts {
		if q := &t.parts[p]; q.holder == from && t.rings.targetOf(p) == to {
			q.holder = nil
			t.publish(p)
		}
	}
}

// assumeTargets assumes that each partition without a known holder is held by its target in the last view. That is usually right
// until the targets of the new view have claimed their partitions.
func (t *routeTable) assumeTargets() {
	for p := range t.parts {
		if q := &t.parts[p]; q.holder == nil && q.state == away {
			if m := t.rings.targetOf(p); m != nil && !m.gone {
				q.holder = m
			}
		}
	}
}
