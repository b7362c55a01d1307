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

// HasLineageBeyond reports whether states has merge metadata that successor lacks, other than ancestors
// that successor has no room for.
func HasLineageBeyond(states, successor []State) bool {
	theirs, terms := map[string]int64{}, []uint64(nil)
	for _, st := range lineageIn(successor) {
		theirs[st.Key] = st.Debt
		if kindOf(st.Key) == kindAncestor {
			terms = append(terms, decodeAncestor(st.Key, st.Debt).Term)
		}
	}
	return slices.ContainsFunc(lineageIn(states), func(st State) bool {
		isDisplaced := kindOf(st.Key) == kindAncestor && len(terms) >= maxAncestors && decodeAncestor(st.Key, st.Debt).Term < slices.Min(terms)
		return st.Debt > theirs[st.Key] && !isDisplaced
	})
}

// lineageIn returns the records that WithoutLineage removes.
func lineageIn(states []State) (lineage []State) {
	for i := range states {
		if kindOf(states[i].Key).rules().scope == scopePartition {
			lineage = append(lineage, states[i])
		}
	}
	return lineage
}

// WithoutLineage removes the merge metadata from states, in place: the spend per diverged copy
// (Branch), the marks of missing spend (SetUnknown), and the Ancestry. Restore then merges the rest
// by maximum.
func WithoutLineage(states []State) []State {
	return slices.DeleteFunc(states, func(st State) bool { return kindOf(st.Key).rules().scope == scopePartition })
}
