package store

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/bucket"
)

// maxForkOthers bounds Fork.Others.
const maxForkOthers = (bucket.MaxKey - forkPrefixLen) / processLen

// A Fork says why a branch began, so that any later holder can tell when it may end: see Store.Branch.
type Fork struct {
	Branch, Parent uint64    // Parent is the branch that it started from
	Others         []Process // those that may have another copy; 1 to maxForkOthers

	// Deadline is the caller's time at which the branch may end without news of Others, because they
	// have left Parent too. It is less than MaxQuota-1, and 0 if they may spend on Parent.
	Deadline uint64
}

// A Process is the caller's identity of a node's process.
type Process struct {
	Name uint32 // a hash
	Boot uint64
}

// Forks has a partition's branches that can end. They are stored in internal records, so they move
// with the partition. Its methods visit all keys of the partition, and must not run concurrently with
// an import into it.
type Forks struct {
	store *Store
	part  int
}

// ForksOf returns the Forks of partition part, which must exist in s.
func ForksOf(s *Store, part int) Forks { return Forks{s, part} }

// HasForks reports whether any partition of s has a Fork. It is cheap.
func HasForks(s *Store) bool { return s.capacity.forks.Load() > 0 }

// IsCrowded reports whether the shares in s are about to take room that new quotas need. It is cheap.
func IsCrowded(s *Store) bool {
	cp := &s.capacity
	return cp.quotas.Load()+cp.shares.Load() >= cp.maxQuotas()-cp.maxKeys/rateShare
}

// All returns the forks, the newest first.
func (fs Forks) All(now bucket.Instant) (all []Fork) {
	for _, st := range fs.store.exportKinds(now, fs.part, kindFork) {
		if f := decodeFork(&st); 0 < f.Parent && f.Parent < f.Branch {
			all = append(all, f)
		}
	}
	slices.SortFunc(all, func(a, b Fork) int { return cmp.Compare(b.Branch, a.Branch) })
	return all
}

// LastBranch returns the highest number of the current and the ended branches. A new one must exceed it.
func (fs Forks) LastBranch(now bucket.Instant) uint64 {
	return lastBranchIn(fs.store.exportKinds(now, fs.part, kindBranch, kindEnded))
}

// lastBranchIn is Forks.LastBranch for exported states. Their copy has been on no later branch.
func lastBranchIn(states []State) uint64 {
	last := BranchIn(states)
	for _, r := range endedIn(states) {
		last = max(last, r.last)
	}
	return last
}

// Add records f after Store.Branch, and reports whether it has. It does not if no share depends on f.
// It keeps the newest maxShares forks.
func (fs Forks) Add(now bucket.Instant, f Fork) bool {
	if len(f.Others) > maxForkOthers {
		return false
	}
	s := fs.store
	if f.Parent == 0 || f.Branch <= f.Parent || len(s.exportKinds(now, fs.part, kindShare)) == 0 {
		return false
	}
	all := fs.All(now)
	for _, old := range all[min(len(all), maxShares-1):] {
		s.removeLineage(fs.part, []string{encodeFork(old).Key})
	}
	return s.Replace(now, fs.part, []State{encodeFork(f)}) == nil
}

// End ends the branches of the forks in over, and returns how many it has ended. That frees their
// shares, and invalidates the Lineage. The partition may return to an earlier branch. A replica
// needs the new Lineage with every further change, until it has a new export.
//
// No branch ends if that would return the partition to one on which another copy may spend, or
// while a key has the maximum of shares.
func (fs Forks) End(now bucket.Instant, over []Fork) (count int) {
	s := fs.store
	if len(over) == 0 || coalescedUpTo(s.exportKinds(now, fs.part, kindShare, kindBranch)) != 0 {
		return 0
	}
	shared := slices.DeleteFunc(fs.All(now), func(f Fork) bool {
		return f.Deadline != 0 || slices.ContainsFunc(over, func(o Fork) bool { return o.Branch == f.Branch })
	})
	ended, present := endedIn(s.exportKinds(now, fs.part, kindEnded)), s.BranchOf(fs.part)
	for _, f := range over {
		next := ended.with(endedRange{f.Branch, f.Branch, f.Parent})
		if !slices.ContainsFunc(shared, func(o Fork) bool { return next.resolve(o.Parent) == next.resolve(present) }) {
			ended = next
			count++
		}
	}
	if count > 0 {
		s.foldEnded(now, fs.part, []State{encodeEnded(ended)})
	}
	return count
}
