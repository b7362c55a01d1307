package core

import "github.com/noriahq/noria/bucket"

// onReplicate applies the replicas and changes in msg. It returns the partitions that, as far as this node knows, have a holder
// at a higher term. It also returns, with the term 0, those for which it had no room, so that they do not count as replicated.
func (n *Core) onReplicate(now bucket.Instant, from *member, msg *Message) (over []Place) {
	n.replicas.prefetch(msg.Parts)
	var records []Parcel
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		p := int(pl.Partition)
		q := &n.parts[p]
		if last := max(q.term, q.releasedTerm); last > pl.Term {
			over = append(over, Place{Partition: pl.Partition, Term: last, Holder: q.holder.name()})
			continue
		}
		if q.replicaTerm == 0 && pl.Term == q.releasedTerm && msg.Round < q.releasedSeq {
			continue // the holder sent this message before it released the replica here
		}
		if pl.Chunks == 0 && q.state == sending && !q.sentStale && q.receiver == from && pl.Term == q.receiverTerm && n.IsDeciding(now) {
			n.completeHandoff(now, p, pl.Term) // the new holder's changes have overtaken its reply
		}
		n.onOtherHolder(now, from, pl)
		if pl.Supersedes && q.replicaTerm > 0 && (version{pl.Term, pl.Round}).compare(version{q.replicaTerm, q.replicaSeq}) > 0 {
			n.replicas.drop(p) // the whole replica was made after everything here, whose larger debts would undo resets and refunds
		}
		n.recordTerm(p, pl.Term)
		if q.state == away {
			q.holder = from
			n.routes.publish(p)
		}
		isFirst := q.replicaTerm == 0 // the disk may have a dropped replica, of another branch
		ordered := pl.Term >= q.replicaTerm && (pl.Term > q.replicaTerm || msg.Round > q.replicaSeq)
		if ordered {
			if pl.Term > q.replicaTerm {
				q.replicaWhole, q.replicaComing = 0, nil
			}
			q.replicaTerm, q.replicaSeq, q.replicaFrom, q.maybeLastCopy = pl.Term, msg.Round, from, false
		} else {
			pl = n.replicas.replaced.withoutOvertaken(pl, msg.Round)
		}
		whole := q.replicaWhole
		if pl.Term == q.replicaTerm {
			q.recordWhole(pl, from)
		}
		if !n.replicas.apply(now, p, pl, msg.Round, ordered) {
			over = append(over, Place{Partition: pl.Partition})
		} else if ordered {
			n.replicas.replaced.record(pl, msg.Round)
		}
		switch {
		case n.Journal == nil || q.hasOtherSaved(q.replicaTerm):
		case q.replicaWhole != whole, isFirst:
			n.recordCopy(now, p)
		case len(msg.Parts[i].Changes) > 0, msg.Awaited: // a watermark may name even an empty one
			records = append(records, q.replicaRecord(pl, ordered))
		}
	}
	if len(records) > 0 {
		n.recorder.record(records...)
	}
	return over
}

// onOtherHolder records that m, the sender of pl, holds that partition. If this node does so too, both sides of a network partition
// have decided. The higher term stays, and of equal ones the target's.
func (n *Core) onOtherHolder(now bucket.Instant, m *member, pl *Parcel) {
	p := int(pl.Partition)
	if q := &n.parts[p]; q.state == holding && (pl.Term > q.term || pl.Term == q.term && n.rings.targetOf(p) == m && q.receiver != m) {
		n.stopHolding(p, stale)
		q.onOvertaken(n.IsDeciding(now))
		n.tally.countMove(GivenUp, m.id)
		q.holder = m
		n.routes.publish(p)
	}
	n.setAside(now, p, pl.Term)
}
