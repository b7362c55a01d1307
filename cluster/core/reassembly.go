package core

import "github.com/noriahq/noria/bucket"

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

// endedBatchSize is the number of reservations between early imports.
const endedBatchSize = 1 << 10

// A reservationBuffer collects the reservations of a transfer. A store must import open ones in the
// sender's order, because each bounds the refunds of those before it, but parcels arrive in any order.
type reservationBuffer struct {
	byChunk map[int][]bucket.Reserved

	recent      []int // the chunks since the last early import
	recentCount int   // their reservations
	firstChunk  int   // the lowest chunk in byChunk; all buckets precede it
	hasImported bool  // some ended reservations are already in the store
}

func (b *reservationBuffer) add(pl *Parcel) {
	if len(pl.Reserved) == 0 {
		return
	}
	if b.byChunk == nil {
		b.byChunk, b.firstChunk = map[int][]bucket.Reserved{}, pl.Chunk
	}
	b.byChunk[pl.Chunk], b.firstChunk = pl.Reserved, min(b.firstChunk, pl.Chunk)
	b.recent, b.recentCount = append(b.recent, pl.Chunk), b.recentCount+len(pl.Reserved)
}

// inOrder returns the reservations that are not imported yet.
func (b *reservationBuffer) inOrder() (all []bucket.Reserved) {
	for _, chunk := range sortedKeys(b.byChunk) {
		all = append(all, b.byChunk[chunk]...)
	}
	return all
}

// importEnded imports a batch of settled and canceled reservations, once all buckets have arrived.
// A hot key has mostly those, and their order is irrelevant, so little work is left for the last parcel.
func (b *reservationBuffer) importEnded(now bucket.Instant, p int, arrived *chunks, to *bucket.Store) {
	if b.recentCount < endedBatchSize || !arrived.hasFirst(b.firstChunk) {
		return
	}
	var ended []bucket.Reserved
	for _, chunk := range b.recent {
		var open []bucket.Reserved
		for _, r := range b.byChunk[chunk] {
			if r.Settled || r.Undone {
				ended = append(ended, r)
			} else {
				open = append(open, r)
			}
		}
		b.byChunk[chunk] = open
	}
	b.recent, b.recentCount, b.hasImported = nil, 0, true
	_ = to.ImportReserved(now, p, ended) // skips invalid entries
}
