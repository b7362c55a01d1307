package core

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A node with Config.Journal records on its disk what it would need to go on after a crash of the whole fleet. The records are
// messages, and Load reads them:
//
//	Merge, parcels with Chunks     a copy of a partition, which replaces the earlier one; Round is replica.whole
//	Merge, parcels without Chunks  changes to that copy; Round is the number of the holder's last message with changes
//	Merge, a Stale one of those    the copy at that term is dropped, because its holder has merged it
//	Release                        versions that holders have announced, and watermarks
//	Beat                           the other holders as Missed, Fleet and SavesVoters
//
// The Round of a Merge itself numbers the records of a run. Snapshots have such numbers too, so Load can skip the records that a
// snapshot includes. Copies in older snapshots have the number 0. Nothing is known about the changes that followed them.

// A recorder numbers records and writes them to the journal.
type recorder struct {
	config *Config
	parts  []partition

	number  uint64 // of the last record
	holders []Run  // the last recorded list
	fleet   Term   // the last recorded identity
	basis   holdersBasis
}

// A holdersBasis has values of which one changes whenever the list of holders does.
type holdersBasis struct {
	revision uint64
	holdsAll bool
	fleet    Term
}

// IsAwaited reports whether the reply to m lets the sender rely on the receiver's journal for the answer to a request.
func (m *Message) IsAwaited() bool { return m.Awaited }

// HasCopies reports whether m may bring whole partitions, which other nodes drop after the reply.
func (m *Message) HasCopies() bool { return len(m.Parts) > 0 && m.Parts[0].Chunks > 0 }

// record adds parcels to the journal. They have the same number, also if they need several messages.
func (r *recorder) record(parcels ...Parcel) {
	r.number++
	if len(parcels) == 1 {
		r.config.Journal(&Message{Kind: Merge, Boot: r.config.Boot, Round: r.number, Parts: parcels})
		return
	}
	for _, msg := range r.numbered(parcels) {
		r.config.Journal(msg)
	}
}

// numbered is Messages with the number of the last record.
func (r *recorder) numbered(parcels []Parcel) []*Message {
	all := Messages(parcels)
	for _, msg := range all {
		msg.Boot, msg.Round = r.config.Boot, r.number
	}
	return all
}

// SaveMessages is Save for a node with a journal. It returns the newest copy of p that this node has, which may be a replica, or
// saved buckets that are not merged yet. It returns nil if there is none. The messages belong to the caller.
func (n *Core) SaveMessages(now bucket.Instant, p ring.Partition) []*Message {
	parcels, isJournaled := n.cutCopy(now, int(p))
	if !isJournaled {
		return Messages(parcels)
	}
	n.recorder.number++
	return n.recorder.numbered(parcels)
}

// cutCopy returns the parcels of the copy of p that belongs on the disk. isJournaled is false for buckets from an older snapshot.
func (n *Core) cutCopy(now bucket.Instant, p int) (parcels []Parcel, isJournaled bool) {
	q := &n.parts[p]
	store, r, isJournaled := n.Store, replica{last: version{term: q.ownTerm}}, true
	switch {
	case q.state == holding:
		r.last.round, r.whole = q.changeSeq, lastWhole
	case q.hasOtherSaved(q.newestTerm()):
		store, r, isJournaled = n.Saved, replica{last: version{q.savedTerm, q.saved.seq}, whole: q.saved.whole}, q.saved.isJournaled
	case q.isSentAsReplica() && (q.replicaTerm < q.receiverTerm || q.replicaTerm == q.receiverTerm && q.replicaWhole == 0):
		r = replica{last: version{q.receiverTerm, firstWhole}, whole: firstWhole}
	case q.state != away && q.ownTerm >= q.replicaTerm:
		if q.heirHadAll && q.heldTerm == q.ownTerm {
			r.last.round = q.changeSeq
		} else if q.heldTerm >= q.ownTerm {
			r.last.round = lastWhole
		}
		if q.completeTerm >= q.ownTerm {
			r.whole = lastWhole
		}
	case q.replicaTerm > 0:
		store, r = n.Replicas, q.ownReplica()
	default:
		return nil, false
	}
	first := Parcel{Partition: ring.Partition(p), Term: r.last.term, Round: r.whole}
	parcels = n.cutParcels(now, p, store, first)
	parcels[0].markCold(now, store)
	first.Round = r.last.round
	return append(parcels, first), isJournaled
}

// isSentAsReplica reports whether the frozen buckets of q have been sent to the next holder. That holder announces them as its
// first replica, so the disk must have them at its term before it can.
func (q *partition) isSentAsReplica() bool {
	return (q.state == sending || q.state == stale) && !q.sentStale && q.heldTerm == q.ownTerm && q.receiverTerm > q.ownTerm
}

