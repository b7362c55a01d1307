package core

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
)

// A frozenCopy describes the buckets in Config.Store while they are not served: those that this
// node last served, merged with the copies that it has received since.
type frozenCopy struct {
	description
	heirHadAll bool // at freezing, all changes had been sent to a full replica: see describeOwn
	isOwn      bool // nothing has been merged since
}

// freeze describes the final state of this node's own term.
func (f *frozenCopy) freeze(term Term, servedUntil bucket.Instant) {
	final := versionAt(term, copies.Final)
	f.description = description{Last: final, Full: final, ServedUntil: servedUntil}
	f.isOwn = true
}

// onStopped records how much a failover will find at the heir. A failover may also follow a handoff
// that no quorum has seen. Until a quorum knows of the heir, it may start from the former heir's
// replica instead.
func (f *frozenCopy) onStopped(isHeirNext, hasUnsentChanges bool, confirmedSeq uint64) {
	f.heirHadAll, f.WasFenced, f.Confirmed = isHeirNext && !hasUnsentChanges, true, max(confirmedSeq, copies.First)
}

// equalsHeirReplica reports whether the heir has acknowledged all that is in the frozen buckets.
func (q *partition) equalsHeirReplica() bool {
	return q.frozen().get().heirHadAll && q.replication.get().unconfirmed == 0
}

// onConfirmed records that message seq has confirmed a sync change. Its reply may arrive after freezing,
// or after the buckets have left.
func (q *partition) onConfirmed(seq uint64) {
	if q.state == absent {
		return
	}
	q.replication.edit().onConfirmed(seq)
	q.frozen().update(func(f *frozenCopy) { f.onConfirmed(seq) })
}

func (f *frozenCopy) onConfirmed(seq uint64) {
	if f.Confirmed != 0 {
		f.Confirmed = max(f.Confirmed, seq)
	}
}

// onSent records that the receiver of a handoff may serve the buckets at term, even if it never replies.
func (f *frozenCopy) onSent(term Term) { f.Full = versionAt(term, copies.First) }

// onDeposed records that there is another holder. If this node was still serving, that was a split
// brain, not a failover.
func (f *frozenCopy) onDeposed(wasDeciding bool) {
	if wasDeciding {
		f.heirHadAll, f.WasFenced = false, false
	}
}

// divergeFromHeir records that the buckets may differ from the former heir's replica.
func (f *frozenCopy) divergeFromHeir() { f.heirHadAll = false }

func (f *frozenCopy) onMerged(d description) { *f = frozenCopy{description: d} }
