package core

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

// A holder may change the keeper of a replica, and then be cut off together with the new one. The others would take the former
// keeper's replica for current. So a node with a journal confirms a sync change only after a quorum can tell that it is not.
//
// Usually the release after a whole replica has done that. Otherwise the holder announces a watermark: the version of the first
// sync change at the new keeper. Unlike a release it drops no replica. An orphan is complete only if some copy has reached it.

// An announcement tracks which members know that a partition's replica has a new keeper.
type announcement struct {
	keeper    *member
	whole     uint64 // the number of the keeper's whole replica, which releases name; 0 if it has none
	watermark uint64 // 0 until a sync change needs one
	after     uint64 // the number of a whole replica for the next heir, which the watermark must exceed
	informed  []*member
	hasQuorum bool
}

// onFill records that a whole replica with that number is on its way to m. If m is not the keeper, that replica may arrive without this
// node's knowledge, and lack later changes. These need a new watermark.
func (a *announcement) onFill(m, keeper *member, round uint64) {
	if m != keeper {
		*a = announcement{keeper: keeper, after: round}
	}
}

// onReleased records that m has got pl, a release or a watermark.
func (a *announcement) onReleased(m *member, pl *Parcel) {
	round := a.whole
	if pl.Watermark {
		round = a.watermark
	}
	if round != 0 && pl.Round == round && !a.hasQuorum && !slices.Contains(a.informed, m) {
		a.informed = append(slices.DeleteFunc(a.informed, func(o *member) bool { return o.gone }), m)
	}
}

// isInformed reports whether m needs no watermark.
func (a *announcement) isInformed(m *member) bool {
	return m == a.keeper || slices.Contains(a.informed, m)
}

// awaitWatermark checks r, the reply to a Batch, for its parcel pl. Unless a quorum knows r's sender as the keeper, it queues watermarks
// and adds the partition to r.Over, so that the changes are sent again.
func (n *Core) awaitWatermark(o Out, pl *Parcel, r *Reply) {
	if !r.Confirms(pl.Partition) {
		return
	}
	m := n.members[o.To]
	q := &n.parts[pl.Partition]
	a := &q.announcement
	if a.keeper != m && m == cmp.Or(q.formerHeir, n.rings.heirOf(int(pl.Partition))) {
		*a = announcement{keeper: m}
	}
	isKeeper := m != nil && a.keeper == m && pl.Term == q.ownTerm
	if isKeeper && a.checkQuorum(n, o.To) {
		return
	}
	r.Over = append(r.Over, Place{Partition: pl.Partition})
	if !isKeeper || o.Msg.Round < a.after {
		return
	}
	a.watermark = cmp.Or(a.watermark, o.Msg.Round)
	a.queueWatermarks(n.order, pl.Partition, pl.Term)
}

// checkQuorum updates a.hasQuorum and returns it. committed is a member whose journal has just worked, or "".
func (a *announcement) checkQuorum(n *Core, committed ring.Member) bool {
	remembers := func(id ring.Member) bool {
		return a.isInformed(n.members[id]) && (id == committed || !n.agreement.HasFailedDisk(id))
	}
	if !a.hasQuorum && n.voters.ConfirmedAt(remembers) != quorum.Never {
		a.hasQuorum, a.informed = true, nil
	}
	return a.hasQuorum
}

// queueWatermarks queues a's watermark for the members that need it.
func (a *announcement) queueWatermarks(members []*member, p ring.Partition, term Term) {
	for _, m := range members {
		if !a.isInformed(m) {
			m.watermarks.add(Parcel{Partition: p, Term: term, Round: a.watermark, Watermark: true})
		}
	}
}

// A watermarkQueue has the watermarks for one member. One message is under way at a time. If a watermark is lost or finds no room,
// the next attempt of its request queues it again.
type watermarkQueue struct {
	parcels []Parcel
	isBusy  bool
}

func (w *watermarkQueue) add(pl Parcel) {
	if len(w.parcels) < maxMessageParcels && !slices.ContainsFunc(w.parcels, func(o Parcel) bool { return o.Round == pl.Round && o.Partition == pl.Partition }) {
		w.parcels = append(w.parcels, pl)
	}
}

func (n *Core) sendWatermarks(now bucket.Instant, m *member) {
	if w := &m.watermarks; !w.isBusy && len(w.parcels) > 0 {
		n.queueNumbered(now, m, &Message{Kind: Release, Parts: w.parcels})
		*w = watermarkQueue{isBusy: true}
	}
}

// later returns the later one of two versions.
func (v version) later(o version) version {
	if v.compare(o) < 0 {
		return o
	}
	return v
}

// reachesWatermark reports whether a copy of the orphan q, here or at another member, has reached its watermark.
func (q *partition) reachesWatermark() bool {
	newest := q.origin.newest.later(version{q.replicaTerm, q.replicaSeq}).later(q.savedReplica().last)
	if q.state != away {
		newest = newest.later(version{q.heldTerm, lastWhole}).later(version{q.ownTerm, firstWhole})
	}
	return newest.compare(q.watermark) >= 0
}
