package core

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
)

// A transfer carries a full copy of a partition in parcels, to another node or to the disk. This
// file exports and assembles one. The first parcel may have a description, which says what changes
// the copy has, and a cold mark, which says that a failover has lost earlier buckets.

// exportCopy splits s into parcels. header has their partition and the fields that identify the transfer.
// Its Term defaults to that of s.
func (n *Core) exportCopy(now bucket.Instant, s *storedCopy, header Parcel) []Parcel {
	header.Term = cmp.Or(header.Term, s.Term())
	parcels := n.exportParcels(now, s.Partition, s.Store, header)
	if s.Loss.IsCold {
		parcels[0].Cold, parcels[0].ColdFor = true, max(now.Sub(s.Loss.Since), 0)
	}
	return parcels
}

// exportTransfer is exportCopy for a message of the given kind, with the description. The receiver of
// a holder's handoff or full replica needs none.
func (n *Core) exportTransfer(now bucket.Instant, from place, kind Kind, header Parcel) []Parcel {
	s := n.copyIn(now, int(header.Partition), from)
	parcels := n.exportCopy(now, s, header)
	if kind == Merge || header.Stale {
		parcels[0].describe(now, s.Description)
	}
	if kind == Merge { // a handoff's receiver sets copies of an unrelated history aside, and compares them later
		s.ReadAncestors()
		parcels[0].ancestors = s.Ancestors
	}
	// The buckets record a loss only at a node with a journal, so the parcel repeats its term.
	if lost := s.Loss.Version.Term; lost < parcels[0].Term {
		parcels[0].LostTerm = lost
	}
	return parcels
}

// describe attaches d, with its time relative to now.
func (p *Parcel) describe(now bucket.Instant, d description) {
	if d.ServedUntil != 0 {
		d.ServedUntil = min(d.ServedUntil-now, -1)
	}
	p.description = &d
}

// lastSeqOf returns the last message that the copy includes at its term.
func lastSeqOf(d *description) uint64 {
	if d.Last.Term < d.Full.Term {
		return d.Full.Seq
	}
	return d.Last.Seq
}

func (p *Parcel) isDescribed() bool { return p.description != nil }

func (p *Parcel) hasValidDescription() bool {
	return !p.isDescribed() || p.description.Exists() && p.description.Term() == p.Term
}

// describedCopy returns what p, which was exported at sent, says about its copy. Only a holder's
// handoff may lack a description.
func (p *Parcel) describedCopy(sent bucket.Instant, kind Kind) (c partitionCopy) {
	switch {
	case kind == Handoff && !p.Stale: // Term is the receiver's
		c.Last, c.Full = versionAt(max(p.Term, 2)-1, copies.Final), versionAt(p.Term, copies.First)
		c.ServedUntil = sent
	default:
		c.Description, c.Ancestors = *p.description, p.ancestors
		if c.ServedUntil != 0 {
			c.ServedUntil += sent
		}
	}
	if since, isCold := p.coldSince(sent); isCold {
		lost := store.LossIn(p.States)
		c.Loss = copies.Loss[Term]{IsCold: true, Since: since, Version: versionAt(Term(lost.Term), lost.Round).Later(versionAt(p.LostTerm, 0))}
	}
	return c
}

// coldSince returns the cold mark in a copy's first parcel.
func (p *Parcel) coldSince(sent bucket.Instant) (since bucket.Instant, isCold bool) {
	return sent - bucket.Instant(max(p.ColdFor, 0)), p.Cold
}

// chunks tracks which parcels of a transfer have arrived.
type chunks struct {
	round uint64 // identifies the transfer: its claim round or sequence number
	count int
	left  int      // parcels outstanding
	got   []uint64 // bitmap
}

func newChunks(pl *Parcel) chunks {
	return chunks{round: pl.Round, count: pl.Chunks, left: pl.Chunks, got: make([]uint64, pl.Chunks/64+1)}
}

// add records parcel i, and reports whether it is new.
func (c *chunks) add(i int) bool {
	bit := uint64(1) << (i % 64)
	if c.got[i/64]&bit != 0 {
		return false
	}
	c.got[i/64] |= bit
	c.left--
	return true
}

// hasFirst reports whether the first n chunks have arrived.
func (c *chunks) hasFirst(n int) bool {
	for i := range n {
		if c.got[i/64]&(1<<(i%64)) == 0 {
			return false
		}
	}
	return true
}

// An assembly collects the parcels of one transfer, in any order.
type assembly struct {
	chunks chunks
	source version        // identifies the sender or the record, together with the parcels' own fields
	began  bucket.Instant // no earlier than the export
	joined Parcel         // the first parcel, with the buckets and request IDs of all

	// A store must import open reservations in the sender's order, because each bounds the refunds of
	// those before it.
	reserved      map[int][]store.Reserved // by chunk
	firstReserved int                      // the lowest of those chunks; all buckets precede it
	recent        []int                    // those added since the last early import
	recentCount   int                      // their reservations
}

