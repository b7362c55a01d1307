package core

import "github.com/noriahq/noria/bucket"

// This file is the receiving side of a handoff.

// onHandoff imports a handoff and reports each partition's outcome in r. It also reports an
// unexpectedly high term, or the sender would consider its retained replica outdated.
func (n *Core) onHandoff(now bucket.Instant, from *member, msg *Message, r *Reply) {
	from.handedAt = now
	updateRecovery(n, now) // before serving a partition whose lost buckets may return
	n.backlog.touched = 0  // counts the buckets that this call copies or removes
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		n.dropSuperseded(now, msg.Parts[i:]) // a local stale copy that the handoff includes
		switch accepted, whole := n.receiveParcel(now, from, pl); {
		case whole:
			r.Taken = append(r.Taken, pl.Partition)
			q := &n.parts[pl.Partition]
			if q.state == holding && q.term > pl.Term && q.replication.formerHeir == from && q.replication.heirSeq == handoffSeq {
				r.raisedTerms = append(r.raisedTerms, Place{Partition: pl.Partition, Term: q.term})
			}
		case accepted:
			r.Partly = append(r.Partly, pl.Partition)
		case n.parts[pl.Partition].ownTerm < pl.Term: // sent for an older claim
			r.Never = append(r.Never, pl.Partition)
		}
	}
	r.awaited = n.backlog.listAwaited(from)
	n.claimEarly(now)
}

// receiveParcel imports pl and, after the last parcel, makes this node the holder. Stale buckets,
// and duplicates of a term that this node already had, are merged without transferring ownership.
func (n *Core) receiveParcel(now bucket.Instant, from *member, pl *Parcel) (accepted, whole bool) {
	p, id := int(pl.Partition), handoffID{pl.claimRound(), from.route}
	q := &n.parts[p]
	if id == q.accepted && id.round != 0 {
		return true, true // duplicate
	}
	if !n.acceptParcel(now, pl) {
		return false, false
	}
	n.stashOlderEra(now, p, pl.Term)
	if !n.assembleHandoff(now, from, pl) {
		return true, false
	}
	if !pl.Stale { // the holder's buckets may follow stale ones for the same claim
		q.accepted = id
	}
	if pl.Stale || pl.Term <= q.ownTerm {
		n.installStale(now, from, pl)
		n.recordArrival(now, p)
	} else {
		n.installHandoff(now, from, pl)
	}
	return true, true
}

// acceptParcel rejects parcels for any but the latest claim, since the partition may have moved on.
func (n *Core) acceptParcel(now bucket.Instant, pl *Parcel) bool {
	q := &n.parts[pl.Partition]
	if pl.claimRound() != q.claim.round || pl.claimRound() == 0 {
		return false
	}
	if !pl.Stale && q.ownTerm < pl.Term && !n.IsDeciding(now) {
		q.claim.void() // this node is fenced, so let the holder resume
		return false
	}
	return n.rings.isTarget(int(pl.Partition))
}

// assembleHandoff adds pl to its handoff, and reports whether all buckets are now in the store.
func (n *Core) assembleHandoff(now bucket.Instant, from *member, pl *Parcel) bool {
	p := int(pl.Partition)
	q := &n.parts[p]
	if !q.incoming.expects(from, pl) {
		if q.incoming != nil && q.state == absent { // the earlier sender resumed, and may have refunded tokens
			n.Store.Drop(p)
		}
		q.incoming = newIncomingHandoff(n, now, from, pl)
		q.losses.learn(pl.LostTerm)
	}
	h := q.incoming
	if isCold := h.add(now, pl, n.Store); isCold {
		// The sender's loss applies here too, unless this node has the lost buckets or the sent
		// copy predates a local cold start.
		hasAll := h.isMerged && (q.state == holding || q.frozen.completeTerm >= pl.Term)
		if !hasAll && h.filter != outdatesSent {
			n.Store.SetCold(p, h.coldSince, true)
		}
	}
	if h.chunks.left > 0 {
		if q.state == absent && !q.saved.exists() {
			h.importEnded(now, p, n.Store)
		}
		return false
	}
	h.finish(now, q, pl, n.Store, q.hasFullFrom(from))
	return true
}

