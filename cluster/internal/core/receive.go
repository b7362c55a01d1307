package core

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
)

// This file is the receiving side of a handoff, which responds to this node's claim, its request
// for a partition. Stale buckets are a replica or a former holder's copy.

// onHandoff imports a handoff and reports each partition's outcome in r. It also reports an
// unexpectedly high term, or the sender would consider its retained replica outdated.
func (n *Core) onHandoff(now bucket.Instant, from *member, msg *Message, r *Reply) {
	from.handedAt = now
	updateRecovery(n, now) // before serving a partition whose lost buckets may return
	n.backlog.touched = 0  // counts the buckets that this call copies or removes
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		switch accepted, whole := n.receiveParcel(now, from, pl); {
		case whole:
			r.Taken = append(r.Taken, pl.Partition)
			q := &n.parts[pl.Partition]
			if q.state == holding && q.term > pl.Term && q.replication.get().formerHeir == from && q.replication.get().heirSeq == copies.First {
				r.raisedTerms = append(r.raisedTerms, PartitionInfo{Partition: pl.Partition, Term: q.term})
			}
		case accepted:
			r.Partial = append(r.Partial, pl.Partition)
		case n.parts[pl.Partition].ownTerm < pl.Term: // sent for an older claim
			r.Rejected = append(r.Rejected, pl.Partition)
		}
	}
	r.awaited = n.backlog.listAwaited(from)
	n.claimEarly(now)
}

// receiveParcel imports pl and, after the last parcel, makes this node the holder. Stale buckets,
// and duplicates of a term that this node already had, are merged without transferring ownership.
func (n *Core) receiveParcel(now bucket.Instant, from *member, pl *Parcel) (accepted, whole bool) {
	p, id := int(pl.Partition), handoffID{pl.claimRound(), from.route, from.boot, pl.Term}
	q := &n.parts[p]
	if id.isCoveredBy(q.accepted.get()) {
		return true, true // duplicate
	}
	if !n.acceptParcel(now, pl) {
		return false, false
	}
	n.stashOlderEra(now, p, pl.Term)
	c := n.assembleHandoff(now, from, pl)
	if c == nil {
		return true, false
	}
	isRepeat := !pl.Stale && q.state == holding && q.ownTerm == pl.Term && id.repeats(q.accepted.get())
	if pl.Stale {
		q.recognize(from, c)
	} else { // the holder's buckets may follow stale ones for the same claim
		q.accepted.set(id)
	}
	if !isRepeat { // it would undo the refunds and resets since its first arrival
		n.mergeCopy(now, p, inStore, c)
	}
	if pl.Stale || pl.Term <= q.ownTerm {
		n.installStale(now, from, p, c)
	} else {
		n.installHandoff(now, from, p, pl.Term)
	}
	return true, true
}

// A handoffID identifies a handoff at its receiver. After a split brain, two holders respond to one
// claim. So may one holder at two terms, if the claim is duplicated and the partition has returned.
type handoffID struct {
	round  uint64 // of the claim
	sender uint64 // its member.route
	boot   uint64 // of the sender
	term   Term
}

// isCoveredBy reports whether id is the handoff o, or an earlier copy that its sender sent for the same claim.
func (id handoffID) isCoveredBy(o handoffID) bool {
	return id.round != 0 && id.round == o.round && id.sender == o.sender && id.term <= o.term
}

// repeats reports whether id is the handoff o, sent for a later claim because its reply was lost.
func (id handoffID) repeats(o handoffID) bool {
	return id == handoffID{id.round, o.sender, o.boot, o.term}
}

// recognize advances the version of c, a stale copy, if this node has already accepted those
// buckets in a handoff from the same sender.
func (q *partition) recognize(from *member, c *wholeCopy) {
	first := versionAt(q.accepted.get().term, copies.First)
	if q.accepted.get().sender == from.route && c.Term() == first.Term && c.Last.Compare(first) < 0 {
		c.Last, c.IsMixed = first, c.IsMixed && c.Last.Seq != 0 // its sender has missed the reply to that handoff
	}
}

