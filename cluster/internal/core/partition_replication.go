package core

import (
	"cmp"

	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
)

// A replication is a holder's progress in copying a partition to its heir: first a full replica, a
// snapshot identified by its sequence number, and then changes. It lasts while the term's buckets
// are here, because replies arrive after this node has stopped serving them. A fill is a full
// replica in flight.
type replication struct { //nolint:recvcheck // readers get a copy from sparse.get
	heir        *member // set once it has a full replica
	formerHeir  *member // while heir is nil: the last heir or holder, if it has a full replica
	missingHeir *member // either of them, if it has left the view and has missed no replicated change

	isResumed      bool   // formerHeir got its full replica at an earlier term
	heirMissedSome bool   // the next heir missed changes that the former one got
	isExpedited    bool   // the queued full replica is also in member.urgent
	unconfirmed    int32  // parcels of changes in flight
	changeSeq      uint64 // of the last replication message, or later if there are unsent changes
	confirmedSeq   uint64 // of the last one that has confirmed a sync change; copies.Final while no replica has one

	heirSeq  uint64 // the full replica that the heir has
	fillSeq  uint64 // the one in flight, or 0
	fillLeft int    // its unacknowledged parcels

	lineage *store.Lineage // cache of unreplicatedLineage
}

// inherit makes a handoff's sender the former heir. It keeps a replica until the heir has one.
func (r *replication) inherit(sender *member) { r.formerHeir, r.heirSeq = sender, copies.First }

// resume continues the replication from before a rejected handoff or a fence. The buckets are the same, so the
// member with their full replica keeps acknowledging changes.
func (r *replication) resume(before replication) {
	r.formerHeir, r.heirSeq, r.heirMissedSome = cmp.Or(before.heir, before.formerHeir), before.heirSeq, before.heirMissedSome
	r.isResumed = r.formerHeir != nil
}

// baseSeqFor returns Parcel.baseSeq for m.
func (r replication) baseSeqFor(m *member) uint64 {
	if r.isResumed && r.formerHeir == m {
		return r.heirSeq
	}
	return 0
}

// restart calls for a new full replica. One that is in flight may be dropped or incomplete.
func (r *replication) restart() {
	if r.heir != nil {
		r.heir, r.formerHeir = nil, r.heir
	}
	r.fillSeq, r.isExpedited = 0, false
}

// expedite reports whether the full replica still has to be marked as urgent.
func (r *replication) expedite() bool {
	isDue := !r.isExpedited && r.fillSeq == 0
	r.isExpedited = true
	return isDue
}

func (r *replication) onFillSent(seq uint64, parcels int) { r.fillSeq, r.fillLeft = seq, parcels }

func (r replication) hasFullReplica() bool { return r.heir != nil || r.formerHeir != nil }

// isFilling reports whether a full replica is in flight.
func (r replication) isFilling() bool { return r.fillSeq != 0 && r.heir == nil }

// isNextHeir reports whether m is getting a full replica while another member still has one. m must
// drop any replica from before, which has missed changes that later ones would hide.
func (r replication) isNextHeir(m *member) bool { return r.formerHeir != nil && r.formerHeir != m }

// onFillAcked counts one parcel of the full replica, and reports whether it was the last.
func (r *replication) onFillAcked() bool {
	r.fillLeft--
	return r.fillLeft == 0
}

// setHeir records that m has the full replica that was in flight.
func (r *replication) setHeir(m *member) {
	if r.confirmedSeq == copies.Final { // m has what this node confirmed alone
		r.confirmedSeq = max(r.fillSeq, r.changeSeq)
		if r.formerHeir != nil { // it lacks that, but may have the last message
			r.confirmedSeq++
		}
	}
	r.heir, r.formerHeir, r.heirSeq, r.heirMissedSome, r.isResumed = m, nil, r.fillSeq, false, false
}

func (r *replication) onHeirSkipped() { r.heirMissedSome = true }

// advanceTo records that the buckets have changed by sequence number seq.
func (r *replication) advanceTo(seq uint64) { r.changeSeq = max(r.changeSeq, seq) }

func (r *replication) onConfirmed(seq uint64) {
	r.confirmedSeq, r.missingHeir = max(r.confirmedSeq, seq), nil
}

func (r *replication) onChangesSent() { r.unconfirmed, r.missingHeir = r.unconfirmed+1, nil }

// onChangesDone ignores a reply that arrives after a reset.
func (r *replication) onChangesDone() { r.unconfirmed = max(r.unconfirmed-1, 0) }

func (r *replication) dropMember(m *member) {
	if m == r.heir || m == r.formerHeir {
		r.missingHeir = m
	}
	clearIf(&r.heir, m)
	clearIf(&r.formerHeir, m)
}

// unreplicatedLineage returns the merge metadata that must accompany changes, or nil if there is
// none or the heir has it.
func (r *replication) unreplicatedLineage(of *store.Store, p int) *store.Lineage {
	if r.heir != nil {
		return nil
	}
	if r.lineage == nil {
		r.lineage = of.Lineage(p)
	}
	return r.lineage
}

func (r *replication) invalidateLineage() { r.lineage = nil }
