package core

import "github.com/noriahq/noria/bucket"

// A frozenCopy describes the buckets in Config.Store while they are not served: those that this
// node last served, merged with the copies that it has received since.
type frozenCopy struct {
	completeTerm Term           // the highest term with all buckets here, or 0
	heldTerm     Term           // of the holder whose final state is here, or 0
	decidedUntil bucket.Instant // the buckets were not served after this

	// isAsHandedOff means that the buckets are complete only as they were handed to the holder of
	// completeTerm. They are its first full replica, which a later one outdates.
	isAsHandedOff bool

	isFromDisk bool // they include a saved copy
	heirHadAll bool // at freezing, all changes had been sent to a full replica
	wasFenced  bool // their holder lost its quorum while fully replicated
}

func (f *frozenCopy) reset() { *f = frozenCopy{} }

// freeze describes the final state of this node's own term.
func (f *frozenCopy) freeze(term Term, decidedUntil bucket.Instant) {
	*f = frozenCopy{completeTerm: term, heldTerm: term, decidedUntil: decidedUntil}
}

// onStopped records how much a successor will find at the heir, if this node stopped without a handoff.
func (f *frozenCopy) onStopped(r *replication, hasUnsentChanges bool) {
	f.heirHadAll, f.wasFenced = r.heir != nil && !hasUnsentChanges, r.heir != nil || r.hadHeirAtFence
}

// onDeposed records that there is another holder. If this node was still serving, that was a split
// brain, not a failover.
func (f *frozenCopy) onDeposed(wasDeciding bool) {
	if wasDeciding {
		f.heirHadAll, f.wasFenced = false, false
	}
}

// divergeFromHeir records that the buckets may differ from the former heir's replica.
func (f *frozenCopy) divergeFromHeir() { f.heirHadAll = false }

func (f *frozenCopy) onReceiverLost(term Term) { f.completeTerm, f.isAsHandedOff = term, true }

// completeAt records that a current copy of term was merged.
func (f *frozenCopy) completeAt(term Term) {
	if term >= f.completeTerm {
		f.completeTerm, f.isAsHandedOff = term, false
	}
}

// fullVersion returns the newest full replica that the buckets are taken to include.
func (f *frozenCopy) fullVersion() version {
	if f.isAsHandedOff {
		return version{f.completeTerm, handoffSeq}
	}
	return version{f.completeTerm, finalSeq}
}

func (f *frozenCopy) isOlderThan(announced version) bool {
	return f.fullVersion().compare(announced) < 0
}

// adopt describes the first copy to arrive.
func (f *frozenCopy) adopt(sent frozenCopy) { *f = sent }

// merge adds another copy. isNewest means that no local buckets have a higher term.
func (f *frozenCopy) merge(sent frozenCopy, isNewest bool) {
	*f = frozenCopy{
		completeTerm:  max(f.completeTerm, sent.completeTerm),
		heldTerm:      max(f.heldTerm, sent.heldTerm),
		decidedUntil:  max(f.decidedUntil, sent.decidedUntil),
		isFromDisk:    f.isFromDisk || sent.isFromDisk,
		isAsHandedOff: f.fullVersion().later(sent.fullVersion()).seq == handoffSeq,
		wasFenced:     f.wasFenced && (sent.wasFenced || !isNewest),
	}
}

// mergeReplica adds the local replica, whose holder may have served until now.
func (f *frozenCopy) mergeReplica(now bucket.Instant) { f.wasFenced, f.decidedUntil = false, now }

func (f *frozenCopy) mergeSaved() { f.isFromDisk = true }
