package core

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Once its heir has a full replica (a snapshot of the partition), a holder sends the other members
// a release. It lets them drop their replicas, and announces the oldest version that a failover may
// trust. A watermark is a release that only announces a version: see watermark.go.

// setHeir records that m has a full replica of p, and releases the other replicas.
func (n *Core) setHeir(m *member, p int) {
	q := &n.parts[p]
	if q.replication.get().heirMissedSome {
		n.Store.RequeueHolds(p) // resends the unacknowledged changes of holds, which are refundable charges
	}
	q.replication.edit().setHeir(m)
	q.announcement.edit().onFullReplica(m, q.replication.get().heirSeq)
	q.announcement.edit().updateKnown(n)
	n.queueReleases(p)
}

// queueReleases lets all members but the heir drop their replicas of p.
func (n *Core) queueReleases(p int) {
	for _, m := range n.order {
		if n.canRelease(m, p) {
			m.releases = append(m.releases, ring.Partition(p))
		}
	}
}

// queueRelease resends p's release to m, which may have missed it.
func (n *Core) queueRelease(m *member, p int) {
	if n.canRelease(m, p) {
		m.releases = append(m.releases, ring.Partition(p))
	}
}

// canRelease reports whether m may drop its replica: it is not the next heir and another member has
// one, or it is draining and there is no heir.
func (n *Core) canRelease(m *member, p int) bool {
	q, heir := &n.parts[p], n.rings.heirOf(p)
	if q.state != holding || heir == m {
		return false
	}
	has := cmp.Or(q.replication.get().heir, q.replication.get().formerHeir)
	return has != nil && has != m && !q.replication.get().isResumed && !n.isConfinedToNewer(p) || m.draining && heir == nil
}

// queueReleasesTo sends a new member all replica versions, which it needs for failover.
func (n *Core) queueReleasesTo(m *member) {
	for p := range n.parts {
		n.queueRelease(m, p)
	}
}

// maxReleases limits the releases per member and Tick.
const maxReleases = 4096

// sendReleases keeps one message in flight, so that a slow member gets few large ones.
func (n *Core) sendReleases(now bucket.Instant, m *member) {
	if len(m.releases) == 0 || now < m.resumeAt || m.isReleasing {
		return
	}
	slices.Sort(m.releases)
	m.releases = slices.Compact(m.releases)
	next := m.releases[:min(len(m.releases), maxReleases)]
	m.releases = slices.Clone(m.releases[len(next):])
	msg := &Message{Kind: Release, Parts: make([]Parcel, 0, len(next))}
	for _, p := range next {
		if !n.canRelease(m, int(p)) {
			continue
		}
		seq := n.parts[p].replication.get().heirSeq
		if n.rings.heirOf(int(p)) == nil { // replication has stopped, so all replicas are outdated
			seq = n.seq + 1
		}
		msg.Parts = append(msg.Parts, versionedParcel(p, versionAt(n.parts[p].term, seq)))
	}
	if len(msg.Parts) > 0 {
		m.isReleasing = true
		n.queueNumbered(now, m, msg)
	}
}

// onReleaseReply requeues lost releases, because a draining member waits for them.
func (n *Core) onReleaseReply(now bucket.Instant, m *member, msg *Message, hasArrived bool) {
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		// Record that m knows the partition's new holder, or which member has its replica.
		switch q := &n.parts[pl.Partition]; {
		case hasArrived && q.receipt.get().receiver != nil && pl.Term == q.receipt.get().term:
			q.receipt.edit().needNotice().onReleased(m, pl)
		case hasArrived && pl.Term == q.ownTerm:
			q.announcement.edit().onReleased(m, pl)
			q.announcement.edit().updateKnown(n)
		case !hasArrived && !pl.Watermark:
			m.releases = append(m.releases, pl.Partition)
		}
		m.watermarks.isBusy = m.watermarks.isBusy && !pl.Watermark
		m.isReleasing = m.isReleasing && pl.Watermark
	}
	n.sendWatermarks(now, m)
}

// onRelease drops the replicas that their holder has released, unless a later change has arrived. A
// handoff to the sender that is still in progress leaves no replica.
func (n *Core) onRelease(now bucket.Instant, from *member, msg *Message) {
	n.recorder.recordReleases(msg)
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		p := int(pl.Partition)
		q := &n.parts[p]
		if pl.Watermark {
			q.floor.edit().raiseWatermark(pl.version())
			continue
		}
		q.floor.edit().release(versionAt(pl.Term, msg.Round))
		n.onOtherHolder(now, from, pl)
		q.floor.edit().announce(pl.version(), from)
		if q.state == absent && pl.Term >= q.term {
			q.holder = from
			n.recordTerm(p, pl.Term)
			n.routes.publish(p)
		}
		// After a split brain two holders may share a term, with unrelated sequence numbers.
		isOfOther := q.replica.get().Term() == pl.Term && q.replica.get().from != nil && q.replica.get().from.id != from.id && n.rings.targetOf(p) == from
		if q.state == absent && (q.isReleased() || isOfOther) {
			n.replicas.drop(p)
		}
	}
}

// isReleased reports whether the local replica was released after its last change.
func (q *partition) isReleased() bool {
	return q.replica.get().Exists() && q.replica.get().Newest().Compare(q.floor.get().released) < 0
}
