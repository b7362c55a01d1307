package core

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// This file decides which replicas are recent enough for a failover. Members report their versions
// in reply to a claim.

// A version orders a partition's replicas, including those of one term.
//
// The holder announces each full replica's version to all members in a Release. Failover uses only
// replicas at least that new. If there is none, the partition is lost, and its keys follow their
// cold start rule.
type version struct {
	term Term
	seq  uint64 // of the holder's message
}

// handoffSeq identifies the full replica that a handoff's sender retains.
const handoffSeq = 1

// finalSeq identifies a holder's final state, which is newer than any replica that it sent.
const finalSeq = maxTerm

func (v version) compare(o version) int {
	return cmp.Or(cmp.Compare(v.term, o.term), cmp.Compare(v.seq, o.seq))
}

// A replica describes one member's copy of a claimed partition.
type replica struct {
	at      *member // nil for this node
	last    version // of the last applied message
	fullSeq uint64  // of the last full replica received, or 0

	// savedSeq is set for a holder's saved buckets, whose last.seq is finalSeq. It is the last
	// message whose changes reached the disk, or 0 from an older release.
	savedSeq uint64
}

func (r *replica) isOld(announced version) bool { return r.last.compare(announced) < 0 }

// isWithin reports whether a holder's buckets at v include r.
func (r *replica) isWithin(v version) bool { return r.last.term == v.term && r.last.seq <= v.seq }

// isFull reports whether r has all buckets, as of announced or later.
func (r *replica) isFull(announced version) bool {
	return r.fullSeq > 0 && version{r.last.term, r.fullSeq}.compare(announced) >= 0
}

// A replicaReport tells a claimer what a member knows of one partition's replicas.
type replicaReport struct {
	partition ring.Partition
	announced version // zero while its holder is a member, and announces it itself
	watermark version // zero unless it exceeds the announced version

	// The member's own copy, if its holder is gone. Place.Copy has the term.
	hasCopy                bool
	seq, fullSeq, savedSeq uint64 // as in replica
}

// report describes the replicas of the wanted partitions, omitting those with nothing to report.
func (s *replicaStore) report(wanted []ring.Partition) (reports []replicaReport) {
	for _, p := range wanted {
		if r := s.parts[p].report(); r != (replicaReport{}) {
			r.partition = p
			reports = append(reports, r)
		}
	}
	return reports
}

func (q *partition) report() (r replicaReport) {
	if q.floor.watermark.compare(q.floor.announced) > 0 {
		r.watermark = q.floor.watermark
	}
	if q.state != absent {
		return r
	}
	if by := q.floor.announcedBy; by == nil || by.gone {
		r.announced = q.floor.announced
	}
	var own replica
	switch {
	case !q.replica.exists() && q.saved.exists() && q.saved.isJournaled:
		own = q.saved.describe()
	case q.replica.maybeLastCopy, q.replica.exists() && (q.replica.from == nil || q.replica.from.gone):
		own = q.replica.describe()
	default:
		return r
	}
	r.hasCopy, r.seq, r.fullSeq, r.savedSeq = true, own.last.seq, own.fullSeq, own.savedSeq
	return r
}

// maxClaimReplyBytes leaves room for other fields within the transport's 256 KiB.
const maxClaimReplyBytes = 224 << 10

// fitReports truncates a claim reply's reports to fit a message. Affected partitions get the status
// Keeps, so the claimer retries instead of failing over.
func (r *Reply) fitReports() {
	for len(r.reports) > 0 {
		r.pack(Claim)
		if len(r.Append(nil)) <= maxClaimReplyBytes {
			return
		}
		from := r.reports[len(r.reports)*3/4].partition
		r.reports = slices.DeleteFunc(r.reports, func(o replicaReport) bool { return o.partition >= from })
		for i := range r.Places {
			if at := &r.Places[i]; at.Partition >= from && at.Status == Nothing {
				at.Status = Keeps
			}
		}
	}
}

// learnReplicas records the result of report, and returns m's replicas.
func (n *Core) learnReplicas(m *member, reports []replicaReport) map[ring.Partition]replica {
	if len(reports) == 0 {
		return nil
	}
	own := make(map[ring.Partition]replica)
	for _, r := range reports {
		if int(r.partition) >= len(n.parts) {
			continue
		}
		q := &n.parts[r.partition]
		q.floor.announce(r.announced, nil)
		q.floor.raiseWatermark(r.watermark)
		if r.hasCopy {
			own[r.partition] = replica{at: m, last: version{seq: r.seq}, fullSeq: r.fullSeq, savedSeq: r.savedSeq}
		}
	}
	return own
}

// markLost cold-starts p at now.
func (n *Core) markLost(now bucket.Instant, p int) {
	q := &n.parts[p]
	if !n.agreement.IsMerging(now) { // merging clusters have unrelated terms
		if q.state != absent && q.frozen.isOlderThan(q.floor.announced) {
			n.backlog.touched += outdateStored(now, p, n.Store)
		}
		if saved := q.saved.describe(); q.saved.exists() && q.saved.isJournaled && saved.isOld(q.floor.announced) {
			n.backlog.touched += outdateStored(now, p, n.Saved)
		}
	}
	q.losses.recordOwn(max(q.term, q.floor.announced.term, 1))
	n.Store.SetCold(p, now, true)
}
