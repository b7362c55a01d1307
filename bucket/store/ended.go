package store

import (
	"cmp"
	"maps"
	"slices"

	"github.com/noriahq/noria/bucket"
)

// A branch costs a share per quota (see branch.go). When it ends, its spend is folded into the
// branch that it started from, as if the partition had never branched. A record of that remains, so
// that a merge folds the other copy too. No spend then counts twice, whenever a branch ends. Spend
// is lost only if two copies have both spent on the resulting branch.

// maxEnded bounds the entries of an endedBranches.
const maxEnded = 4

// An endedRange says that the branches first to last count as parent, which precedes them.
type endedRange struct{ first, last, parent uint64 }

// endedBranches lists a partition's ended branches in ascending order. Beyond maxEnded, old entries
// are joined. That also folds the branches between them, whose spend then merges by maximum.
type endedBranches []endedRange

// resolve returns the branch that has branch's spend.
func (e endedBranches) resolve(branch uint64) uint64 {
	for _, r := range slices.Backward(e) {
		if r.first <= branch && branch <= r.last {
			branch = r.parent
		}
	}
	return branch
}

// with returns the union of e and more.
func (e endedBranches) with(more ...endedRange) (all endedBranches) {
	for _, r := range slices.SortedFunc(slices.Values(slices.Concat(e, more)), compareEnded) {
		all = all.push(r)
	}
	for len(all) > maxEnded {
		i := all.oldestSiblings()
		all = append(slices.Clone(all[:i]).push(all[:i].join(all[i], all[i+1])), all[i+2:]...)
	}
	return all
}

// push appends r, joined with the entries that it overlaps.
func (e endedBranches) push(r endedRange) endedBranches {
	for ; len(e) > 0 && r.first <= e[len(e)-1].last; e = e[:len(e)-1] {
		r = e[:len(e)-1].join(e[len(e)-1], r)
	}
	return append(e, r)
}

// join returns one range for a and b, which follow e. It joins their parents too, since a copy may
// have folded the same spend into either.
func (e endedBranches) join(a, b endedRange) endedRange {
	older, newer := min(a.parent, b.parent), max(a.parent, b.parent)
	r := endedRange{first: min(a.first, b.first), last: max(a.last, b.last), parent: older}
	if e.resolve(newer) != e.resolve(older) {
		r.first = min(r.first, newer)
	}
	return r
}

func compareEnded(a, b endedRange) int {
	return cmp.Or(cmp.Compare(a.first, b.first), cmp.Compare(a.parent, b.parent))
}

// oldestSiblings returns the first entry that resolves as the next one does, or else 0. An open
// branch of this copy lies between any others.
func (e endedBranches) oldestSiblings() int {
	for i := range len(e) - 1 {
		if e.resolve(e[i].parent) == e.resolve(e[i+1].parent) {
			return i
		}
	}
	return 0
}

func endedIn(states []State) (all endedBranches) {
	for i := range states {
		if kindOf(states[i].Key) == kindEnded {
			all = all.with(decodeEnded(states[i].Key)...)
		}
	}
	return all
}

// fold returns a copy's states as they are once all of e has ended. It does not modify them.
func (e endedBranches) fold(states []State) []State {
	present, c := e.resolve(BranchIn(states)), &partitionCopy{accounts: map[accountID]*account{}}
	folded := []State{encodeBranch(present), encodeEnded(e)}
	for i := range states {
		switch st := &states[i]; kindOf(st.Key) {
		case kindBranch, kindEnded:
		case kindShare:
			id, share := decodeShareKey(st.Key)
			c.account(id).addShare(share, st)
		case kindFork:
			if f := decodeFork(st); e.resolve(f.Branch) == f.Branch {
				folded = append(folded, *st)
			}
		default:
			folded = append(folded, *st)
		}
	}
	c.sortIDs()
	for _, id := range c.ids {
		a, shares := c.accounts[id], map[uint64]int64{}
		for branch, share := range a.shares {
			shares[e.resolve(branch)] += share
		}
		maps.DeleteFunc(shares, func(branch uint64, share int64) bool { return branch == present || share == 0 })
		folded = appendShares(folded, id, shares, &a.records[0])
	}
	return folded
}

