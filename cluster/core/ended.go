package core

import (
	"slices"

	"github.com/noriahq/noria/bucket"
)

// Most reservations of a busy key have ended. Their order does not matter, so the receiver of a handoff imports them in pieces while
// they arrive, if it has no other buckets of the partition. The last parcel then leaves little more than the open ones.

// endedPiece is how many reservations of a handoff arrive between two such imports.
const endedPiece = 1 << 10

// An endedImport is the progress of these imports.
type endedImport struct {
	firstChunk int  // the lowest number of an arrived parcel with reservations, plus 1; all buckets are in earlier parcels
	open       int  // so many of the first in chunks.reserved have not ended
	hasBegun   bool // the store has ended reservations of the handoff
}

// importEnded imports the ended reservations that have arrived, if there are enough, and all buckets have arrived too. pl is the
// latest parcel.
func (c *chunks) importEnded(now bucket.Instant, pl *Parcel, to *bucket.Store) {
	e := &c.ended
	if len(pl.Reserved) > 0 && (e.firstChunk == 0 || pl.Chunk < e.firstChunk) {
		e.firstChunk = pl.Chunk + 1
	}
	if len(c.reserved)-e.open < endedPiece || !c.hasFirst(e.firstChunk) {
		return
	}
	var ended []bucket.Reserved
	e.open += len(slices.DeleteFunc(c.reserved[e.open:], func(r bucket.Reserved) bool {
		if r.Settled || r.Undone {
			ended = append(ended, r)
		}
		return r.Settled || r.Undone
	}))
	c.reserved, e.hasBegun = c.reserved[:e.open], true
	_ = to.ImportReserved(now, int(pl.Partition), ended) // if one is invalid, the others are still imported
}

// hasFirst reports whether the first n parcels have arrived.
func (c *chunks) hasFirst(n int) bool {
	for i := range n {
		if c.got[i/64]&(1<<(i%64)) == 0 {
			return false
		}
	}
	return true
}

// hasAbandonedEnds reports whether the orphan q has a whole replica, and ended reservations of an unfinished handoff. Merging the two
// would keep the replica's higher debt, and ignore the retry of a settlement that the replica lacks.
func (q *partition) hasAbandonedEnds() bool {
	own := q.ownReplica()
	return q.state == away && q.incoming != nil && q.incoming.ended.hasBegun && own.isWhole(q.namedVersion)
}
