package core

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

// A failover branches in case the excluded holders are alive (branch.go), which costs a record per
// quota. This file ends those branches. A fork (store.Fork) names the other side, and moves with
// its partition. Only clusters without files have forks, since a disk can return at any time.
//
// No evidence proves that the other side's copy is gone. A firewall looks like an exit, a forgotten
// member may be alive, and a process that has been replaced may have passed its copy on. So one side
// leads: the larger, or in a tie the one with the oldest process. The other branches all that it
// holds. The leader may therefore return to the common branch at any time, and a merge still sums
// everything but what the other side spent before it branched.
//
// The leader ends a branch once the others are back as new processes, and otherwise after
// Config.ForgetAfter, once it leads a newer fork, or when memory is short. The other side ends one
// only once the others are back, and all copies in the cluster have been merged.

// A mergeState says which copies a holder may have that the others lack.
type mergeState uint8

const (
	mayHaveFiles mergeState = iota // also d8c31b6a, which cannot merge ended branches
	merging                        // it has yet to compare its partitions with a member's
	merged
	mergeStates
)

// quietFences times Config.Fence is how long a view must last before a side that does not lead ends a
// branch. The sides of a split brain meet within that time once they can.
const quietFences = 8

// A forkTracker has what a holder needs to record and end forks.
type forkTracker struct {
	view     []Member
	departed map[ring.Member]departure // holders without files that have left the view, or were excluded

	open    partitionSet // the held partitions that may have forks
	isDue   bool         // a pass over them is running
	next    int          // its next partition
	dueAt   bucket.Instant
	hadRoom bool // in the store, at the last Tick
}

type departure struct {
	boot uint64
	at   bucket.Instant
}

// onDeparture keeps m's incarnation for as long as m can be excluded.
func (t *forkTracker) onDeparture(now bucket.Instant, m *member, forgetAfter time.Duration) {
	maps.DeleteFunc(t.departed, func(id ring.Member, d departure) bool { return id == m.id || now.Sub(d.at)/2 > forgetAfter })
	if m.mergeState != mayHaveFiles && len(t.departed) < quorum.MaxMissing {
		t.departed[m.id] = departure{m.boot, now}
	}
}

func (t *forkTracker) checkBy(at bucket.Instant) { t.dueAt = min(t.dueAt, at) }

// watchForks makes the next pass check the held partition p.
func (n *Core) watchForks(now bucket.Instant, p int) {
	if store.HasForks(n.Store) {
		n.forks.open.add(p)
		n.forks.checkBy(now + bucket.Instant(n.Heartbeat))
	}
}

func (n *Core) ownMergeState() mergeState {
	switch {
	case n.saved.isPersistent:
		return mayHaveFiles
	case n.saved.unmerged > 0, n.claim.hasDuplicates, slices.ContainsFunc(n.order, func(m *member) bool { return !m.rechecked }):
		return merging
	}
	return merged
}

// hasMerged reports whether id, a member or this node, has no copy that its holder lacks.
func (n *Core) hasMerged(id ring.Member) bool {
	if id == n.Self {
		return n.ownMergeState() == merged
	}
	m := n.members[id]
	return m == nil || m.mergeState == merged && m.mergeEpoch == n.epoch // nil: a gateway
}

func (n *Core) wallSeconds(now bucket.Instant) uint64 {
	if n.Epoch.IsZero() {
		return uint64(max(time.Duration(now)/time.Second, 0))
	}
	return uint64(max(n.Epoch.Add(time.Duration(now)).Unix(), 0))
}

func nameHash(id ring.Member) uint32 { return uint32(xxhash.Sum64String(string(id))) }

// otherSide returns the Others and the Deadline of a fork at now. Others is empty if no branch can end,
// because a node may have files.
func (n *Core) otherSide(now bucket.Instant) (f store.Fork) {
	ids := slices.Concat(sortedKeys(n.minority.dropped), idsOf(n.voters.Absent(now)))
	slices.Sort(ids)
	if ids = slices.Compact(ids); n.saved.isPersistent || len(ids) == 0 {
		return f
	}
	var theirs []quorum.Incarnation
	for _, id := range ids {
		d, ok := n.forks.departed[id]
		if m := n.members[id]; !ok && m != nil { // it had sent no heartbeat when it was excluded
			d.boot, ok = m.boot, m.mergeState != mayHaveFiles
		}
		if !ok {
			return store.Fork{}
		}
		theirs = append(theirs, quorum.Incarnation{ID: id, Boot: d.boot})
		f.Others = append(f.Others, store.Process{Name: nameHash(id), Boot: d.boot})
	}
	ours := slices.DeleteFunc(n.voters.Incarnations(), func(r quorum.Incarnation) bool { return slices.Contains(ids, r.ID) })
	byAge := func(a, b quorum.Incarnation) int { return cmp.Or(cmp.Compare(a.Boot, b.Boot), cmp.Compare(a.ID, b.ID)) }
	if len(ours) > len(theirs) || len(ours) == len(theirs) && byAge(slices.MinFunc(ours, byAge), slices.MinFunc(theirs, byAge)) < 0 {
		f.Deadline = n.wallSeconds(now) + uint64(n.ForgetAfter/time.Second) + 1
	}
	return f
}