// acceptParcel rejects parcels for any but the latest claim, since the partition may have moved on.
func (n *Core) acceptParcel(now bucket.Instant, pl *Parcel) bool {
	q := &n.parts[pl.Partition]
	if pl.claimRound() != q.claimRound || pl.claimRound() == 0 {
		return false
	}
	if !pl.Stale && q.ownTerm < pl.Term && !n.IsDeciding(now) {
		q.voidClaim() // this node is fenced, so let the holder resume
		return false
	}
	return n.rings.isTarget(int(pl.Partition))
}

// assembleHandoff adds pl to its handoff, and returns the copy once it is complete.
func (n *Core) assembleHandoff(now bucket.Instant, from *member, pl *Parcel) *wholeCopy {
	q, sender := &n.parts[pl.Partition], version{Seq: from.route}
	if !q.incoming().get().expects(sender, pl) {
		if q.incoming().get() != nil && q.state == absent { // the earlier sender resumed, and may have refunded tokens
			n.Store.Drop(int(pl.Partition))
		}
		q.incoming().set(newAssembly(now, sender, pl))
	}
	a := q.incoming().get()
	isComplete := a.add(pl)
	if q.state == absent && !q.saved().get().Exists() && pl.Chunks > 1 {
		a.importEarly(now, n.Store)
	}
	if !isComplete {
		return nil
	}
	q.incoming().clear()
	return a.whole(Handoff)
}

// installHandoff makes this node the holder of the buckets that were sent for a term.
func (n *Core) installHandoff(now bucket.Instant, from *member, p int, sentFor Term) {
	q := &n.parts[p]
	if q.replica.get().Exists() {
		n.replicas.drop(p) // the handoff is newer
	}
	n.recordTerm(p, sentFor-1)
	// Redirects and claims may have reported sentFor already. Skipping it is safe only once the sender
	// has the reply, because until then no failover recognizes its copy.
	term := sentFor
	switch {
	// An era is a range of terms in which each holder continues from the last. These buckets must
	// not pass for those of a later one.
	case n.lacksEra(p, sentFor):
		term = n.newEra(now, q.term)
	case q.term > sentFor:
		term = q.term.next()
	}
	// Without a journal, merging saved buckets (from disk, or set aside) can wait for a Tick once
	// this step has used its budget: the last holder also served without them.
	if n.backlog.touched < maxStepCopies || n.Journal != nil {
		n.mergeSaved(now, p)
	}
	n.becomeHolder(now, p, term)
	q.replication.edit().inherit(from)
	n.expediteHandedOff(p)
	q.announcement.edit().onFullReplica(from, copies.First)
	n.queueReleases(p)
	n.stats.countMove(TakenIn, from.id)
	q.othersMayHave = false
}

// installStale completes a handoff of c that transfers buckets but not ownership.
func (n *Core) installStale(now bucket.Instant, from *member, p int, c *wholeCopy) {
	q, term := &n.parts[p], c.Term()
	q.claim().update((*claimProgress).onArrived)
	n.recordArrival(now, p)
	if q.state == holding {
		// A partition that has just failed over is not served yet, so it keeps its term. Otherwise
		// advance it if both sides of a split brain used it, or the other side's copies would look newer.
		if c.IsFinal() && term >= q.term && q.closure != afterFailover {
			n.becomeHolder(now, p, term.next())
		}
		return
	}
	if q.state == sending { // the target again, with its own handoff's outcome unknown
		n.makeStale(p)
	}
	q.claim().edit().onMerged(from.id, term)
	q.state, q.ownTerm = stale, max(q.ownTerm, term)
	n.recordTerm(p, term)
	n.nothingToClaim = false
	n.routes.publish(p)
}
