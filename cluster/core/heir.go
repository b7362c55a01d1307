package core

import (
	"errors"

	"github.com/noriahq/noria/bucket"
)

// onReplicate applies the replicas and changes in msg. It returns the partitions that, as far as this node knows, have a holder
// at a higher term. It also returns, with the term 0, those for which it had no room, so that they do not count as replicated.
func (n *Core) onReplicate(now bucket.Instant, from *member, msg *Message) (over []Place) {
	n.prefetchReplicas(msg.Parts)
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
		n.onOtherHolder(now, from, pl)
		if pl.Stale && q.replicaTerm > 0 && (version{pl.Term, pl.Round}).compare(version{q.replicaTerm, q.replicaSeq}) > 0 {
			n.dropReplica(p) // the whole replica was made after everything here, whose larger debts would undo resets and refunds
		}
		n.recordTerm(p, pl.Term)
		if q.state == away {
			q.holder = from
			n.publishRoute(p)
		}
		isFirst := q.replicaTerm == 0 // the disk may have a dropped replica, of another branch
		ordered := pl.Term >= q.replicaTerm && (pl.Term > q.replicaTerm || msg.Round > q.replicaSeq)
		if ordered {
			if pl.Term > q.replicaTerm {
				q.replicaWhole, q.replicaComing = 0, nil
			}
			q.replicaTerm, q.replicaSeq, q.replicaFrom, q.maybeLastCopy = pl.Term, msg.Round, from, false
		} else {
			pl = n.replaced.withoutOvertaken(pl, msg.Round)
		}
		whole := q.replicaWhole
		if pl.Term == q.replicaTerm {
			q.recordWhole(pl, from)
		}
		if !n.applyReplica(now, p, pl, msg.Round, ordered) {
			over = append(over, Place{Partition: pl.Partition})
		} else if ordered {
			n.replaced.record(pl, msg.Round)
		}
		switch {
		case n.Journal == nil || q.hasOtherSaved(q.replicaTerm):
		case q.replicaWhole != whole, isFirst:
			n.recordCopy(now, p)
		case len(msg.Parts[i].Changes) > 0:
			records = append(records, q.replicaRecord(pl, ordered))
		}
	}
	if len(records) > 0 {
		n.record(records...)
	}
	return over
}

// onOtherHolder records that m, the sender of pl, holds that partition. If this node does so too, both sides of a network partition
// have decided. The higher term stays, and of equal ones the target's.
func (n *Core) onOtherHolder(now bucket.Instant, m *member, pl *Parcel) {
	p := int(pl.Partition)
	if q := &n.parts[p]; q.state == holding && (pl.Term > q.term || pl.Term == q.term && n.targetOf(p) == m && q.receiver != m) {
		n.stopHolding(p, stale)
		n.countMove(GivenUp, m.id)
		q.holder = m
		n.publishRoute(p)
	}
	n.setAside(now, p, pl.Term)
}

// applyReplica adds a parcel to the replica of p. The argument ordered is true if no later message has arrived before this one.
// Only then may a change lower the debt of a bucket. So the debt in a replica may be too high, but never too low. If the store is
// full, or a state is invalid, the other states are still imported. It reports whether the store had room for all buckets and
// reservations.
func (n *Core) applyReplica(now bucket.Instant, p int, pl *Parcel, round uint64, ordered bool) (hadRoom bool) {
	n.purgeReplica(p)
	hadRoom = true
	check := func(err error) { hadRoom = hadRoom && !errors.Is(err, bucket.ErrFull) }
	if pl.Chunks > 0 && pl.Chunk == 0 {
		n.Replicas.SetCold(p, now-bucket.Instant(max(pl.ColdFor, 0)), pl.Cold)
	}
	check(n.Replicas.Follow(now, p, pl.States))
	from := version{pl.Term, round}
	n.importReplicaIDs(now, p, from, pl.IDs)
	one := n.oneState[:]
	for i := range pl.Changes {
		c := &pl.Changes[i]
		if one[0] = c.State; c.Replaces && ordered {
			check(n.Replicas.Replace(now, p, one))
		} else {
			check(n.Replicas.Follow(now, p, one))
		}
		n.importReplicaIDs(now, p, from, c.IDs)
		if len(c.Reserved) > 0 {
			hadRoom = n.importReserved(now, n.Replicas, p, c.Reserved) && hadRoom
		}
	}
	clear(one)
	if len(pl.Reserved) > 0 {
		hadRoom = n.importReserved(now, n.Replicas, p, pl.Reserved) && hadRoom
	}
	return hadRoom
}

// importReserved imports reservations of p, whose buckets must be imported before. If the store is full, or a reservation is
// invalid, the others are still imported. It returns false if the store was full.
func (n *Core) importReserved(now bucket.Instant, to *bucket.Store, p int, all []bucket.Reserved) (hadRoom bool) {
	merge := to.ImportReserved
	if to == n.Replicas {
		merge = to.FollowReserved
	}
	return !errors.Is(merge(now, p, all), bucket.ErrFull)
}

// prefetchReplicas starts to load the partitions and buckets that the given parcels change.
func (n *Core) prefetchReplicas(parcels []Parcel) {
	buckets := n.Replicas.Prefetcher()
	for i := range parcels {
		for k := range parcels[i].Changes {
			buckets.Add(int(parcels[i].Partition), parcels[i].Changes[k].Key)
		}
	}
	buckets.Flush()
	for i := range parcels {
		n.prefetchPart(int(parcels[i].Partition))
	}
}
