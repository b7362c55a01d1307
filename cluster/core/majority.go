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

// remove counts one member less.
func (t *tally) remove(isLeaving bool) {
	if isLeaving {
		t.leaving--
	} else {
		t.staying--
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

// has reports whether l has the run r.
func (l *leaverSet) has(r Run) bool {
	return r.Boot > 0 && (l.answering[r.ID].boot == r.Boot || l.silent[r.ID].boot == r.Boot)
}

// sawLeave reports whether the run r was leaving, and answered until it disappeared.
func (l *leaverSet) sawLeave(r Run) bool { return r.Boot > 0 && l.answering[r.ID].boot == r.Boot }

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

// leftAmong returns the field Left of the reply to a beat that reports the given runs as missing. A sender of an older release
// could not read it.
func (n *Core) leftAmong(missed []Run, isLegacy bool) (left []Run) {
	for _, r := range missed {
		if !isLegacy && n.leavers.sawLeave(r) {
			left = append(left, r)
		}
	}
	return left
}

// learnLeft makes runs that this node misses count as leavers, because another member saw them leave. Gossip does not tell a node
// that a member leaves if the node has never seen that member.
func (n *Core) learnLeft(now bucket.Instant, left []Run) {
	for _, r := range left {
		if was, ok := n.settled[r.ID]; ok && was.boot == r.Boot {
			delete(n.settled, r.ID)
			n.leavers.remove(r)
			recordAbsent(n.leavers.answering, now, r, maxAbsent)
			n.updateFence(now)
		}
	}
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

// tallies returns the members that count and that this node sees, itself included, and all members that count.
func (n *Core) tallies() (seen, all tally) {
	if n.IsAdmitted() {
		seen.add(n.leaving)
	}
	for _, m := range n.order {
		if m.counts() {
			seen.add(m.isLeaving())
		}
	}
	return seen, n.withAbsent(seen)
}

// withAbsent returns the given members of the view together with the absent members that count.
func (n *Core) withAbsent(seen tally) tally {
	all := tally{seen.staying + len(n.settled), seen.leaving + len(n.leavers.silent)}
	if all.staying > 0 { // otherwise the whole fleet stops, and its last nodes go on deciding until they end
		all.leaving += len(n.leavers.answering)
	}
	return all
}

// hasMajority reports whether the members that this node sees are a majority. It must not be a gateway.
func (n *Core) hasMajority() bool {
	seen, all := n.tallies()
	return seen.isMajorityOf(all)
}

// majorityUntil returns the Instant that is Config.Fence after the last moment at which a majority certainly heard this node. It
// returns math.MinInt64 if the members of the view are no majority.
func (n *Core) majorityUntil() int64 {
	at := int64(n.lastMajority(func(m *member) bucket.Instant { return m.heardAt }))
	if at == math.MinInt64 || at == math.MaxInt64 {
		return at
	}
	return at + int64(n.Fence)
}

// lastMajority returns the last Instant since which a majority has answered, or math.MinInt64 if there is none. It returns
// math.MaxInt64 if this node needs no answers. The argument returns when a member answered, or math.MinInt64.
func (n *Core) lastMajority(answeredAt func(*member) bucket.Instant) bucket.Instant {
	voters, _ := n.tallies() // the loop removes those that abstain
	var heard tally
	if n.IsAdmitted() {
		heard.add(n.leaving)
	}
	isEnough := func(unheard int) bool {
		all := n.withAbsent(voters)
		return heard.isMajorityOf(all) || all == tally{} && unheard == 0 && !n.hasStrays() && !n.awaitsGateways()
	}
	if isEnough(len(n.order)) {
		return math.MaxInt64
	}
	n.byHeard = append(n.byHeard[:0], n.order...)
	defer clear(n.byHeard)
	slices.SortFunc(n.byHeard, func(a, b *member) int { return cmp.Compare(answeredAt(b), answeredAt(a)) })
	for i, m := range n.byHeard {
		switch {
		case !m.counts():
		case m.votes:
			heard.add(m.isLeaving())
		default:
			voters.remove(m.isLeaving())
		}
		if isEnough(len(n.order) - i - 1) {
			return answeredAt(m)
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
	return all.staying > 0 && 2*seen.staying == all.staying && !mayBreakTie && !n.othersMayDecide(now)
}

// Size returns how many members count for the majority: those of the view that are not joining, and those that disappeared
// without leaving.
func (n *Core) Size() int {
	size := len(n.settled)
	for _, m := range n.order {
		if m.counts() {
			size++
		}
	}
	if !n.Gateway && n.IsAdmitted() {
		size++
	}
	return size
}

// Counted returns how many nodes may answer while a holder is missing. These are the members that count for the majority, those
// that are joining, those that fell silent while they were leaving, and the gateways. It is safe for concurrent use.
func (n *Core) Counted() int { return int(n.counted.Load()) }

// countAnswering computes the value of Counted.
func (n *Core) countAnswering() int {
	count := len(n.members) + len(n.settled) + len(n.leavers.silent) + n.countGateways()
	if !n.Gateway {
		count++
	}
	return count
}