// foldSettlements returns all with the settlements moved off the branches of e.
func (e endedBranches) foldSettlements(all []Reserved) []Reserved {
	all = slices.Clone(all)
	for i := range all {
		all[i].SettledOn = e.resolve(all[i].SettledOn)
	}
	return all
}

// withCoalesced returns e, and ends all coalesced branches of a copy too if e is news to it. Once it
// has fewer shares, a merge would not find their cutoff again: see coalesceCutoff.
func (e endedBranches) withCoalesced(states []State) endedBranches {
	if slices.Equal(e, endedIn(states)) {
		return e
	}
	if upTo := coalescedUpTo(states); upTo > Trunk {
		return e.with(endedRange{Trunk + 1, upTo, Trunk})
	}
	return e
}

// coalescedUpTo returns the latest branch whose share may have absorbed older ones, or 0.
func coalescedUpTo(states []State) (upTo uint64) {
	c := groupByAccount(slices.DeleteFunc(slices.Clone(states), func(st State) bool { return kindOf(st.Key).rules().scope != scopePartition }))
	for _, a := range c.accounts {
		if branches := slices.Sorted(maps.Keys(a.allShares(c.branch))); len(branches) >= maxShares {
			upTo = max(upTo, branches[len(branches)-maxShares])
		}
	}
	return upTo
}

// foldEnded folds the shares of a partition's ended branches, and of those that have ended in other,
// the states of another copy. It returns them all. The partition must have a branch.
func (s *Store) foldEnded(now bucket.Instant, part int, other []State) endedBranches {
	all := endedIn(other).with(endedIn(s.exportKinds(now, part, kindEnded))...)
	if len(all) == 0 {
		return nil
	}
	before := s.exportKinds(now, part, kindShare, kindBranch, kindFork, kindEnded)
	all = all.withCoalesced(before).withCoalesced(other).withCoalesced(before)
	obsolete := make(map[string]int64, len(before))
	for _, st := range before {
		obsolete[st.Key] = st.Debt
	}
	added := slices.DeleteFunc(all.fold(before), func(st State) bool {
		if obsolete[st.Key] != st.Debt {
			return false
		}
		delete(obsolete, st.Key)
		return true
	})
	s.removeLineage(part, slices.Sorted(maps.Keys(obsolete)))
	_ = s.Replace(now, part, added) // these records are valid, and always fit
	return all
}

// followEnded lets a replica fold what its holder has, before it applies the rest of states.
func (s *Store) followEnded(now bucket.Instant, part int, states []State) {
	for i := range states {
		if kindOf(states[i].Key) != kindEnded {
			continue
		}
		if _, isKnown := s.State(now, part, states[i].Key); !isKnown && s.HasBranch(part) {
			s.foldEnded(now, part, states[i:i+1])
		}
	}
}

// exportKinds is Export for some kinds of metadata.
func (s *Store) exportKinds(now bucket.Instant, part int, kinds ...recordKind) (states []State) {
	i, sh := s.table.shardIndex(part), s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.closer.closeDue(now, part)
	for _, r := range sh.recordsOf(s.table.numberOf(part), s.table.width) {
		if !slices.Contains(kinds, kindOf(r.key())) {
			continue
		}
		if debt := s.extras.owed(now, i, r); debt > 0 {
			states = append(states, s.extras.exportState(now, i, r, debt))
		}
	}
	return states
}

// removeLineage removes metadata records without a Change. A replica that applied only some of the
// removals would misattribute spend.
func (s *Store) removeLineage(part int, keys []string) {
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.markModified()
	for _, key := range keys {
		if r := s.table.find(part, key); r != nil {
			s.removeRecord(s.table.shardIndex(part), r)
		}
	}
	if len(keys) > 0 && sh.liveWords() < len(sh.log)-len(sh.log)/8 { // or the next branch would grow the log
		s.releaseDead(s.table.shardIndex(part))
	}
}
