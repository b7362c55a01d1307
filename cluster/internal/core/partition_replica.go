package core

// A holder sends its heir a full replica, a snapshot of all buckets of a partition, and then
// incremental changes. Each has a version: the holder's term and a message sequence number. A copy
// is complete if it has the latest full replica and every later sync change that was confirmed to a
// client. A failover without a complete copy loses usage.

// A localReplica describes the copy in Config.Replicas. It lasts from a holder's first message, or
// a handoff to that holder, until the holder lets this node drop it (a Release) or a failover uses
// it. The zero value means none.
type localReplica struct { //nolint:recvcheck // readers get a copy from sparse.get
	description
	from          *member // its holder, or nil
	maybeLastCopy bool    // that holder is gone
	isContinued   bool    // it began at an earlier term
}

// advance records a holder's message, and reports whether it is the newest so far.
func (r *localReplica) advance(from *member, v version) bool {
	if v.Compare(r.Newest()) <= 0 {
		return false
	}
	if v.Term > r.Term() {
		*r = localReplica{isContinued: r.Exists()}
	}
	r.description = description{Last: v, Full: r.Full}
	r.from, r.maybeLastCopy = from, false
	return true
}

// carryOver relabels the replica with pl's newer term, and reports whether it has. It does so if
// the same holder has resumed with the same buckets, as after a rejected handoff, and the replica
// includes the full replica that pl builds on (baseSeq).
func (r *localReplica) carryOver(from *member, pl *Parcel) bool {
	if pl.baseSeq == 0 || pl.Term <= r.Term() || r.FullSeq() < pl.baseSeq || !r.isFrom(from) {
		return false
	}
	r.Last, r.Full = versionAt(pl.Term, r.Newest().Seq), versionAt(pl.Term, r.Full.Seq)
	return true
}

// recordFull records pl if it is a newer full replica.
func (r *localReplica) recordFull(pl *Parcel) {
	if pl.Chunks > 0 && pl.Term == r.Term() && pl.seq() > r.FullSeq() {
		r.Full = pl.version()
	}
}

func (r *localReplica) onMerged(d description) { r.description = d }

// retain records that holder has acknowledged a handoff, whose buckets were added to the replica.
// Unless they were stale (sent without ownership), holder serves from them. The replica then has no
// diverged changes that holder lacks, which is what IsMixed would mean.
func (r *localReplica) retain(holder *member, wasStale bool) {
	r.IsMixed = r.IsMixed && wasStale
	r.from, r.maybeLastCopy = holder, holder == nil || holder.gone
}

// isFrom reports whether m's current incarnation is the holder, even if it has left the view in
// between.
func (r localReplica) isFrom(m *member) bool { return r.from.name() == m.id && r.from.boot == m.boot }

// isOrphaned reports whether there is a replica, and its holder is gone.
func (r localReplica) isOrphaned() bool {
	return r.Exists() && (r.maybeLastCopy || r.from == nil || r.from.gone)
}

// hasLeftovers reports whether it has buckets of an earlier term that no full replica has updated.
func (r localReplica) hasLeftovers() bool { return r.isContinued && r.FullSeq() == 0 }

func (r *localReplica) onHolderLost() { r.maybeLastCopy = r.Exists() }

// onFetched records that the next holder has the replica's contents.
func (r *localReplica) onFetched() { r.maybeLastCopy = false }

// A versionFloor has the versions below which holders have declared replicas outdated. It applies
// to any member's replica, so it outlasts the local one. The versions mostly come from Release
// messages, which a holder sends to all members but its heir, so those two often have none.
type versionFloor struct { //nolint:recvcheck // readers get a copy from sparse.get
	released    version // of the last Release that let this node drop its replica
	announced   version // of the newest full replica; an older one does not count as full
	announcedBy *member // nil if relayed

	// The watermark is the version that some copy must have reached to include all confirmed sync
	// changes. Unlike a release, it drops no replica.
	watermark sparse[version]
}

func (f *versionFloor) release(v version) { f.released = f.released.Later(v) }

// announce records a holder's announcement. by is nil if it was relayed.
func (f *versionFloor) announce(v version, by *member) {
	if v.Compare(f.announced) > 0 {
		f.announced, f.announcedBy = v, by
	}
}

func (f *versionFloor) raiseWatermark(v version) {
	if v.Compare(f.watermark.get()) > 0 {
		f.watermark.set(v)
	}
}

// highest returns the latest version that a complete copy must have reached.
func (f versionFloor) highest() version { return f.announced.Later(f.watermark.get()) }

func (f *versionFloor) clearWatermark() { f.watermark.clear() }

// dropForeignWatermark clears a watermark that comes from another cluster's state files. Such a
// watermark has a later era than term, that of a running holder. An era is a range of terms, and a
// new one begins whenever a holder may lack its predecessor's state.
func (f *versionFloor) dropForeignWatermark(term Term) {
	if term.era() < f.watermark.get().Term.era() {
		f.clearWatermark()
	}
}
