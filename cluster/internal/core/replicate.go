package core

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// This file is the sending side of replication. A holder sends its heir a full replica, a snapshot
// of the partition (a fill, while in flight), and then each Tick's changes.

// maxChanges limits the buckets replicated per Tick.
const maxChanges = 20_000

// queueReplica queues a full replica of p for its heir.
func (n *Core) queueReplica(p int) {
	q := &n.parts[p]
	q.replication.edit().restart()
	switch m := n.rings.heirOf(p); {
	case m == nil:
		n.queueReleases(p)
	case markQueued(q.replicaMark(), m):
		m.replicas = append(m.replicas, p)
	}
	n.expediteHandedOff(p)
}

// replicaKeeper returns the member that must acknowledge changes to p, or nil. That is the heir
// once it has a full replica. Until then it is the former heir or holder, and the heir gets the
// changes only while its full replica is in flight. An heir that is backlogged or does not know this
// node yet gets another full replica instead, unless sync changes wait for the one in flight.
func (n *Core) replicaKeeper(p int) *member {
	q, m := &n.parts[p], n.rings.heirOf(p)
	if m == nil || q.replication.get().formerHeir == nil {
		return m
	}
	if !n.isConfinedToNewer(p) && (m.epoch == 0 || m.isBusy() || m.isFailing()) { // epoch 0: m's view is still unknown
		n.queueReplica(p)
	}
	return q.replication.get().formerHeir
}

func (n *Core) replicateChanges(now bucket.Instant) {
	all := n.feed.take(now, n.changesToTake())
	if len(all) == 0 {
		return
	}
	same := func(a, b store.Change) bool { return a.Partition == b.Partition }
	for changes := range chunkBy(all, same) {
		m, heir := n.replicaKeeper(changes[0].Partition), n.rings.heirOf(changes[0].Partition)
		switch {
		case m == nil:
			n.feed.confirm(changes)
		case n.parts[changes[0].Partition].state != holding:
		case m.isBusy(), m.isFailing() && len(m.changes) > 0: // one partition suffices as a probe
			n.feed.retry(changes)
		case n.isConfinedToNewer(changes[0].Partition):
			// At the heir, they could overtake the full replica. A failover would then prefer that
			// partial replica to the full one of the previous term.
			n.expediteReplica(changes[0].Partition)
			n.feed.retry(changes)
			if m != heir {
				m.changes = append(m.changes, changes)
			}
		default:
			m.changes = append(m.changes, changes)
			switch { // the heir may still be receiving its full replica
			case heir == m:
			case n.parts[changes[0].Partition].replication.get().isFilling():
				heir.changes = append(heir.changes, changes)
			default:
				n.parts[changes[0].Partition].replication.edit().onHeirSkipped()
			}
		}
	}
	first := n.seq + 1
	for _, m := range n.order {
		n.sendChanges(now, m)
	}
	n.recorder.recordChanges(all, first, n.seq)
}

// maxChanging limits the in-flight messages with changes per member.
const maxChanging = 16

// isBusy reports whether m has reached maxChanging. It ignores full replicas. A large one would
// otherwise be restarted by each change, and never complete.
func (m *member) isBusy() bool { return m.changing >= maxChanging }

// chunkBy splits a slice between neighbors for which same is false.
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

func (n *Core) sendChanges(now bucket.Instant, m *member) {
	if len(m.changes) == 0 {
		return
	}
	k := n.replicaPacker(now, m)
	k.spare = n.feed.scratch.parcels.take(len(m.changes))
	for _, all := range m.changes {
		p := all[0].Partition
		for len(all) > 0 {
			changes, lineage := n.parts[p].cutChanges(now, n.Store, all)
			all = all[len(changes):]
			pl := Parcel{Partition: ring.Partition(p), Term: n.parts[p].term, States: lineage, Changes: changes}
			r := n.parts[p].replication.get()
			pl.baseSeq = r.baseSeqFor(m)
			if r.isNextHeir(m) {
				pl.fillSeq = r.fillSeq
			}
			k.add(pl)
		}
	}
	k.flush()
	clear(m.changes)
	m.changes = m.changes[:0]
}

func (n *Core) replicaPacker(now bucket.Instant, m *member) *packer {
	send := func(parts []Parcel) { n.queueNumbered(now, m, &Message{Kind: Replicate, Parts: parts}) }
	return &packer{maxParcels: maxMessageParcels, send: send}
}

// sortedKeys keeps map iteration deterministic.
func sortedKeys[K cmp.Ordered, V any](of map[K]V) []K { return slices.Sorted(maps.Keys(of)) }

// yieldsToHandoffs reports whether full replicas must wait. A node that has left the ring is about to
// hand those partitions off. A slow receiver needs its CPU time for the handoffs, which have a
// deadline, and their sender keeps a replica meanwhile.
func yieldsToHandoffs(n *Core, now bucket.Instant) bool {
	timeout := n.roster.Fences().Timeout()
	if n.rings.self == noIndex {
		return now.Sub(n.viewAt) < timeout || slices.ContainsFunc(n.order, func(m *member) bool { return len(m.handoffs) > 0 && !m.isFailing() })
	}
	return timeout > n.Fence && n.held < n.rings.table.Count(n.rings.self) &&
		slices.ContainsFunc(n.order, func(m *member) bool { return m.handedAt != 0 && now.Sub(m.handedAt) < timeout })
}