// installHandoff makes this node the holder. pl is the handoff's last parcel.
func (n *Core) installHandoff(now bucket.Instant, from *member, pl *Parcel) {
	p := int(pl.Partition)
	q := &n.parts[p]
	if q.replica.exists() {
		n.replicas.drop(p) // the handoff is newer
	}
	if !q.incoming.isCold { // after a split brain, the other side's cold copy may have arrived first
		n.onReturned(p, returnedCopy{full: version{pl.sentTerm(), unknownSeq}})
	}
	n.recordTerm(p, pl.Term-1)
	term := max(pl.Term, q.term.next())
	if n.lacksEra(p, pl.Term) {
		term = n.newEra(now, q.term)
	}
	// Without a journal, saved buckets can wait for a Tick once this step has used its budget: the
	// last holder also served without them.
	if n.backlog.touched < maxStepCopies || n.Journal != nil {
		n.mergeSaved(now, p, pl.Term)
	}
	q.losses.clearOwn()
	n.becomeHolder(now, p, term)
	q.replication.inherit(from)
	q.announcement.onFullReplica(from, handoffSeq)
	n.queueReleases(p)
	n.stats.countMove(TakenIn, from.id)
	q.othersMayHave = false
}

// installStale completes a handoff that transfers buckets but not ownership. pl is its last parcel.
func (n *Core) installStale(now bucket.Instant, from *member, pl *Parcel) {
	p, term := int(pl.Partition), pl.Term
	q := &n.parts[p]
	// A complete copy may restore buckets that a failover lost, which onReturned checks.
	whole, held := q.hasFullFrom(from), q.incoming.heldTerm(pl)
	full := version{term, unknownSeq}
	if pl.isAsHandedOff {
		full.seq = handoffSeq
	}
	switch {
	case q.incoming.isCold:
		q.losses.clearOwn() // an earlier holder also lost buckets
		if whole && q.state == holding {
			n.onReturned(p, returnedCopy{full, true, bucket.LossIn(q.incoming.buffer.states)})
		}
	case whole:
		n.onReturned(p, returnedCopy{full: full})
	}
	q.incoming = nil
	q.claim.onArrived()
	if q.state == holding {
		// A partition that has just failed over is not served yet, so it keeps its term. Otherwise
		// advance it if both sides of a split brain used it, or the other side's copies would look newer.
		if pl.Stale && held >= q.term && q.closure != afterFailover {
			n.becomeHolder(now, p, held.next())
		} else {
			n.recordCopy(now, p)
		}
		if n.Store.HasBranch(p) {
			n.queueReplica(p) // the branch history may have changed
		}
		return
	}
	complete := term
	if !whole {
		complete, held = 0, 0
	}
	sent := frozenCopy{
		completeTerm: complete, heldTerm: held, decidedUntil: pl.decidedUntil(now),
		isAsHandedOff: pl.isAsHandedOff, isFromDisk: pl.FromDisk, wasFenced: pl.Fenced,
	}
	if q.state == absent {
		q.frozen.adopt(sent)
	} else {
		q.frozen.merge(sent, term >= q.ownTerm)
	}
	if q.state == sending { // the target again, with its own handoff's outcome unknown
		n.makeStale(p)
	}
	q.claim.onMerged(from.id, term)
	q.state, q.ownTerm = stale, max(q.ownTerm, term)
	n.recordTerm(p, term)
	n.nothingToClaim = false
	n.routes.publish(p)
}

// hasFullFrom reports whether m's handoff has all buckets of q.
func (q *partition) hasFullFrom(m *member) bool {
	return q.claim.partialFrom != m && !q.incoming.isPartial
}

// hasAbortedImport reports whether q has both a full replica and ended reservations from an
// unfinished handoff. Merging them would keep the replica's higher usage, and ignore the retry of a
// settlement that it lacks.
func (q *partition) hasAbortedImport() bool {
	own := q.replica.describe()
	return q.state == absent && q.incoming != nil && q.incoming.reservations.hasImported && own.isFull(q.floor.announced)
}