// beginFork is beginBranch for a partition that has all spend so far. side is the result of otherSide.
// Earlier ancestors stay even without a fork: their holders may return with unconfirmed changes.
func (n *Core) beginFork(now bucket.Instant, p int, term Term, side store.Fork) {
	side.Parent = n.Store.BranchOf(p)
	n.beginBranch(now, p, term)
	side.Branch = n.Store.BranchOf(p)
	if len(side.Others) > 0 && store.ForksOf(n.Store, p).Add(now, side) {
		n.watchForks(now, p)
	}
}

// endForks ends the branches of held partitions that are over, up to the limit per step (backlog.go).
func (n *Core) endForks(now bucket.Instant) {
	t := &n.forks
	if !store.HasForks(n.Store) || !n.IsDeciding(now) || n.saved.isPersistent ||
		slices.ContainsFunc(n.order, func(m *member) bool { return m.mergeState == mayHaveFiles }) {
		t.isDue = false
		t.checkBy(now)
		return
	}
	hasRoom := !store.IsCrowded(n.Store)
	if !t.isDue && now < t.dueAt && hasRoom == t.hadRoom {
		return
	}
	if !t.isDue {
		t.isDue, t.next, t.dueAt, t.hadRoom = true, 0, math.MaxInt64, hasRoom
	}
	present := make(map[uint32]Member, len(t.view))
	for _, m := range t.view {
		present[nameHash(m.ID)] = m
	}
	n.backlog.touched = 0
	for ; t.next < len(n.parts) && n.backlog.touched < maxStepCopies; t.next++ {
		if p := t.next; t.open.has(p) && (n.parts[p].state != holding || n.endForksOf(now, p, present) == 0) {
			t.open.remove(p)
		}
	}
	t.isDue = t.next < len(n.parts)
}

// endForksOf returns how many forks p has left. present has the members by nameHash.
func (n *Core) endForksOf(now bucket.Instant, p int, present map[uint32]Member) (left int) {
	n.backlog.touched += n.Store.Len(p) + partitionOverhead
	forks := store.ForksOf(n.Store, p)
	all := forks.All(now)
	if n.parts[p].saved().get().Exists() { // about to be merged
		n.forks.checkBy(now + bucket.Instant(n.Heartbeat))
		return len(all)
	}
	var over []store.Fork
	endsEarly := !n.forks.hadRoom
	for _, f := range all {
		leads := f.Deadline != 0
		if at := n.endOf(now, &f, present); at <= now || leads && endsEarly {
			over = append(over, f)
		} else {
			n.forks.checkBy(at)
		}
		// A side that has since lost its lead may have lost the processes that the other side waits for.
		endsEarly = endsEarly || leads
	}
	ended := forks.End(now, over)
	if ended > 0 {
		n.recordCopy(now, p)
		n.queueReplica(p)
	}
	return len(all) - ended
}

// endOf returns now if f's branch is over, or else when to check again in this view.
func (n *Core) endOf(now bucket.Instant, f *store.Fork, present map[uint32]Member) bucket.Instant {
	at := bucket.Instant(math.MaxInt64)
	if f.Deadline != 0 {
		left := f.Deadline - min(f.Deadline, n.wallSeconds(now))
		at = now + bucket.Instant(time.Duration(min(left, math.MaxUint32))*time.Second)
	}
	areReplaced := f.Deadline != 0
	for _, o := range f.Others {
		m, isBack := present[o.Name]
		if !isBack || m.Boot < o.Boot {
			return at
		}
		areReplaced = areReplaced && m.Boot > o.Boot
	}
	if areReplaced { // a new process can still bring a copy, which its predecessor has passed on
		if slices.ContainsFunc(f.Others, func(o store.Process) bool { return !n.hasMerged(present[o.Name].ID) }) {
			return min(at, now+bucket.Instant(n.Heartbeat))
		}
		return now
	}
	if quietAt := max(n.viewAt, n.minority.since) + bucket.Instant(quietFences*n.Fence); now < quietAt {
		return min(at, quietAt)
	}
	if !n.hasMerged(n.Self) || slices.ContainsFunc(n.order, func(m *member) bool { return !n.hasMerged(m.id) }) {
		return min(at, now+bucket.Instant(n.Fence))
	}
	return now
}
