package core

import "github.com/noriahq/noria/bucket"

// A holder that stood still, or was cut off, gets its partitions back from the node that took them over. Merging its stale
// buckets by the larger debt would undo the settlements, refunds and resets that this node has answered meanwhile. That merge
// is needed only if the stale buckets have a change that the heir never got. Otherwise the holder drops them.

// dropSuperseded drops the stale buckets that a handoff replaces. The argument parts are its remaining parcels. They must begin
// with all parcels of one partition, from the member that took it over from this node's complete replica.
func (n *Core) dropSuperseded(now bucket.Instant, parts []Parcel) {
	pl := &parts[0]
	p := int(pl.Partition)
	q := &n.parts[p]
	if q.state != stale || !q.heirHadAll || q.unconfirmed != 0 || q.incoming != nil || pl.Round != q.claimRound || !n.rings.isTarget(p) {
		return
	}
	isWhole := pl.Chunk == 0 && pl.Chunks <= len(parts) && parts[pl.Chunks-1].Partition == pl.Partition && parts[pl.Chunks-1].Chunk == pl.Chunks-1
	if isWhole && !pl.Stale && !pl.Cold && pl.Term == q.ownTerm.next().next() && !n.agreement.IsMerging(now) {
		n.Store.Drop(p)
		q.heirHadAll = false
	}
}

// onOvertaken records that this node has given q up for another holder. If it was still deciding, both were, and that was no failover.
func (q *partition) onOvertaken(wasDeciding bool) {
	if wasDeciding {
		q.heirHadAll, q.wasFenced = false, false
	}
}

// markFenced sets or clears wasFenced of the held partitions, at the beginning or end of a lapse. Their heirs may leave the view during it.
func markFenced(parts []partition, isFenced bool) {
	for p := range parts {
		if q := &parts[p]; q.state == holding {
			q.wasFenced = isFenced && q.heir != nil
		}
	}
}
