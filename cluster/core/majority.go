package core

import (
	"cmp"
	"math"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A tally is a number of members, without gateways.
type tally struct{ staying, leaving int }

// add counts one more member.
func (t *tally) add(isLeaving bool) {
	if isLeaving {
		t.leaving++
	} else {
		t.staying++
	}
}

// isMajorityOf reports whether t is a majority of all. Members that leave only break a tie, because the other side of a network
// cut takes them for gone and does not count them among those that stay.
func (t *tally) isMajorityOf(all tally) bool {
	return 2*t.staying > all.staying || 2*t.staying == all.staying && 2*t.leaving > all.leaving
}

// A leaverSet has the members that disappeared while they were leaving. Most have ended, but some may vote behind a network cut.
type leaverSet struct {
	answering map[ring.Member]absence // they answered until they disappeared, as a member does that leaves
	silent    map[ring.Member]absence // they had not answered for Config.Fence, as a member does that is cut off or dead
}

func newLeaverSet() leaverSet {
	return leaverSet{answering: map[ring.Member]absence{}, silent: map[ring.Member]absence{}}
}

// remove drops r and all earlier runs of its member.
func (l *leaverSet) remove(r Run) {
	for _, of := range [...]map[ring.Member]absence{l.answering, l.silent} {
		if of[r.ID].boot <= r.Boot {
			delete(of, r.ID)
		}
	}
}

// addLeaver records that m has disappeared while it was leaving.
func (n *Core) addLeaver(now bucket.Instant, m *member) {
	of := n.leavers.answering
	if m.heardAt <= now-bucket.Instant(n.Fence) {
		of = n.leavers.silent
	}
	recordAbsent(of, now, Run{ID: m.id, Boot: m.boot}, maxAbsent)
}

// announceLeaving marks r as the reply of a node that leaves, because gossip may tell one side of a cut and not the other. The
// mark is the node's own run among those that are gone. It has no other effect: Gone ignores a member of the view.
func (n *Core) announceLeaving(r *Reply) {
	if n.leaving {
		r.Gone = append(r.Gone, Run{ID: n.Self, Boot: n.Boot})
	}
}

// isFromLeaving reports whether the reply r of m has the mark of announceLeaving.
func (r *Reply) isFromLeaving(m *member) bool {
	return len(r.Gone) > 0 && r.Gone[len(r.Gone)-1] == Run{ID: m.id, Boot: m.boot}
}

// isLeaving reports whether m leaves, by gossip or by its own word.
func (m *member) isLeaving() bool { return m.draining || m.saysLeaving }

// tallies returns the members that this node sees, itself included, and all members that count.
func (n *Core) tallies() (seen, all tally) {
	seen.add(n.leaving)
	for _, m := range n.order {
		seen.add(m.isLeaving())
	}
	all = tally{seen.staying + len(n.settled), seen.leaving + len(n.leavers.silent)}
	if all.staying > 0 { // otherwise the whole fleet stops, and its last nodes go on deciding until they end
		all.leaving += len(n.leavers.answering)
	}
	return seen, all
}

// hasMajority reports whether the members that this node sees are a majority. It must not be a gateway.
func (n *Core) hasMajority() bool {
	seen, all := n.tallies()
	return seen.isMajorityOf(all)
}

// majorityUntil returns the Instant that is Config.Fence after the last moment at which a majority certainly heard this node. The
// node counts itself. It returns math.MinInt64 if the members of the view are no majority.
func (n *Core) majorityUntil() int64 {
	_, all := n.tallies()
	var heard tally
	if heard.add(n.leaving); heard.isMajorityOf(all) {
		return math.MaxInt64
	}
	n.byHeard = append(n.byHeard[:0], n.order...)
	defer clear(n.byHeard)
	slices.SortFunc(n.byHeard, func(a, b *member) int { return cmp.Compare(b.heardAt, a.heardAt) })
	for _, m := range n.byHeard {
		if heard.add(m.isLeaving()); heard.isMajorityOf(all) {
			return int64(m.heardAt) + int64(n.Fence)
		}
	}
	return math.MinInt64
}

// Halved reports whether this node sees exactly half of the members that count for the majority, and no other member
// can still be deciding. In that case neither side of the network cut has a majority, and no node decides.
func (n *Core) Halved(now bucket.Instant) bool {
	if n.Gateway || n.IsDeciding(now) {
		return false
	}
	seen, all := n.tallies()
	mayBreakTie := seen.leaving+len(n.leavers.silent) > 0
	return 2*seen.staying == all.staying && !mayBreakTie && !n.othersMayDecide(now)
}

// Size returns how many members count for the majority: those of the view, and those that disappeared without leaving.
func (n *Core) Size() int {
	size := len(n.members) + len(n.settled)
	if !n.Gateway {
		size++
	}
	return size
}

// Counted returns how many nodes may answer while a holder is missing. These are the members that count for the majority, those
// that fell silent while they were leaving, and the gateways. It is safe for concurrent use.
func (n *Core) Counted() int { return int(n.counted.Load()) }

// countAnswering computes the value of Counted.
func (n *Core) countAnswering() int { return n.Size() + len(n.leavers.silent) + n.countGateways() }
