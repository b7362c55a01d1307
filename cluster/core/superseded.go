package core

// A holder that stood still, or was cut off, gets its partitions back from the node that took them over. Merging its stale
// buckets by the larger debt would undo the settlements, refunds and resets that this node has answered meanwhile. That merge
// is needed only if the stale buckets have a change that the heir never got. Otherwise the holder drops them.

// countUnconfirmed records that msg, which this node sends as a holder, has changes that the heir has not confirmed yet.
func (n *Core) countUnconfirmed(msg *Message) {
	for i := range msg.Parts {
		if pl := &msg.Parts[i]; len(pl.Changes) > 0 {
			n.parts[pl.Partition].unconfirmed++
		}
	}
}

// onChangesDone undoes countUnconfirmed for msg. r is the reply, nil if there was none.
func (n *Core) onChangesDone(msg *Message, r *Reply) {
	isKept := r != nil && r.Known && len(r.Over) == 0
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		if q := &n.parts[pl.Partition]; len(pl.Changes) > 0 && pl.Term == q.ownTerm {
			q.unconfirmed--
			q.heirHadAll = q.heirHadAll && isKept // a holder sends lost changes again, but a former holder does not
		}
	}
}

// dropSuperseded drops the stale buckets that a handoff replaces. The argument parts are its remaining parcels. They must begin
// with all parcels of one partition, from the member that took it over from this node's complete replica.
func (n *Core) dropSuperseded(parts []Parcel) {
	pl := &parts[0]
	p := int(pl.Partition)
	q := &n.parts[p]
	if q.state != stale || !q.heirHadAll || q.unconfirmed != 0 || q.incoming != nil || pl.Round != q.claimRound || !n.isTarget(p) {
		return
	}
	isWhole := pl.Chunk == 0 && pl.Chunks <= len(parts) && parts[pl.Chunks-1].Partition == pl.Partition && parts[pl.Chunks-1].Chunk == pl.Chunks-1
	if isWhole && !pl.Stale && !pl.Cold && pl.Term == q.ownTerm.next().next() {
		n.Store.Drop(p)
		q.heirHadAll = false
	}
}
