package store

import (
	"cmp"
	"errors"
	"slices"

	"github.com/noriahq/noria/bucket"
)

const maxAncestors = 4

// An Ancestor is the caller's version of an earlier copy of a partition. Round is its sequence
// number within the Term, and must be less than MaxQuota-1.
type Ancestor struct{ Term, Round uint64 }

// An Ancestry lists the earlier copies that a partition fully includes. Merging one again adds
// nothing, and could undo refunds and resets. It is stored in internal records, so it moves with
// the partition. It is safe for concurrent use.
type Ancestry struct {
	store *Store
	part  int
}

// AncestryOf returns the Ancestry of partition part, which must exist in s.
func AncestryOf(s *Store, part int) Ancestry { return Ancestry{s, part} }

// All returns the ancestors by descending term. It visits all keys of the partition.
func (a Ancestry) All() (all []Ancestor) {
	t := &a.store.table
	sh := t.shardOf(a.part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, r := range sh.recordsOf(t.numberOf(a.part), t.width) {
		if kindOf(r.key()) == kindAncestor && r.bucket.Debt() > 0 {
			all = append(all, decodeAncestor(r.key(), r.bucket.Debt()))
		}
	}
	slices.SortFunc(all, func(x, y Ancestor) int { return cmp.Compare(y.Term, x.Term) })
	return all
}

// Add adds an ancestor and keeps the four with the highest terms. It may return ErrFull.
func (a Ancestry) Add(now bucket.Instant, added Ancestor) error {
	err := a.store.Follow(now, a.part, []State{encodeAncestor(added)})
	all := a.All()
	var forgotten []State
	for _, old := range all[min(len(all), maxAncestors):] {
		forgotten = append(forgotten, numberState(encodeAncestor(old).Key, 0))
	}
	return errors.Join(err, a.store.Replace(now, a.part, forgotten))
}

// Trim keeps only the count ancestors with the highest terms. Replicas learn of it from the next export.
func (a Ancestry) Trim(count int) {
	all := a.All()
	for _, old := range all[min(len(all), count):] {
		a.store.removeLineage(a.part, []string{encodeAncestor(old).Key})
	}
}

// WithoutLineage removes the merge metadata from states, in place: the spend per diverged copy
// (Branch), the marks of missing spend (SetUnknown), and the Ancestry. Restore then merges the rest
// by maximum.
func WithoutLineage(states []State) []State {
	return slices.DeleteFunc(states, func(st State) bool { return kindOf(st.Key).rules().scope == scopePartition })
}
