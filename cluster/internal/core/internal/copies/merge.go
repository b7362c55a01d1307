package copies

import (
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

// An era is a range of terms in which each holder continues from the last. A copy starts cold if a
// failover lacked the previous holder's buckets, and its Loss records their version. A branch is a
// history whose quota spend is counted separately, and lineage is the records of that spend.

// Contents are the buckets of a copy outside a store.
type Contents struct {
	States   []store.State
	IDs      []store.ChargedID
	Reserved []store.Reserved
}

// A Stored is a copy in a store. Without a Description, the store has at most the beginning of the
// copy that is merged next.
type Stored[T Term] struct {
	Copy[T]
	Store     *store.Store
	Partition int
}

// In returns partition p of store, which d describes.
func In[T Term](store *store.Store, p int, d Description[T]) *Stored[T] {
	s := &Stored[T]{Description: d, Store: store, Partition: p}
	s.Loss.Since, s.Loss.IsCold = store.Cold(p)
	lost, _ := store.Unknown(p)
	s.Loss.Version = Version[T]{T(lost.Term), lost.Round}
	return s
}

// Export returns the contents of s.
func (s *Stored[T]) Export(now bucket.Instant) Contents {
	return Contents{s.Store.Export(now, s.Partition), s.Store.ExportIDs(now, s.Partition), s.Store.ExportReserved(now, s.Partition)}
}

// ReadAncestors sets s.Ancestors. It visits every key.
func (s *Stored[T]) ReadAncestors() {
	s.Ancestors = nil
	for _, a := range store.AncestryOf(s.Store, s.Partition).All() {
		s.Ancestors = append(s.Ancestors, Version[T]{T(a.Term), a.Round})
	}
}

// Compare relates s to other.
func (s *Stored[T]) Compare(other *Copy[T], f Floor[T]) Relation {
	if s.IsMixed || s.Exists() && Era(s.Full.Term) != Era(other.Last.Term) { // otherwise the versions suffice
		s.ReadAncestors()
	}
	return f.Compare(&s.Copy, other)
}

// AddAncestor records that s includes the copy of another era whose Base is v.
func (s *Stored[T]) AddAncestor(now bucket.Instant, v Version[T]) {
	if v.Term > 0 && s.Store.HasBranch(s.Partition) { // on failure, included copies are merged again
		_ = store.AncestryOf(s.Store, s.Partition).Add(now, store.Ancestor{Term: uint64(v.Term), Round: min(v.Seq, Final)})
	}
}

// Merge adds other, whose buckets are c, to s, and updates its description. It reports false if s
// includes other. earlier has the copies that were merged since s started cold, which may end a loss
// together with other. Buckets that are invalid or do not fit are skipped.
func (s *Stored[T]) Merge(now bucket.Instant, other *Copy[T], c Contents, f Floor[T], earlier []Copy[T]) bool {
	switch s.Compare(other, f) {
	case Includes:
		return false
	case Included:
		s.Store.Drop(s.Partition)
		s.Copy = Copy[T]{}
	case PredatesLoss:
		s.Outdate(now)
	case FollowsLoss:
		c.outdate()
	case Diverged:
		if !f.IsMerging {
			s.dropRetried(now, other, &c)
		}
	}
	loss := remainingLoss(append([]Copy[T]{s.Copy, *other}, earlier...))
	if loss.IsCold { // first, or full buckets would be omitted and start empty again
		s.Store.SetCold(s.Partition, loss.Since, true)
	}
	s.restore(now, &c)
	switch {
	case loss.Version.Term > 0: // the records of the two losses have merged by maximum
		_ = s.Store.SetUnknown(loss.Since, s.Partition, store.Loss{Term: uint64(loss.Version.Term), Round: loss.Version.Seq})
	case !loss.IsCold && (s.Loss.IsCold || other.Loss.IsCold):
		s.Store.SetKnown(s.Partition)
	}
	if s.Exists() && Era(s.Term()) != Era(other.Term()) {
		s.AddAncestor(now, other.Base())
		if !s.hasUnreplicated() { // a holder's buckets continue to change
			s.AddAncestor(now, s.Base())
		}
	}
	s.Description, s.Loss = s.with(&other.Description), loss
	return true
}

func (s *Stored[T]) restore(now bucket.Instant, c *Contents) {
	_ = s.Store.Restore(now, s.Partition, c.States, c.Reserved)
	_ = s.Store.ImportIDs(now, s.Partition, c.IDs)
}

// Outdate drops the rates and sliding windows of s, because it predates a loss (law 6 in doc.go). s
// must be frozen.
func (s *Stored[T]) Outdate(now bucket.Instant) {
	s.Store.DropRates(s.Partition)
	states := s.Store.Export(now, s.Partition)
	_ = s.Store.Import(now, s.Partition, store.MarkOutdated(states)[len(states):]) // the mark always fits
}

func (c *Contents) outdate() {
	c.dropKeys(map[string]bool{}, func(st *store.State) bool {
		isRate := st.Limit.Tokens > 0 || st.Limit.Window == bucket.Sliding
		return isRate && st.Penalty == (store.Penalty{}) && !store.IsBookkeeping(st.Key)
	})
	c.States = store.MarkOutdated(c.States)
}

// dropRetried drops the keys of a fenced holder's copy whose requests its successor may have
// retried (law 7).
func (s *Stored[T]) dropRetried(now bucket.Instant, other *Copy[T], c *Contents) {
	switch {
	case other.isSucceededBy(&s.Copy), other.isConfirmedIn(&s.Copy):
		c.dropSucceeded(s.Store.Export(now, s.Partition), other.isSucceededBy(&s.Copy))
	case s.isSucceededBy(other), s.isConfirmedIn(other):
		if own := s.Export(now); own.dropSucceeded(c.States, s.isSucceededBy(other)) {
			s.Store.Drop(s.Partition)
			s.Store.SetCold(s.Partition, s.Loss.Since, s.Loss.IsCold)
			s.restore(now, &own)
		}
	}
}

// isSucceededBy reports whether c is a fenced holder's copy, and o has all its confirmed changes.
func (c *Copy[T]) isSucceededBy(o *Copy[T]) bool {
	isLater := func(v Version[T]) bool { return c.Last.Term < v.Term && Era(c.Last.Term) == Era(v.Term) }
	return c.WasFenced && (isLater(o.Full) || slices.ContainsFunc(o.Ancestors, isLater))
}

// isConfirmedIn reports whether c is a fenced holder's copy, and o a branch of a replica that had all
// its confirmed changes. Both may have served concurrently, but c's holder then admitted nothing sync.
func (c *Copy[T]) isConfirmedIn(o *Copy[T]) bool {
	return c.WasFenced && c.Confirmed != 0 &&
		slices.ContainsFunc(o.Ancestors, func(v Version[T]) bool { return v.Term == c.Last.Term && v.Seq >= c.Confirmed })
}

// dropSucceeded drops the sync keys, whose requests waited for a replica (see
// store.Store.FreezeChanged), and optionally the sliding windows that successor also has. It
// reports whether there were any. It drops nothing if c has lineage that successor lacks, because c
// then includes a third copy's spend.
func (c *Contents) dropSucceeded(successor []store.State, dropsWindows bool) bool {
	if store.HasLineageBeyond(c.States, successor) {
		return false
	}
	isSync, theirs := map[string]bool{}, map[string]store.State{}
	for _, st := range successor {
		theirs[st.Key] = st
	}
	isBlocked := map[string]bool{}
	for _, r := range c.IDs {
		if r.Refunded {
			isSync[r.Key], isBlocked[r.Key] = true, isBlocked[r.Key] || r.IsSyncBlock()
		}
	}
	c.States = slices.Clone(c.States)
	for i := range c.States {
		if st := &c.States[i]; isBlocked[st.Key] { // successor has the block if it was confirmed, unless a reset has lifted it
			st.Penalty.BannedFor = 0
		}
	}
	return c.dropKeys(isSync, func(st *store.State) bool { return dropsWindows && st.Steps != "" && theirs[st.Key].Steps != "" })
}

// dropKeys removes all but the penalties of the given and the selected keys, and reports whether there
// were any. It replaces the slices, which may belong to a message.
func (c *Contents) dropKeys(isDropped map[string]bool, selects func(*store.State) bool) bool {
	states := slices.Clone(c.States)
	for i := range states {
		if st := &states[i]; isDropped[st.Key] || selects(st) {
			isDropped[st.Key] = true
			*st = store.State{Key: st.Key, Limit: st.Limit, Penalty: st.Penalty}
		}
	}
	c.States = slices.DeleteFunc(states, func(st store.State) bool { return isDropped[st.Key] && !st.HasHistory() })
	c.IDs = slices.DeleteFunc(slices.Clone(c.IDs), func(r store.ChargedID) bool { return isDropped[r.Key] })
	c.Reserved = slices.DeleteFunc(slices.Clone(c.Reserved), func(r store.Reserved) bool { return isDropped[r.Key] })
	return len(isDropped) > 0
}
