package core

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
)

// A savedCopy describes a partition's saved buckets, which are in Config.Saved: an earlier
// incarnation wrote them to disk, or they diverged from the holder's. It lasts until the holder has
// merged them or does not need them.
type savedCopy struct { //nolint:recvcheck // readers get a copy from sparse.get
	description
	isJournaled bool // false for a pre-journal snapshot

	unacked     int32   // parcels of the transfer
	offeredTo   *member // the holder that was asked whether it needs them
	transferSeq uint64  // 0 while only offered
}

// mayExceed reports whether there are saved buckets that a copy at term may lack. They stay on disk
// until merged. A higher term includes a lower one only within an era (a range of terms), and not
// if diverged copies were merged into it (IsMixed).
func (c savedCopy) mayExceed(term Term) bool {
	return c.Exists() && (c.Term() > term || c.Term().era() != term.era() || c.IsMixed)
}

// mayComplete reports whether a failover from d also needs the saved buckets. floor has the oldest
// versions that it accepts.
func (c savedCopy) mayComplete(d description, floor copyFloor) bool {
	isBase := d.Full.Seq == 0 && d.Term() == c.Term()+failoverStride // of a successor that has replicated only changes
	return c.isJournaled && !floor.IsOld(&c.description) && (c.Term() >= d.Term() || isBase)
}

// loadSnapshot records a parcel of a snapshot from a release without a journal. It has a holder's
// own buckets, which may have changed later.
func (c *savedCopy) loadSnapshot(term Term) {
	term = max(term, c.Term(), 1)
	*c = savedCopy{Last: versionAt(term, 0), Full: versionAt(term, copies.Final), IsFromDisk: true}
}

// loadCopy records a copy from the journal, which replaces the earlier ones. full is zero for a partial one.
func (c *savedCopy) loadCopy(term Term, full version) {
	*c = savedCopy{Last: versionAt(max(term, 1), 0), Full: full, IsFromDisk: true, isJournaled: true}
}

// loadChanges records changes that were journaled at then.
func (c *savedCopy) loadChanges(then bucket.Instant, last version) {
	if last.Term > c.Term() || !c.Exists() { // they belong to a partial replica
		c.loadCopy(last.Term, version{})
	}
	c.Last, c.isJournaled = c.Last.Later(last), true
	if c.Full.Seq == copies.Final {
		c.ServedUntil = then
	}
}

// loadDescription replaces what the records of a copy imply.
func (c *savedCopy) loadDescription(d description) {
	c.description = d
	c.IsFromDisk = true
}

// onMerged records a merge, after which the buckets must be offered again (offer.go).
func (c *savedCopy) onMerged(d description) { *c = savedCopy{description: d, isJournaled: true} }

func (c *savedCopy) markDamaged() { c.Full = version{} }

// offerTo begins an offer to m, or withdraws it if m is nil.
func (c *savedCopy) offerTo(m *member) { c.offeredTo, c.transferSeq, c.unacked = m, 0, 0 }

func (c *savedCopy) onSent(seq uint64, parcels int) { c.transferSeq, c.unacked = seq, int32(parcels) }

// onAcked counts one parcel, and reports whether it was the transfer's last.
func (c *savedCopy) onAcked() bool {
	c.unacked--
	return c.unacked == 0
}
