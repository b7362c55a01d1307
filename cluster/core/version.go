package core

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A version shows which of two replicas of a partition is newer. The term alone is not enough: a replica that missed the last
// changes of a holder has the same term as the complete replica.
//
// Whenever a member has the whole replica of a partition, the holder sends the version of that replica to all other members. It
// does so in the message that allows them to drop their own replicas (see Release). All members remember the last version that a
// holder has announced. If the holder is lost, the next holder uses only a replica that is at least as new. If there is none, the
// partition is lost, and its keys follow their cold start rule.
type version struct {
	term  Term
	round uint64 // the number of the holder's message
}

// firstWhole is the round of the replica that a former holder makes from its own buckets. That replica is complete, but was never
// sent.
const firstWhole = 1

// lastWhole is the round given to a holder's own buckets once it has stopped deciding. It exceeds every message number, because
// these buckets are newer than every replica that the holder has sent.
const lastWhole = maxTerm

func (v version) compare(o version) int {
	return cmp.Or(cmp.Compare(v.term, o.term), cmp.Compare(v.round, o.round))
}

// A replica describes one member's replica of a partition, for the node that claims the partition.
type replica struct {
	at    *member // the member that has the replica; nil for this node
	last  version // the version of the last message that was applied to the replica
	whole uint64  // the number of the last whole replica that has arrived there, 0 if none is complete

	// savedSeq is set for the saved buckets of a holder, whose last.round is lastWhole. It is the number of the last message whose
	// changes have reached that holder's disk, or 0 if an older release has reported them.
	savedSeq uint64
}

// isOld reports whether r is older than the given version, and so lacks changes.
func (r *replica) isOld(named version) bool { return r.last.compare(named) < 0 }

// isWithin reports whether r has nothing that a holder's buckets at the given version lack.
func (r *replica) isWithin(v version) bool { return r.last.term == v.term && r.last.round <= v.round }

// isWhole reports whether r has all buckets of its partition, and is at least as new as the given version.
func (r *replica) isWhole(named version) bool {
	return r.whole > 0 && version{r.last.term, r.whole}.compare(named) >= 0
}

// ownReplica describes this node's replica of q.
func (q *partition) ownReplica() replica {
	return replica{last: version{q.replicaTerm, q.replicaSeq}, whole: q.replicaWhole}
}

// recordNamed records v, the version of a whole replica of q that a holder has announced. The last argument is that holder, or
// nil if another member has relayed v.
func (q *partition) recordNamed(v version, by *member) {
	if v.compare(q.namedVersion) > 0 {
		q.namedVersion, q.namedBy = v, by
	}
}

// report returns this node's knowledge of the replicas of wanted partitions, if their holders are gone. It returns up to
// four Places for a partition, in which Term and Copy have special meanings. If Status is Nothing, they are the last version that
// a holder has announced. If Status is Keeps, they are replicaSeq and replicaWhole of this node's own replica. If it is Sends,
// they are the watermark, which older releases ignore. A holder's saved buckets have two Places with Keeps: the first has savedSeq,
// and older releases keep only the second.
func (s *replicaStore) report(wanted []ring.Partition) (reports []Place) {
	for _, part := range wanted {
		q := &s.parts[part]
		if q.watermark.compare(q.namedVersion) > 0 {
			reports = append(reports, Place{Partition: part, Status: Sends, Term: q.watermark.term, Copy: Term(q.watermark.round)})
		}
		if q.state != away {
			continue
		}
		if q.namedVersion.term > 0 && (q.namedBy == nil || q.namedBy.gone) {
			reports = append(reports, Place{Partition: part, Status: Nothing, Term: q.namedVersion.term, Copy: Term(q.namedVersion.round)})
		}
		if saved := q.savedReplica(); q.replicaTerm == 0 && q.savedTerm > 0 && q.saved.isJournaled {
			if saved.whole == lastWhole {
				reports = append(reports, Place{Partition: part, Status: Keeps, Term: Term(q.saved.seq), Copy: lastWhole})
			}
			reports = append(reports, Place{Partition: part, Status: Keeps, Term: Term(saved.last.round), Copy: Term(saved.whole)})
		} else if q.maybeLastCopy {
			reports = append(reports, Place{Partition: part, Status: Keeps, Term: Term(q.replicaSeq), Copy: Term(q.replicaWhole)})
		}
	}
	return reports
}

