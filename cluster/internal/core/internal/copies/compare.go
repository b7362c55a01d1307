package copies

import "slices"

// A full replica is a snapshot of a partition, which incremental changes follow. An era is a range
// of terms in which each holder continues from the last. A copy's Loss records that a failover
// started it without the previous holder's buckets.

// A Floor is what a node knows of a partition's replicas, apart from the copies themselves.
type Floor[T Term] struct {
	// Announced is the newest full replica that a holder has announced. Older ones have missed changes.
	Announced Version[T]

	// Watermark is the version that a copy must have reached to have all confirmed sync changes.
	Watermark Version[T]

	// IsMerging means that two clusters are joining, whose terms are unrelated.
	IsMerging bool
}

// IsOld reports whether d ends before the announced replica begins.
func (f Floor[T]) IsOld(d *Description[T]) bool { return d.Newest().atMost().Compare(f.Announced) < 0 }

// IsFull reports whether d has all buckets, as of the announced replica or later.
func (f Floor[T]) IsFull(d *Description[T]) bool {
	return d.Full.Seq > 0 && d.Full.Compare(f.Announced) >= 0
}

// IsComplete reports whether a failover from d loses no confirmed change.
func (f Floor[T]) IsComplete(d *Description[T]) bool {
	reached := d.Newest()
	if f.Watermark.Seq == First { // only a full copy has the changes that a handoff carried
		reached = d.Full
	}
	return f.IsFull(d) && reached.Compare(f.Watermark) >= 0
}

// A Relation says how one copy relates to another.
type Relation uint8

// The results of Compare.
const (
	Diverged     Relation = iota // each may have changes that the other lacks
	Includes                     // the first has all of the second; also if they are equal
	Included                     // the second has all of the first
	PredatesLoss                 // diverged, and the first is older than what the second has lost
	FollowsLoss                  // diverged, and the second is older than what the first has lost
)

// Compare relates a to b.
func (f Floor[T]) Compare(a, b *Copy[T]) Relation {
	switch {
	case f.IsMerging:
		return Diverged
	case f.includes(a, b):
		return Includes
	case f.includes(b, a):
		return Included
	case a.predatesLossOf(b):
		return PredatesLoss
	case b.predatesLossOf(a):
		return FollowsLoss
	}
	return Diverged
}

func (f Floor[T]) includes(a, b *Copy[T]) bool {
	switch {
	case a.Full.Seq == 0, !b.Exists(), b.IsMixed, b.endsLossOf(a):
		return false
	case slices.ContainsFunc(a.Ancestors, b.isWithin):
		return true
	case Era(a.Full.Term) != Era(b.Last.Term), b.Last.Term > a.Full.Term:
		return false
	case b.Last.Term < a.Full.Term:
		return !b.hasUnreplicated()
	}
	return f.includesWithinTerm(&a.Description, &b.Description)
}

// isWithin reports whether a copy whose Base is base has all of d.
func (d *Description[T]) isWithin(base Version[T]) bool {
	return Era(base.Term) == Era(d.Last.Term) && d.Last.atMost().Compare(base) <= 0 && (base == d.Last || !d.hasUnreplicated())
}

// includesWithinTerm requires that a is full at the term of b's last change.
func (f Floor[T]) includesWithinTerm(a, b *Description[T]) bool {
	last, isReplica := b.Last.atMost().Seq, b.FullSeq() != Final && b.Last.Term == b.Term()
	switch {
	case isReplica && (a.IsFinal() || a.Full.Seq != Final && last <= a.Full.Seq):
		return true
	case a.IsMixed, a.Last.Term != b.Last.Term, last > a.Last.Seq:
		return false
	case !isReplica: // an heir can be ahead of its holder's disk, but a split brain can have two holders at one term
		return b.IsFromDisk && f.IsFull(a) && last < a.Last.Seq && a.Last.Seq != Final
	}
	// A later message is no proof between replicas that began differently. Either may be a next heir,
	// which lacks what the former one has confirmed.
	return a.Full.Seq == Final || a.Full == b.Full || f.IsFull(a) && !f.IsComplete(b)
}

// predatesLossOf reports whether c is older than the copy that o has lost (law 6 in doc.go).
// Versions are not enough: in a split brain, a lower term keeps serving.
func (c *Copy[T]) predatesLossOf(o *Copy[T]) bool {
	return c.Exists() && o.Loss.hasVersion() && (Version[T]{c.Term(), c.FullSeq()}).Compare(o.Loss.Version) < 0 &&
		(c.ServedUntil == 0 || c.ServedUntil < o.Loss.Since)
}

// endsLossOf reports whether c has the version that o has lost (law 5).
func (c *Copy[T]) endsLossOf(o *Copy[T]) bool {
	lost := o.Loss.Version
	if !o.Loss.hasVersion() { // only a later holder can know that it has ended
		lost = Version[T]{Term: o.Term() + 1}
	}
	if !o.Loss.IsCold || c.Full.Compare(lost) < 0 {
		return false
	}
	return !c.Loss.IsCold || Era(c.Full.Term) == Era(lost.Term) && c.Loss.Version.Term < o.Loss.Version.Term
}

// remainingLoss returns the latest of the copies' losses that none of them ends.
func remainingLoss[T Term](all []Copy[T]) (l Loss[T]) {
	for i := range all {
		c := &all[i]
		if !c.Loss.IsCold || slices.ContainsFunc(all, func(o Copy[T]) bool { return o.endsLossOf(c) }) {
			continue
		}
		if !l.IsCold {
			l = c.Loss
		}
		l.Since, l.Version = max(l.Since, c.Loss.Since), l.Version.Later(c.Loss.Version)
	}
	return l
}
