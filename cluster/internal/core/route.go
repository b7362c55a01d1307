package core

import (
	"slices"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A route is an atomic word with a partition's highest known term above a 16-bit holder number.
// That is a 1-based index into routeTable.names, or 0 if unknown.
const (
	routeBits         = 16
	routeSelf         = 1
	routeClosed       = 2 // held here after a failover, awaiting charges admitted while degraded
	routeUnreconciled = 3 // the same after a stall
)

// A routeTable publishes routes to other goroutines.
type routeTable struct {
	parts []partition
	rings *rings
	me    *member

	words   []atomic.Uint64 // by partition
	names   atomic.Pointer[[]ring.Member]
	numbers map[ring.Member]int // inverse of names

	expiredAt  bucket.Instant // by expireRoutes
	isOutdated bool           // since then, a route may name a holder other than the target
}

func (t *routeTable) init(parts []partition, rings *rings, me *member) {
	t.parts, t.rings, t.me = parts, rings, me
	t.words, t.numbers = make([]atomic.Uint64, len(parts)), map[ring.Member]int{me.id: routeSelf}
	t.names.Store(&[]ring.Member{me.id, me.id, me.id}) // for routeSelf, routeClosed and routeUnreconciled
}

// Route is like Core.Holder, but lock-free and safe for concurrent use.
func (n *Core) Route(p ring.Partition) (ring.Member, Term) {
	r := n.routes.words[p].Load()
	number := int(r & (1<<routeBits - 1))
	if number == 0 {
		return "", Term(r >> routeBits)
	}
	return (*n.routes.names.Load())[number-1], Term(r >> routeBits)
}

// Holds reports whether this node holds p. Serving it also requires Decides. Holds is lock-free and
// safe for concurrent use.
func (n *Core) Holds(p ring.Partition) bool {
	return n.routes.words[p].Load()&(1<<routeBits-1) == routeSelf
}

func (t *routeTable) holderOf(p int) (*member, Term) {
	q := &t.parts[p]
	switch {
	case q.state == holding:
		return t.me, q.term
	case q.state == sending:
		// If the handoff is rejected, this node resumes at the handoff's term. A redirect has the
		// term before it, so one that is read late cannot route requests away from the holder.
		return q.outgoing().get().receiver, q.term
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
	case t.parts[p].closure == afterFailover:
		route |= routeClosed
	case t.parts[p].closure == afterStall:
		route |= routeUnreconciled
	case m != nil:
		route |= m.route
	}
	t.words[p].Store(route)
}

func (t *routeTable) publishAll() {
	for p := range t.parts {
		t.publish(p)
	}
}

// numberOf returns 0 for "", or if numbers are exhausted.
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

// assumeMoved infers from one handoff that all partitions between two members have moved. Gateways
// are not notified of moves, and would otherwise take one redirect per partition. It applies once
// per view, since few exceptions remain.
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

// assumeTargets defaults unknown holders to the previous view's targets, which is usually right
// until the new targets claim.
func (t *routeTable) assumeTargets() {
	for p := range t.parts {
		if q := &t.parts[p]; q.holder == nil && q.state == absent {
			if m := t.rings.targetOf(p); m != nil && !m.gone {
				q.holder = m
			}
		}
	}
}

// expireRoutes routes partitions to their targets, once the handoffs of a view have had two fences to
// finish, and again every two fences while redirects show that they have not. This node would otherwise
// ask a former holder for a rarely used key, and depend on its health. A target and an heir hear from
// the holder itself.
func (n *Core) expireRoutes(now bucket.Instant) {
	t := &n.routes
	mayBeStale := t.expiredAt <= n.viewAt || t.isOutdated
	if !mayBeStale || now.Sub(max(n.viewAt, t.expiredAt)) < 2*n.Fence {
		return
	}
	t.expiredAt, t.isOutdated = now, false
	for p := range n.parts {
		switch target := n.rings.targetOf(p); {
		case target == nil, target == n.me, n.parts[p].replica.get().Exists():
		case n.IsResponsive(now, target.id):
			n.ClearRedirect(ring.Partition(p))
		default: // a silent target may never have got the partition
			t.isOutdated = true
		}
	}
}

// RouteAround routes p past from, which has neither served it nor named another holder. A gateway may
// still reach a holder that the others have replaced, and only they know the successor. Their views then
// stay different from the gateway's, so it asks each such holder in turn. RouteAround requires exclusive
// access to n.
func RouteAround(n *Core, now bucket.Instant, p ring.Partition, from ring.Member) {
	if !n.Gateway || now.Sub(n.viewAt) < 2*n.Fence { // views differ briefly after any change
		return
	}
	at := slices.Index(n.order, n.members[from])
	for i := 1; i < len(n.order); i++ {
		if m := n.order[(at+i)%len(n.order)]; m.lastEpoch != n.epoch && n.IsResponsive(now, m.id) {
			n.parts[p].holder, n.routes.isOutdated = m, true
			n.routes.publish(int(p))
			return
		}
	}
}
