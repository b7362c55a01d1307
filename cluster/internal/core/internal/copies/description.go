package copies

import (
	"cmp"

	"github.com/noriahq/noria/bucket"
)

// A Term counts a partition's holders.
type Term interface{ ~uint64 }

// EraBits is the number of a term's low bits, which count holders within an era.
const EraBits = 15

// Era returns the upper bits of term. Within an era, each holder inherits all that was replicated
// at lower terms.
func Era[T Term](term T) T { return term >> EraBits }

// Sequence numbers with a fixed meaning. 0 is unknown.
const (
	First = 1       // the buckets as they were handed to the holder
	Final = 1 << 47 // the holder's own buckets, which are newer than any replica that it sent
)

// A Version is a point in a partition's history: a holder's term, and the number of one of its messages.
type Version[T Term] struct {
	Term T
	Seq  uint64
}

// Compare orders versions by term, and then by sequence number.
func (v Version[T]) Compare(o Version[T]) int {
	return cmp.Or(cmp.Compare(v.Term, o.Term), cmp.Compare(v.Seq, o.Seq))
}

// Later returns the later of two versions.
func (v Version[T]) Later(o Version[T]) Version[T] {
	if v.Compare(o) < 0 {
		return o
	}
	return v
}

// atMost returns the latest version that v may be.
func (v Version[T]) atMost() Version[T] { return Version[T]{v.Term, cmp.Or(v.Seq, Final)} }

// A Description says which changes a copy contains. The zero value means that there is no copy.
type Description[T Term] struct {
	// Last is the copy's newest change. A holder's own buckets have Final, unless it is known which
	// message was the last to reach the heir or the disk.
	Last Version[T]

	// Full is the newest full copy that it contains, or zero if it has only some buckets. After a
	// handoff, the sender's buckets are the First of the receiver's term.
	Full Version[T]

	ServedUntil bucket.Instant // it has no change from after this; 0 if unknown

	// Confirmed, in a fenced holder's copy, is the last message of its term that has confirmed a sync
	// change. It is 0 if unknown.
	Confirmed uint64

	IsMixed    bool // diverged copies were merged into it, so it has more than Last shows, and gaps below
	IsFromDisk bool // an earlier process wrote it, and may have lost its last writes
	WasFenced  bool // its holder stopped before a successor began
}

// Exists reports whether there is a copy.
func (d Description[T]) Exists() bool { return d.Last.Term > 0 }

// Newest returns the version that the copy has reached.
func (d Description[T]) Newest() Version[T] { return d.Last.Later(d.Full) }

// Term returns the term of Newest.
func (d Description[T]) Term() T { return d.Newest().Term }

// FullSeq returns the sequence number of Full, or 0 if the copy is partial at its Term.
func (d Description[T]) FullSeq() uint64 {
	if d.Full.Term < d.Last.Term {
		return 0
	}
	return d.Full.Seq
}

// IsFinal reports whether the copy has every change of its Term.
func (d Description[T]) IsFinal() bool {
	return d.FullSeq() == Final && (!d.IsFromDisk || d.Last.Seq == Final)
}

// hasUnreplicated reports whether d may have changes that its holder never replicated (law 3 in
// doc.go).
func (d *Description[T]) hasUnreplicated() bool { return d.Last.Seq == Final && !d.IsFromDisk }

// Base returns the version up to which the copy has every change, or zero.
func (d Description[T]) Base() Version[T] {
	if d.IsMixed || d.Last.Term != d.Full.Term {
		return Version[T]{Term: d.Full.Term}
	}
	return d.Last
}

// with describes the union of two diverged copies.
func (d *Description[T]) with(o *Description[T]) Description[T] {
	if !d.Exists() {
		return *o
	}
	until := max(d.ServedUntil, o.ServedUntil)
	if until == 0 { // times before this process began are negative
		until = min(d.ServedUntil, o.ServedUntil)
	}
	return Description[T]{
		Last: d.Last.Later(o.Last), Full: d.Full.Later(o.Full), ServedUntil: until,
		IsMixed:    d.IsMixed || o.IsMixed || d.Last != o.Last || d.Full != o.Full,
		IsFromDisk: d.IsFromDisk || o.IsFromDisk, WasFenced: d.WasFenced && o.WasFenced,
	}
}

// A Loss marks a cold start: a failover without a copy that has every confirmed change. The zero
// value means none.
type Loss[T Term] struct {
	IsCold bool
	Since  bucket.Instant

	// Version is that of the missing copy. It is zero if it was not recorded, as in stored data of
	// older releases. It has the term Final if no single copy has all that is missing.
	Version Version[T]
}

func (l *Loss[T]) hasVersion() bool { return l.Version.Term > 0 && l.Version.Term < Final }

// A Copy is a Description together with what the buckets themselves record.
type Copy[T Term] struct {
	Description[T]
	Loss      Loss[T]
	Ancestors []Version[T] // the Base of each copy that was merged across eras; may be omitted
}
