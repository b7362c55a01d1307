package core

// A localReplica describes the copy in Config.Replicas. It lasts from a holder's first message, or
// a handoff to that holder, until the copy is released or promoted. The zero value means none.
type localReplica struct {
	term          Term
	seq           uint64  // of the last message applied
	fullSeq       uint64  // of the last full replica received at term, or 0
	from          *member // its holder, or nil
	maybeLastCopy bool    // that holder is gone
	arriving      *chunks // a full replica that is being received
}

func (r *localReplica) reset() { *r = localReplica{} }

func (r *localReplica) exists() bool { return r.term > 0 }

func (r *localReplica) version() version { return version{r.term, r.seq} }

func (r *localReplica) describe() replica { return replica{last: r.version(), fullSeq: r.fullSeq} }

// advance records a holder's message, and reports whether it is the newest so far.
func (r *localReplica) advance(from *member, v version) bool {
	if v.compare(r.version()) <= 0 {
		return false
	}
	if v.term > r.term {
		*r = localReplica{term: v.term}
	}
	r.seq, r.from, r.maybeLastCopy = v.seq, from, false
	return true
}

// recordFullChunk tracks the arrival of a full replica.
func (r *localReplica) recordFullChunk(pl *Parcel) {
	switch {
	case pl.Term != r.term || pl.Chunks == 0 || pl.seq() <= r.fullSeq:
		return
	case pl.Chunks == 1:
		r.fullSeq, r.arriving = pl.seq(), nil
		return
	case r.arriving == nil || r.arriving.round < pl.seq() || r.arriving.count != pl.Chunks:
		r.arriving = new(newChunks(pl))
	case r.arriving.round > pl.seq():
		return
	}
	r.arriving.add(pl.Chunk)
	if r.arriving.left == 0 {
		r.fullSeq, r.arriving = pl.seq(), nil
	}
}

// retain records that the buckets handed off to holder, at term, were added to the replica.
func (r *localReplica) retain(holder *member, term Term, sent *frozenCopy) {
	if term > r.term {
		*r = localReplica{term: term, seq: handoffSeq}
	}
	if r.term == term && sent.completeTerm > 0 { // changes of that term may have arrived already
		r.fullSeq = max(r.fullSeq, handoffSeq)
	}
	if r.term == term && sent.heldTerm >= term { // final state, so no replica is newer
		r.seq, r.fullSeq = finalSeq, finalSeq
	}
	r.from, r.maybeLastCopy = holder, holder == nil || holder.gone
}

func (r *localReplica) onHolderLost() { r.maybeLastCopy = r.exists() }

// onFetched records that the next holder has the replica's contents.
func (r *localReplica) onFetched() { r.maybeLastCopy = false }

// A versionFloor has the versions below which holders have declared replicas outdated. It applies
// to any member's replica, so it outlasts the local one.
type versionFloor struct {
	released    version // of the last Release that let this node drop its replica
	announced   version // of the newest full replica; an older one does not count as full
	announcedBy *member // nil if relayed

	// The watermark is the version that some copy must have reached to include all confirmed sync
	// changes. Unlike a release, it drops no replica.
	watermark version
}

func (f *versionFloor) release(v version) { f.released = f.released.later(v) }

// announce records a holder's announcement. by is nil if it was relayed.
func (f *versionFloor) announce(v version, by *member) {
	if v.compare(f.announced) > 0 {
		f.announced, f.announcedBy = v, by
	}
}

func (f *versionFloor) raiseWatermark(v version) { f.watermark = f.watermark.later(v) }

func (f *versionFloor) clearWatermark() { f.watermark = version{} }
