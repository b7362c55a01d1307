package core

import (
	"slices"

	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
	"github.com/noriahq/noria/ring"
)

// In reply to a claim, a target's request for a partition, members report what they know of a
// partition's replicas, so that a failover finds the recent ones.
//
// The holder announces the version of each full replica (snapshot) to all members in a Release.
// Failover uses only replicas at least that new. One must also have reached the watermark, the
// version that covers later sync changes. If there is none, the partition is lost, and its keys
// follow their cold start rule.

// A replicaReport tells a claimer what a member knows of one partition's replicas.
type replicaReport struct {
	partition ring.Partition
	announced version // zero while its holder is a member, and announces it itself
	watermark version // zero unless it exceeds the announced version

	// The sequence numbers of the member's own copy, if its holder is gone. PartitionInfo.Copy has
	// the term.
	hasCopy      bool
	seq, fullSeq uint64 // the newest, and that of its full replica
	savedSeq     uint64 // of the last change in a holder's own buckets, or 0 if unknown
}

// describe returns the description of the reported copy. Without a report, only its term is known.
func (r replicaReport) describe(term Term) description {
	d := description{Last: versionAt(term, r.seq)}
	if r.fullSeq > 0 {
		d.Full = versionAt(term, r.fullSeq)
	}
	if r.fullSeq == copies.Final {
		d.Last.Seq, d.IsFromDisk = r.savedSeq, true
	}
	return d
}

// A reportedCopy is another member's replica, or copy from disk, of a claimed partition.
type reportedCopy struct {
	at *member
	description
}

// report describes the replicas of the wanted partitions, omitting those with nothing to report.
func (s *replicaStore) report(wanted []ring.Partition) (reports []replicaReport) {
	for i, p := range wanted {
		if r := s.parts[p].report(); r != (replicaReport{}) {
			r.partition = p
			reports = append(slices.Grow(reports, len(wanted)-i), r) // after a crash, most have one
		}
	}
	return reports
}

func (q *partition) report() (r replicaReport) {
	if f := q.floor.get(); f.watermark.get().Compare(f.announced) > 0 {
		r.watermark = f.watermark.get()
	}
	if q.state != absent {
		return r
	}
	if by := q.floor.get().announcedBy; by == nil || by.gone {
		r.announced = q.floor.get().announced
	}
	replica := q.replica.get()
	own := replica.description
	switch {
	case !own.Exists() && q.saved().get().isJournaled:
		own = q.saved().get().description
	case !replica.isOrphaned():
		return r
	case q.isReplicaSplit() && q.saved().get().Term() == own.Term(): // as it will be fetched
		own.Full = q.saved().get().Full
	}
	r.hasCopy, r.seq, r.fullSeq = true, own.Newest().Seq, own.FullSeq()
	if r.fullSeq == copies.Final {
		r.savedSeq = own.Last.Seq
	}
	return r
}

// maxClaimReplyBytes leaves room for other fields within the transport's 256 KiB.
const maxClaimReplyBytes = 224 << 10

// fitReports truncates a claim reply's reports to fit a message. Affected partitions get the status
// WillKeep, so the claimer retries instead of failing over.
func (r *Reply) fitReports() {
	for len(r.reports) > 0 {
		if len(r.Append(nil)) <= maxClaimReplyBytes {
			return
		}
		from := r.reports[len(r.reports)*3/4].partition
		r.reports = slices.DeleteFunc(r.reports, func(o replicaReport) bool { return o.partition >= from })
		for i := range r.Partitions {
			if at := &r.Partitions[i]; at.Partition >= from && at.Status == NotHeld {
				at.Status = WillKeep
			}
		}
	}
}

// learnReports records each report's versions in the partition's versionFloor, and returns the
// reports that describe a copy, by partition.
func (n *Core) learnReports(reports []replicaReport) map[ring.Partition]replicaReport {
	byPartition := make(map[ring.Partition]replicaReport)
	for _, r := range reports {
		if int(r.partition) >= len(n.parts) {
			continue
		}
		q := &n.parts[r.partition]
		if r.announced != (version{}) || r.watermark != (version{}) {
			q.floor.edit().announce(r.announced, nil)
			q.floor.edit().raiseWatermark(r.watermark)
		}
		if q.state == holding && !n.suspension.isActive { // the handoff may have overtaken this reply
			q.floor.update(func(f *versionFloor) { f.dropForeignWatermark(q.ownTerm) })
		}
		if r.hasCopy {
			byPartition[r.partition] = r
		}
	}
	return byPartition
}