// maxClaimReplyBytes is the largest size of the places in the reply to a claim. The rest of the 256 KiB that a transport accepts is
// for the other fields.
const maxClaimReplyBytes = 224 << 10

// fitReports drops the last reports of r, the reply to a claim, until it fits into a message. Their partitions get the status Keeps,
// so the claimer does not start them without the reports, and claims them again.
func (r *Reply) fitReports() {
	for len(r.Over) > 0 && len(appendPlaces(appendPlaces(nil, r.Places), r.Over)) > maxClaimReplyBytes {
		from := r.Over[len(r.Over)*3/4].Partition
		r.Over = slices.DeleteFunc(r.Over, func(at Place) bool { return at.Partition >= from })
		for i := range r.Places {
			if at := &r.Places[i]; at.Partition >= from && at.Status == Nothing {
				at.Status = Keeps
			}
		}
	}
}

// learnReplicas records the versions that m reported for wanted partitions. It returns m's own replicas by partition.
func (n *Core) learnReplicas(m *member, reports []Place) map[ring.Partition]replica {
	if len(reports) == 0 {
		return nil
	}
	own := make(map[ring.Partition]replica)
	for i := range reports {
		r := &reports[i]
		switch {
		case int(r.Partition) >= len(n.parts):
		case r.Status == Nothing:
			n.parts[r.Partition].recordNamed(version{r.Term, uint64(r.Copy)}, nil)
		case r.Status == Keeps:
			own[r.Partition] = replica{at: m, last: version{round: uint64(r.Term)}, whole: uint64(r.Copy), savedSeq: own[r.Partition].last.round}
		case r.Status == Sends:
			q := &n.parts[r.Partition]
			q.watermark = q.watermark.later(version{r.Term, uint64(r.Copy)})
		default: // a newer release may report more
		}
	}
	return own
}

// recordWhole records that pl, a parcel of a whole replica, has arrived. Its term must be the term of the replica here.
func (q *partition) recordWhole(pl *Parcel, from *member) {
	switch {
	case pl.Chunks == 0 || pl.Round <= q.replicaWhole:
		return
	case pl.Chunks == 1:
		q.replicaWhole, q.replicaComing = pl.Round, nil
		return
	case q.replicaComing == nil || q.replicaComing.round < pl.Round || q.replicaComing.count != pl.Chunks:
		q.replicaComing = newChunks(pl, from.id)
	case q.replicaComing.round > pl.Round:
		return
	}
	q.replicaComing.add(pl.Chunk)
	if q.replicaComing.left == 0 {
		q.replicaWhole, q.replicaComing = pl.Round, nil
	}
}

// markLost records that p has lost buckets. p starts again at now.
func (n *Core) markLost(now bucket.Instant, p int) {
	q := &n.parts[p]
	// Outdated buckets lack later admissions, and would exempt their keys from the cold start. With a journal, quotas and fixed windows
	// stay: they are marked as unknown, and copies that return add only the rest.
	drop, isMerging := func(p int) int { return dropAllButPenalized(now, p, n.Store) }, n.agreement.IsMerging(now)
	if n.Journal != nil {
		drop = n.Store.DropRates
	}
	if q.state != away && q.completeTerm < q.namedVersion.term && !isMerging {
		n.backlog.touched += drop(p)
	}
	if saved := q.savedReplica(); q.savedTerm > 0 && q.saved.isJournaled && saved.isOld(q.namedVersion) && !isMerging {
		n.backlog.touched += n.Saved.DropRates(p)
	}
	q.lostTerm = max(q.term, q.namedVersion.term, 1)
	q.lastLoss = max(q.lastLoss, q.lostTerm)
	n.Store.SetCold(p, now, true)
}

// unmarkLost undoes markLost if the handoff that has arrived from m has the lost buckets. pl is its last parcel.
func (n *Core) unmarkLost(from *member, pl *Parcel) {
	p := int(pl.Partition)
	q := &n.parts[p]
	own, sent := q.incoming.ownMark, q.incoming.sentMark
	sent.complete = pl.sentTerm()
	if !q.hasWholeFrom(from) || own.covers(sent) || !sent.covers(own) {
		return
	}
	q.lostTerm = 0
	n.Store.SetCold(p, sent.since, sent.isCold)
	if q.state == holding {
		n.queueReplica(p) // the heir's replica has the same mark
	}
}
