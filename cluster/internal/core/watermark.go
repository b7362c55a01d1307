package core

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

// A holder may move its replica to a new member, the keeper, and then be partitioned away with it.
// The others would trust the old replica. So a holder confirms a sync change only once a
// quorum knows that replica is outdated.
//
// Usually the Release message ensures that, which tells all members that the keeper has a full
// replica (a snapshot). Otherwise the holder announces a watermark: the version of the new keeper's
// first sync change. It drops no replica, but a failover is complete only if some copy has reached
// it.

// An announcement tracks which members know of the keeper, the member whose replica acknowledges a
// holder's changes. It lasts until this node's next term, because the reply to a sync change may
// arrive after a handoff, and still confirms it.
type announcement struct { //nolint:recvcheck // readers get a copy from sparse.get
	keeper    *member
	fullSeq   uint64 // of the keeper's full replica, as in releases, or 0
	watermark uint64 // 0 until a sync change needs one
	after     uint64 // the next heir's full replica, which the watermark must exceed
	informed  []*member
	hasQuorum bool // for sync changes
	isKnown   bool // to a quorum, so no failover trusts an earlier keeper's replica
}

// setKeeper starts over if m is a new keeper.
func (a *announcement) setKeeper(m *member) {
	if a.keeper != m {
		*a = announcement{keeper: m}
	}
}

// onFullReplica records that m has the full replica seq, which releases will announce.
func (a *announcement) onFullReplica(m *member, seq uint64) {
	a.setKeeper(m)
	a.fullSeq = seq
}

// needWatermark makes seq the watermark, unless an earlier sync change has set one.
func (a *announcement) needWatermark(seq uint64) { a.watermark = cmp.Or(a.watermark, seq) }

// onFill records that a full replica was sent to m. At a non-keeper it may arrive unacknowledged
// and miss later changes, which then need a new watermark.
func (a *announcement) onFill(m, keeper *member, seq uint64) {
	if m != keeper {
		*a = announcement{keeper: keeper, after: seq}
	}
}

// onReleased records that m acknowledged a release or watermark.
func (a *announcement) onReleased(m *member, pl *Parcel) {
	seq := a.fullSeq
	if pl.Watermark {
		seq = a.watermark
	}
	if seq != 0 && pl.seq() == seq && !a.hasQuorum && !slices.Contains(a.informed, m) {
		a.informed = append(slices.DeleteFunc(a.informed, func(o *member) bool { return o.gone }), m)
	}
}

func (a announcement) isInformed(m *member) bool {
	return m == a.keeper || slices.Contains(a.informed, m)
}

// awaitWatermark marks pl as unconfirmed in r, a Batch's reply, and queues watermarks, unless a
// quorum knows the keeper. The changes are then retried.
func (n *Core) awaitWatermark(o Envelope, pl *Parcel, r *Reply) {
	if !r.Confirms(pl.Partition) {
		return
	}
	m := n.members[o.To]
	q := &n.parts[pl.Partition]
	a := q.announcement.edit()
	if m == cmp.Or(q.replication.get().formerHeir, n.rings.heirOf(int(pl.Partition))) {
		a.setKeeper(m)
	}
	// The next heir's full replica lacks this change, and may arrive after the keeper has failed.
	isReplaced := q.state == holding && q.replication.get().isFilling() && m != n.rings.heirOf(int(pl.Partition))
	isKeeper := m != nil && a.keeper == m && pl.Term == q.ownTerm && !isReplaced
	// Even if the keeper makes a quorum, tell the others, which may survive with an abandoned full replica.
	if isKeeper && (a.after == 0 || a.watermark != 0) && a.checkQuorum(n, o.To) {
		q.onConfirmed(o.Msg.Round)
		return
	}
	r.unconfirmed = append(r.unconfirmed, pl.Partition)
	if !isKeeper || o.Msg.Round < a.after { // Round is the message's sequence number
		return
	}
	a.needWatermark(o.Msg.Round)
	a.queueWatermarks(n.order, pl.Partition, pl.Term)
}

// checkQuorum updates and returns a.hasQuorum. committed is a member whose journal just succeeded, or "".
func (a *announcement) checkQuorum(n *Core, committed ring.Member) bool {
	remembers := func(id ring.Member) bool {
		return a.isInformed(n.members[id]) && (id == committed || !n.agreement.HasFailedDisk(id))
	}
	// ConfirmedAt is Never unless this node and the selected members form a quorum.
	if !a.hasQuorum && n.voters.ConfirmedAt(remembers) != quorum.Never {
		a.hasQuorum, a.informed = true, nil
	}
	return a.hasQuorum
}

// updateKnown sets a.isKnown while the informed members are still in the view.
func (a *announcement) updateKnown(n *Core) {
	if !a.isKnown && 2*(len(a.informed)+2) > n.Size() { // with this node and the keeper; the count saves time
		a.isKnown = n.voters.ConfirmedAt(func(id ring.Member) bool { return a.isInformed(n.members[id]) }) != quorum.Never
	}
}

// leadsTo reports whether a failover either uses m's replica, or knows that it lacks changes.
func (a announcement) leadsTo(m *member) bool {
	return m != nil && m == a.keeper && (a.isKnown || a.hasQuorum)
}

func (a announcement) queueWatermarks(members []*member, p ring.Partition, term Term) {
	for _, m := range members {
		if !a.isInformed(m) {
			m.watermarks.add(watermarkParcel(p, versionAt(term, a.watermark)))
		}
	}
}

// A watermarkQueue has one message in flight at a time. A request's retry requeues a lost or
// dropped watermark.
type watermarkQueue struct {
	parcels []Parcel
	isBusy  bool
}

func (w *watermarkQueue) add(pl Parcel) {
	if len(w.parcels) < maxMessageParcels &&
		!slices.ContainsFunc(w.parcels, func(o Parcel) bool { return o.seq() == pl.seq() && o.Partition == pl.Partition }) {
		w.parcels = append(w.parcels, pl)
	}
}

func (n *Core) sendWatermarks(now bucket.Instant, m *member) {
	if w := &m.watermarks; !w.isBusy && len(w.parcels) > 0 {
		n.queueNumbered(now, m, &Message{Kind: Release, Parts: w.parcels})
		*w = watermarkQueue{isBusy: true}
	}
}
