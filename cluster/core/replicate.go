package core

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// maxChanges is how many changed buckets are sent at one Tick. Further ones wait for the next Tick.
const maxChanges = 20_000

// queueReplica queues a whole replica of p, which this node holds, for its heir.
func (n *Core) queueReplica(p int) {
	q := &n.parts[p]
	if q.heir != nil {
		q.heir, q.formerHeir = nil, q.heir
	}
	q.fillRound = 0 // a replica that is on its way does not count any more: the heir may drop it, or it may be incomplete
	switch m := n.rings.heirOf(p); {
	case m == nil:
		n.queueReleases(p)
	case q.fillFor != m:
		q.fillFor = m
		m.replicas = append(m.replicas, p)
	}
}

// replicaKeeper returns the member that has to confirm a change of p before the change counts as replicated, or nil if there is
// none. Usually that is the heir. Until the heir has a whole replica, the former heir or the former holder confirms, and the heir
// gets the changes too. Two kinds of heir get another whole replica later instead of the changes: one that does not know this
// node yet and would drop them, and one that has a backlog of unconfirmed or lost messages.
func (n *Core) replicaKeeper(p int) *member {
	q, m := &n.parts[p], n.rings.heirOf(p)
	if m == nil || q.formerHeir == nil {
		return m
	}
	if m.epoch == 0 || m.isBusy() || m.isFailing() {
		n.queueReplica(p)
	}
	return q.formerHeir
}

// replicateChanges sends the changes of all buckets to the members that keep their replicas.
func (n *Core) replicateChanges(now bucket.Instant) {
	all := n.feed.take(now, n.changesToTake())
	if len(all) == 0 {
		return
	}
	same := func(a, b bucket.Change) bool { return a.Partition == b.Partition }
	for changes := range chunkBy(all, same) {
		m, heir := n.replicaKeeper(changes[0].Partition), n.rings.heirOf(changes[0].Partition)
		switch {
		case m == nil:
			n.feed.confirm(changes)
		case n.parts[changes[0].Partition].state != holding:
		case m.isBusy(), m.isFailing() && len(m.changes) > 0: // one partition is enough to find out when m is back
			n.feed.retry(changes)
		default:
			m.changes = append(m.changes, changes)
			switch { // the heir may be another member, which is still getting the whole replica
			case heir == m:
			case heir.epoch != 0 && !heir.isBusy() && !heir.isFailing():
				heir.changes = append(heir.changes, changes)
			default:
				n.parts[changes[0].Partition].heirMissedSome = true
			}
		}
	}
	first := n.seq + 1
	for _, m := range n.order {
		n.sendChanges(now, m)
	}
	n.recorder.recordChanges(all, first, n.seq)
}

// isBusy reports whether m has so many unconfirmed messages that changes have to wait.
func (m *member) isBusy() bool { return m.bulk >= maxBulk*maxBulk }

// chunkBy cuts a slice into pieces. It cuts between two neighbors if the given function returns false for them.
func chunkBy[T any](all []T, same func(a, b T) bool) iter.Seq[[]T] {
	return func(yield func([]T) bool) {
		for from, i := 0, 1; i <= len(all); i++ {
			if i < len(all) && same(all[i-1], all[i]) {
				continue
			}
			if !yield(all[from:i:i]) {
				return
			}
			from = i
		}
	}
}

// sendChanges sends m its queued changes, in messages of a bounded size.
func (n *Core) sendChanges(now bucket.Instant, m *member) {
	if len(m.changes) == 0 {
		return
	}
	k := n.replicaPacker(now, m)
	k.room = n.feed.scratch.parcels.take(len(m.changes))
	for _, all := range m.changes {
		p := all[0].Partition
		for changes, lineage := range n.parts[p].chunkChanges(now, n.Store, all) {
			k.add(Parcel{Partition: ring.Partition(p), Term: n.parts[p].term, States: lineage, Changes: changes})
		}
	}
	k.flush()
	clear(m.changes)
	m.changes = m.changes[:0]
}

// replicaPacker returns a packer whose messages are replicas for m.
func (n *Core) replicaPacker(now bucket.Instant, m *member) *packer {
	return &packer{send: func(parts []Parcel) { n.queueNumbered(now, m, &Message{Kind: Replicate, Parts: parts}) }}
}

// keysOf returns the keys of a map in order. It is used because the behavior of a core must not depend on the order of a map.
func keysOf[K cmp.Ordered, V any](of map[K]V) []K { return slices.Sorted(maps.Keys(of)) }