// hasOtherSaved reports whether q has saved buckets that a copy at the given term may lack. The disk keeps those until they are
// merged.
func (q *partition) hasOtherSaved(term Term) bool {
	return q.savedTerm > 0 && (q.savedTerm > term || q.savedTerm.era() != term.era())
}

// recordCopy records the whole copy of p, which is new or has been merged with another one.
func (n *Core) recordCopy(now bucket.Instant, p int) {
	q := &n.parts[p]
	q.lineage = nil
	if q.state == holding {
		n.Store.DropAssumed(now, p)
		q.changeSeq = n.seq
	}
	if n.Journal == nil {
		return
	}
	if parcels, isJournaled := n.cutCopy(now, p); isJournaled {
		n.recorder.record(parcels...)
	}
}

// recordChanges records changes that this node has made as a holder, after it has numbered the messages for the heirs. The changes
// are sorted by partition, and the last arguments are the numbers of the first and the last message.
func (r *recorder) recordChanges(all []bucket.Change, first, last uint64) {
	if r.config.Journal == nil || len(all) == 0 {
		return
	}
	var parcels []Parcel
	for some := range chunkBy(all, func(a, b bucket.Change) bool { return a.Partition == b.Partition }) {
		p := some[0].Partition
		q := &r.parts[p]
		if q.changeSeq < first { // no message had the changes
			q.changeSeq = max(last, q.changeSeq)
		}
		for changes := range chunkBySize(some, changeSize) {
			parcels = append(parcels, Parcel{Partition: ring.Partition(p), Term: q.ownTerm, Round: q.changeSeq, Changes: changes})
		}
	}
	r.record(parcels...)
}

// replicaRecord returns the record of pl, changes that this node has applied to a replica. ordered is the argument of
// replicaStore.apply.
func (q *partition) replicaRecord(pl *Parcel, ordered bool) Parcel {
	r := *pl
	r.Term, r.Round = q.replicaTerm, q.replicaSeq
	if !ordered {
		r.Changes = slices.Clone(r.Changes)
		for i := range r.Changes {
			r.Changes[i].Replaces = false
		}
	}
	return r
}

// recordReleases records the versions that msg announces.
func (r *recorder) recordReleases(msg *Message) {
	if r.config.Journal != nil {
		r.config.Journal(&Message{Kind: Release, Parts: msg.Parts})
	}
}

// RecordFleet records everything besides buckets. The owner calls it at the beginning of each file of the journal, because
// snapshots have only buckets.
func (n *Core) RecordFleet() {
	n.Journal(&Message{Kind: Beat, SavesVoters: true, Fleet: n.recorder.fleet, Missed: n.recorder.holders})
	var named []Parcel
	for p := range n.parts {
		if v := cmp.Or(n.parts[p].namedVersion, n.restart.named[p]); v.term > 0 {
			named = append(named, Parcel{Partition: ring.Partition(p), Term: v.term, Round: v.round})
		}
		if q := &n.parts[p]; q.watermark.compare(cmp.Or(q.namedVersion, n.restart.named[p])) > 0 {
			named = append(named, Parcel{Partition: ring.Partition(p), Term: q.watermark.term, Round: q.watermark.round, Watermark: true})
		}
	}
	for some := range slices.Chunk(named, maxReleases) {
		n.recorder.recordReleases(&Message{Parts: some})
	}
}

// recordHolders records the other members that count for the majority, and the fleet's identity, if these have changed.
//
// If the whole fleet stops, members that leave before this node keep their partitions, and come back too. So a node that leaves
// takes nobody off its list, unless it has all partitions.
func (n *Core) recordHolders() {
	r := &n.recorder
	basis := holdersBasis{n.roster.Revision(), n.held == len(n.parts), n.fleet}
	if n.Journal == nil || n.rings.table == nil || n.sealed || n.restart.isOn || !n.IsAdmitted() || basis == r.basis {
		return
	}
	runs := slices.DeleteFunc(convertRuns[Run](n.voters.Runs()), func(r Run) bool { return r.ID == n.Self })
	if n.leaving && !basis.holdsAll {
		for _, was := range r.holders {
			if !slices.ContainsFunc(runs, func(r Run) bool { return r.ID == was.ID }) {
				runs = append(runs, was)
			}
		}
	}
	fleet := cmp.Or(n.fleet, r.fleet)
	r.basis = basis
	if fleet != r.fleet || n.restart.hasOlderFiles || !slices.Equal(runs, r.holders) {
		r.holders, r.fleet, n.restart.hasOlderFiles = runs, fleet, false
		n.Journal(&Message{Kind: Beat, SavesVoters: true, Fleet: fleet, Missed: runs})
	}
}