func (n *Core) sendReplicas(now bucket.Instant, m *member) {
	if len(m.replicas) == 0 || now < m.resumeAt {
		return
	}
	n.packReplicas(now, m, &m.urgent, nil)
	if !yieldsToHandoffs(n, now) {
		n.packReplicas(now, m, &m.replicas, &n.pacers.normal)
	}
}

// packReplicas sends m the full replicas in queue. limit may be nil.
func (n *Core) packReplicas(now bucket.Instant, m *member, queue *[]int, limit *pacer) {
	k := n.replicaPacker(now, m)
	k.pacer, k.maxParcels = limit, n.sizes.messageParcels
	isJournaled := false
	drainQueue(m, queue, k, func(p int) {
		q := &n.parts[p]
		if !unmarkQueued(q.replicaMark(), m) {
			return // queued twice and already sent
		}
		if q.state != holding || n.rings.heirOf(p) != m {
			return
		}
		if !isJournaled { // a journal that reaches a later sequence number must include the replica
			n.journalPending(now)
			isJournaled = true
		}
		n.seq++
		parcels := n.exportTransfer(now, inStore, Replicate, versionedParcel(ring.Partition(p), versionAt(q.term, n.seq)))
		q.announcement.edit().onFill(m, cmp.Or(q.replication.get().formerHeir, m), n.seq)
		q.replication.edit().onFillSent(n.seq, len(parcels))
		k.keepTogether(parcels)
		for i := range parcels {
			parcels[i].baseSeq = q.replication.get().baseSeqFor(m)
		}
		k.add(parcels...)
	})
}

// queueNumbered queues a replication message with the next sequence number.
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

// onReplicateReply handles m's reply, which may be nil. formerOnly means that the changes went only
// to the former heir.
func (n *Core) onReplicateReply(now bucket.Instant, m *member, msg *Message, r *Reply, formerOnly bool) {
	if r == nil {
		n.resendReplicas(msg)
		return
	}
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		q := &n.parts[pl.Partition]
		isKept := r.Confirms(pl.Partition) && (q.replication.get().formerHeir == nil || q.replication.get().formerHeir == m) // see replicaKeeper
		// The store resends reservations until the heir itself has them.
		if isKept && !formerOnly && !q.replication.get().heirMissedSome && m == n.rings.heirOf(int(pl.Partition)) {
			n.feed.confirm(pl.Changes)
		}
		if q.state != holding || pl.Chunks == 0 || pl.seq() != q.replication.get().fillSeq {
			continue
		}
		if q.term != pl.Term { // the heir may have rejected the older term
			n.queueReplica(int(pl.Partition))
			continue
		}
		if q.replication.edit().onFillAcked() {
			n.setHeir(m, int(pl.Partition))
		}
	}
	for _, rejection := range r.DeposedBy {
		p := int(rejection.Partition)
		switch q := &n.parts[p]; {
		case q.state != holding:
		case rejection.Term == q.term: // another holder has displaced the replica: see rival.go
			n.queueReplica(p)
		case rejection.Term > q.term:
			n.stopHolding(p, stale)
			q.frozen().edit().onDeposed(n.IsDeciding(now))
			n.stats.countMove(GivenUp, rejection.Holder)
			n.stashOlderEra(now, p, rejection.Term) // sets aside spend that the new holder may lack
			n.recordTerm(p, rejection.Term)
			q.holder = n.members[rejection.Holder]
			n.routes.publish(p)
		}
	}
}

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
			n.Store.Requeue(&pl.Changes[i]) // requeues the change
		}
	}
}

// Copy journals key's bucket and returns a message that replicates it immediately, for a sync
// request. The message includes unconfirmed reservations, and the request ID and reservation named
// by id, if any. lowers marks a refund.
//
// ok is false if no replica is needed: no other member can hold partitions, or an acknowledged
// handoff included the change. Otherwise a reply is required, even for an empty message. o.To is ""
// if another node may have served p without the change, which must then not be retried.
//
// Call Done before Reply.Confirms, because Done may revoke a confirmation. The message is exempt from
// in-flight limits. The next Tick resends a plain charge only if the message is lost.
func (n *Core) Copy(now bucket.Instant, p ring.Partition, key, id string, lowers bool) (o Envelope, ok bool) {
	c := &SyncChange{Partition: p, Key: key, ID: id, Lowers: lowers}
	if _, ok := c.Keeper(n); !ok {
		return Envelope{}, true
	}
	o = NewBatch(n, now, []*SyncChange{c}).Out
	deferChanges(n.Store, o.Msg, false) // no further batch may follow
	return o, o.Msg != nil
}