// sendReplicas sends m the next whole replicas, within the limits.
func (n *Core) sendReplicas(now bucket.Instant, m *member) {
	if len(m.replicas) == 0 || now < m.resumeAt {
		return
	}
	k := n.replicaPacker(now, m)
	k.pace = &n.paces.normal
	drainQueue(m, &m.replicas, k, func(p int) {
		q := &n.parts[p]
		if q.fillFor != m {
			return // p was queued twice, and its replica is sent already
		}
		q.fillFor = nil
		if q.state != holding || n.rings.heirOf(p) != m {
			return
		}
		n.seq++
		parcels := n.cutParcels(now, p, n.Store, Parcel{Partition: ring.Partition(p), Term: q.term, Round: n.seq})
		parcels[0].markCold(now, n.Store)
		parcels[0].LostTerm = q.coldStartIn(n.Store, p, q.term).lost
		q.announcement.onFill(m, cmp.Or(q.formerHeir, m), n.seq)
		q.fillRound, q.fillLeft = n.seq, int32(len(parcels))
		// If m has a replica from an earlier time as the heir, it has missed the resets and refunds since. It may drop that
		// replica if another member has a whole one, or if the new one arrives all at once.
		if q.formerHeir != m && (q.formerHeir != nil || k.keepTogether(parcels)) {
			parcels[0].Supersedes = true
		}
		k.add(parcels...)
	})
}

// queueNumbered queues a message about replicas, with the next number.
func (n *Core) queueNumbered(now bucket.Instant, m *member, msg *Message) {
	n.seq++
	msg.Round = n.seq
	if msg.Kind == Release {
		n.queueMessage(now, m, msg)
		return
	}
	n.feed.replicating++
	if m.behindSince == 0 {
		m.behindSince = max(now, 1)
	}
	n.feed.countUnconfirmed(msg)
	n.queueBulk(now, m, msg)
}

// onReplicateReply records m's reply to replicas or changes. r is nil if there was none. formerOnly is true if the next heir does
// not have these changes yet.
func (n *Core) onReplicateReply(now bucket.Instant, m *member, msg *Message, r *Reply, formerOnly bool) {
	if r == nil {
		n.resendReplicas(msg)
		return
	}
	for i := range msg.Parts {
		n.feed.prefetcher.load(&n.parts[msg.Parts[i].Partition])
	}
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		q := &n.parts[pl.Partition]
		isKept := r.Confirms(pl.Partition) && (q.formerHeir == nil || q.formerHeir == m) // see replicaKeeper
		// Until the heir itself has the changes, the store repeats their reservations.
		if isKept && !formerOnly && !q.heirMissedSome && m == n.rings.heirOf(int(pl.Partition)) {
			n.feed.confirm(pl.Changes)
		}
		if q.state != holding || pl.Chunks == 0 || pl.Round != q.fillRound {
			continue
		}
		if q.term != pl.Term { // this node has learned of a higher term since, so the heir may have refused the replica
			n.queueReplica(int(pl.Partition))
			continue
		}
		q.fillLeft--
		if q.fillLeft == 0 {
			n.setHeir(m, int(pl.Partition))
		}
	}
	for i := range r.Over {
		p := int(r.Over[i].Partition)
		if q := &n.parts[p]; q.state == holding && r.Over[i].Term > q.term {
			n.stopHolding(p, stale)
			q.onOvertaken(n.IsDeciding(now))
			n.tally.countMove(GivenUp, r.Over[i].Holder)
			n.setAside(now, p, r.Over[i].Term)
			n.recordTerm(p, r.Over[i].Term)
			q.holder = n.members[r.Over[i].Holder]
			n.routes.publish(p)
		}
	}
}

// resendReplicas makes this node send the replicas and changes of msg again, because they may not have arrived.
func (n *Core) resendReplicas(msg *Message) {
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		p := int(pl.Partition)
		if n.parts[p].state != holding {
			continue
		}
		if pl.Chunks > 0 {
			n.queueReplica(p)
		}
		for i := range pl.Changes {
			n.Store.Retell(&pl.Changes[i])
		}
	}
}

// Copy returns a message that replicates the bucket of key at once. It is for callers that have changed the bucket here, and
// answer a request only after the message has arrived. The message has the unconfirmed reservations of the bucket and, if id is
// not "", the request ID and the reservation with that ID. The argument lowers is true if tokens were given back to the bucket.
//
// ok is false if p needs no heir of this node. Either no other member can hold partitions, or the next holder has confirmed a
// handoff with the change in it. In all other cases the caller needs a reply, even if the store has nothing to send.
//
// o.To is "" if another node may have decided on p without the change. A later message cannot make up for that, so the caller
// must not call Copy again for the same change.
//
// Copy also adds the change to the journal, whether or not there is an heir. The next Tick repeats a plain charge only if the
// message is lost.
//
// The caller must call Done for the message before it reads the reply, because Done may add to Reply.Over. The change is confirmed if
// the reply is Known and Over is empty. The message does not count against the limits on messages under way.
func (n *Core) Copy(now bucket.Instant, p ring.Partition, key, id string, lowers bool) (o Out, ok bool) {
	c := &SyncChange{Partition: p, Key: key, ID: id, Lowers: lowers}
	if _, ok := c.Keeper(n); !ok {
		return Out{}, true
	}
	o = NewBatch(n, now, []*SyncChange{c}).Out
	deferChanges(n.Store, o.Msg, false) // no further batch may follow
	return o, o.Msg != nil
}
