package core

import "github.com/noriahq/noria/bucket"

// A holder that stalled or was partitioned gets its partitions back from its successor. Merging its
// stale buckets would undo the successor's settlements, refunds and resets, so it drops them unless
// they have unreplicated changes.

// dropSuperseded drops the stale buckets if parts begins with the entire partition, sent by the
// member that failed over from this node's complete replica.
func (n *Core) dropSuperseded(now bucket.Instant, parts []Parcel) {
	pl := &parts[0]
	p := int(pl.Partition)
	q := &n.parts[p]
	// The heir must have acknowledged every change, and the handoff must respond to this node's
	// latest claim for p.
	if q.state != stale || !q.frozen.heirHadAll || q.replication.unconfirmed != 0 || q.incoming != nil ||
		pl.claimRound() != q.claim.round || !n.rings.isTarget(p) {
		return
	}
	isWhole := pl.Chunk == 0 && pl.Chunks <= len(parts) && parts[pl.Chunks-1].Partition == pl.Partition &&
		parts[pl.Chunks-1].Chunk == pl.Chunks-1
	// Two terms have passed: one for the failover, and one for this handoff.
	if isWhole && !pl.Stale && !pl.Cold && pl.Term == q.ownTerm.next().next() && !n.agreement.IsMerging(now) {
		n.Store.Drop(p)
		q.frozen.divergeFromHeir()
	}
}
