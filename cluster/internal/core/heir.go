package core

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// This file is the receiving side of replication. Each Parcel has either a chunk of a full replica
// (a snapshot of the partition) or incremental changes.

// onReplicate applies replicas and changes. It rejects a partition in r if it knows a higher term,
// needs a full replica again, has no room, or has already passed its copies on before exiting.
func (n *Core) onReplicate(now bucket.Instant, from *member, msg *Message, r *Reply) {
	n.replicas.prefetch(msg.Parts)
	var records []Parcel
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		p := int(pl.Partition)
		q := &n.parts[p]
		if last := max(q.term, q.floor.get().released.Term); last > pl.Term {
			r.DeposedBy = append(r.DeposedBy, PartitionInfo{Partition: pl.Partition, Term: last, Holder: q.holder.name()})
			continue
		}
		if !q.replica.get().Exists() && pl.Term == q.floor.get().released.Term && msg.Round < q.floor.get().released.Seq {
			continue // sent before the holder let this node drop the replica
		}
		if pl = n.assembleReplica(now, from, pl); pl == nil {
			continue
		}
		if pl.needsFullReplica() && q.hasRival(from, pl.Term) {
			r.DeposedBy = append(r.DeposedBy, PartitionInfo{Partition: pl.Partition, Term: pl.Term})
			continue
		}
		if q.state == sending && n.provesHandoff(now, from, pl) {
			n.completeHandoff(now, p, pl.Term) // the new holder's changes outran its reply
		}
		n.onOtherHolder(now, from, pl)
		if q.hasReplicaOfOther(from, pl.Term) {
			n.displaceRival(now, p, pl.Term, store.BranchIn(pl.States), pl.Chunks > 0)
		}
		fill := versionAt(pl.Term, max(pl.seq(), pl.fillSeq))
		if (pl.Chunks > 0 || pl.fillSeq > 0) && q.replica.get().Exists() && fill.Compare(q.replica.get().Newest()) > 0 {
			n.replicas.drop(p) // merging the older replica would undo resets and refunds, and revive their request IDs
		}
		n.recordTerm(p, pl.Term)
		if q.state == absent {
			q.holder = from
			n.routes.publish(p)
		}
		isFirst := !q.replica.get().Exists() // the disk may have a dropped replica with a divergent history
		isCarriedOver := q.replica.edit().carryOver(from, pl)
		ordered := q.replica.edit().advance(from, versionAt(pl.Term, msg.Round))
		if !ordered {
			// A delayed message must not undo later refunds and resets.
			pl = n.replicas.replaced.withoutReplaced(pl, msg.Round)
		}
		whole := q.replica.get().FullSeq()
		q.replica.edit().recordFull(pl)
		isApplied := n.replicas.apply(now, p, pl, msg.Round, ordered)
		if isApplied && ordered {
			n.replicas.replaced.record(pl, msg.Round)
		}
		if !isApplied || n.hasEvacuated {
			r.unconfirmed = append(r.unconfirmed, pl.Partition)
		}
		switch {
		case n.Journal == nil || q.saved().get().mayExceed(q.replica.get().Term()): // or the disk must keep an unmerged copy
		case q.replica.get().FullSeq() != whole, isFirst, isCarriedOver:
			n.recordCopy(now, p)
		case len(msg.Parts[i].Changes) > 0, msg.Awaited: // the minimum version for a failover may refer to an empty message
			records = append(records, q.replicaRecord(pl, ordered))
		}
	}
	if len(records) > 0 {
		n.recorder.record(records...)
	}
}

// provesHandoff reports whether pl has changes to the buckets that this node is handing off. The
// term alone is no proof, because the receiver may have reached it with another holder's buckets
// (rival.go).
func (n *Core) provesHandoff(now bucket.Instant, from *member, pl *Parcel) bool {
	p := int(pl.Partition)
	q, branch := &n.parts[p], store.BranchIn(pl.States)
	if branch == 0 && q.replica.get().Exists() {
		branch = n.Replicas.BranchOf(p)
	}
	isSameBranch := branch == 0 || branch == n.Store.BranchOf(p) // changes omit their history's ID if a full replica is expected here
	return pl.Chunks == 0 && isSameBranch && q.outgoing().get().makesHolder(from, pl.Term) && n.IsDeciding(now)
}

// assembleReplica returns pl, unless it is part of a full replica. It then returns the whole for
// the last part to arrive, and nil for the others. A failover from some parts would have charges
// without their request IDs and rollback records, and would prefer them to the previous term's full
// replica.
func (n *Core) assembleReplica(now bucket.Instant, from *member, pl *Parcel) *Parcel {
	if pl.Chunks <= 1 {
		return pl
	}
	if a := n.assemblies.add(now, Incarnation{ID: from.id, Boot: from.boot}, pl); a != nil {
		return a.parcel()
	}
	return nil
}

// onOtherHolder records that m holds pl's partition. In a split brain the higher term wins, and the
// target wins ties.
func (n *Core) onOtherHolder(now bucket.Instant, m *member, pl *Parcel) {
	p := int(pl.Partition)
	q := &n.parts[p]
	if q.state == holding && (pl.Term > q.term || pl.Term == q.term && n.rings.targetOf(p) == m && q.outgoing().get().receiver != m) {
		n.stopHolding(p, stale) // keeps the buckets, frozen
		q.frozen().edit().onDeposed(n.IsDeciding(now))
		n.stats.countMove(GivenUp, m.id)
		q.holder = m
		n.routes.publish(p)
	}
	n.stashOlderEra(now, p, pl.Term) // sets aside local spend that m may lack
}

// MissingReplicas returns for how many of parts this node lacks a full replica from the target.
func (n *Core) MissingReplicas(parts []ring.Partition) (count int) {
	for _, p := range parts {
		r, target := n.parts[p].replica.get(), n.rings.targetOf(int(p))
		if target != nil && target != n.me && (r.FullSeq() == 0 || !r.isFrom(target)) {
			count++
		}
	}
	return count
}
