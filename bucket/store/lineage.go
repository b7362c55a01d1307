package store

import (
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
)

// A Lineage finds the records that attribute spend to branches, the histories of diverged copies of
// a partition (see Store.Branch). A partial copy must include them atomically, or Restore
// double-counts.
//
// It is valid until the partition branches or merges, or a branch ends, and is safe for concurrent use.
type Lineage struct {
	store  *Store
	part   int
	branch uint64
	ended  endedBranches
	shares []shareID // of all accounts, in key order
}

// Lineage returns the Lineage of partition part, or nil if it has no branch. It visits all keys of the partition.
func (s *Store) Lineage(part int) *Lineage {
	branch := s.BranchOf(part)
	if branch == 0 {
		return nil
	}
	l, sh := &Lineage{store: s, part: part, branch: branch}, s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, r := range sh.recordsOf(s.table.numberOf(part), s.table.width) {
		if kindOf(r.key()) == kindEnded {
			l.ended = l.ended.with(decodeEnded(r.key())...)
		}
		if kindOf(r.key()).rules().merge != mergeShare {
			continue
		}
		if _, share := decodeShareKey(r.key()); !slices.Contains(l.shares, share) {
			l.shares = append(l.shares, share)
		}
	}
	slices.SortFunc(l.shares, func(a, b shareID) int { return strings.Compare(shareKey(accountID{}, a), shareKey(accountID{}, b)) })
	return l
}

// Branches returns the records of the current and the ended branches, which every partial copy needs.
func (l *Lineage) Branches() []State {
	if len(l.ended) == 0 {
		return []State{encodeBranch(l.branch)}
	}
	return []State{encodeBranch(l.branch), encodeEnded(l.ended)}
}

// Shares returns the records of st.Key's spend in earlier branches, one share per branch. Most keys
// have none.
func (l *Lineage) Shares(now bucket.Instant, st *State) (records []State) {
	if len(l.shares) == 0 || !hasAccount(st) {
		return nil
	}
	id := accountOf(st)
	for _, share := range l.shares {
		if record, ok := l.store.State(now, l.part, shareKey(id, share)); ok {
			records = append(records, record)
		}
	}
	return records
}