func newAssembly(now bucket.Instant, source version, pl *Parcel) *assembly {
	return &assembly{chunks: newChunks(pl), source: source, began: now, joined: Parcel{Partition: pl.Partition, attempt: pl.attempt}}
}

// expects reports whether pl belongs to a, which may be nil.
func (a *assembly) expects(source version, pl *Parcel) bool {
	return a != nil && a.source == source && a.chunks.round == pl.Round && a.chunks.count == pl.Chunks &&
		a.joined.attempt == pl.attempt && a.joined.Partition == pl.Partition
}

// add ignores duplicates, and reports whether the copy is complete.
func (a *assembly) add(pl *Parcel) bool {
	if !a.chunks.add(pl.Chunk) {
		return false
	}
	had := a.joined
	if pl.Chunk == 0 {
		a.joined = *pl
		a.joined.Changes, a.joined.Reserved = nil, nil
	}
	a.joined.States, a.joined.IDs = appendShared(had.States, pl.States), appendShared(had.IDs, pl.IDs)
	if len(pl.Reserved) > 0 {
		if a.reserved == nil {
			a.reserved, a.firstReserved = map[int][]store.Reserved{}, pl.Chunk
		}
		a.reserved[pl.Chunk], a.firstReserved = pl.Reserved, min(a.firstReserved, pl.Chunk)
		a.recent, a.recentCount = append(a.recent, pl.Chunk), a.recentCount+len(pl.Reserved)
	}
	return a.chunks.left == 0
}

// appendShared is append that does not copy the only list.
func appendShared[T any](to, more []T) []T {
	if len(to) == 0 {
		return slices.Clip(more)
	}
	return append(to, more...)
}

// parcel returns the transfer as one parcel, without what was imported early.
func (a *assembly) parcel() *Parcel {
	pl := a.joined
	for _, chunk := range sortedKeys(a.reserved) {
		pl.Reserved = appendShared(pl.Reserved, a.reserved[chunk])
	}
	return &pl
}

// whole returns the copy of a complete transfer.
func (a *assembly) whole(kind Kind) *wholeCopy {
	pl := a.parcel()
	return &wholeCopy{pl.describedCopy(a.began, kind), copies.Contents{States: pl.States, IDs: pl.IDs, Reserved: pl.Reserved}}
}

// endedBatchSize is the number of reservations between early imports.
const endedBatchSize = 1 << 10

// importEarly leaves less work for the last parcel. The store must have no other copy of the partition.
// A hot key has mostly settled and canceled reservations, whose order is irrelevant.
func (a *assembly) importEarly(now bucket.Instant, to *store.Store) {
	if !a.chunks.hasFirst(1) { // the cold mark must precede the buckets
		return
	}
	p := int(a.joined.Partition)
	if since, isCold := a.joined.coldSince(a.began); isCold {
		to.SetCold(p, since, true)
	}
	_ = to.Import(now, p, a.joined.States) // skips entries that are invalid or do not fit
	_ = to.ImportIDs(now, p, a.joined.IDs)
	a.joined.States, a.joined.IDs = nil, nil
	if a.recentCount < endedBatchSize || !a.chunks.hasFirst(a.firstReserved) {
		return
	}
	var ended []store.Reserved
	for _, chunk := range a.recent {
		var open []store.Reserved
		for _, r := range a.reserved[chunk] {
			if r.Settled || r.Canceled {
				ended = append(ended, r)
			} else {
				open = append(open, r)
			}
		}
		a.reserved[chunk] = open
	}
	a.recent, a.recentCount = nil, 0
	_ = to.ImportReserved(now, p, ended)
}

// reassemblyTimeout far exceeds the sender's timeout.
const reassemblyTimeout = time.Minute

type assemblyKey struct {
	sender    Incarnation
	partition int
}

// assemblies has each sender's latest transfer of a partition while its parcels arrive.
type assemblies map[assemblyKey]*assembly

// add returns the assembly that pl completes, or nil.
func (all assemblies) add(now bucket.Instant, sender Incarnation, pl *Parcel) *assembly {
	key := assemblyKey{sender, int(pl.Partition)}
	if a := all[key]; a == nil || a.chunks.round < pl.seq() {
		all[key] = newAssembly(now, version{}, pl)
	}
	a := all[key]
	if !a.expects(version{}, pl) || !a.add(pl) {
		return nil
	}
	delete(all, key)
	return a
}

func (all assemblies) expire(now bucket.Instant) {
	maps.DeleteFunc(all, func(_ assemblyKey, a *assembly) bool { return now.Sub(a.began) > reassemblyTimeout })
}
