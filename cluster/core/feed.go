package core

import (
	"slices"

	"github.com/noriahq/noria/bucket"
)

// A changeFeed takes changes from Config.Store for replication, and tracks them until they are confirmed or put back.
type changeFeed struct {
	config *Config
	parts  []partition

	changes     []bucket.Change // buffer of take; empty if the last call found none
	sorting     []uint64        // buffer of sortByPartition
	scratch     scratch         // memory of the messages with changes
	replicating int             // the messages of the kind Replicate from Outbox that are not done, also those to former members
	prefetcher  prefetcher
}

// take returns the changes for one Tick, sorted by partition. It passes limit to bucket.Store.Changes.
func (f *changeFeed) take(now bucket.Instant, limit int) []bucket.Change {
	f.renewScratch()
	f.changes = f.config.Store.Changes(now, limit, f.changes[:0])
	if len(f.changes) == 0 {
		f.changes, f.sorting, f.scratch = nil, nil, scratch{} // an idle node keeps no buffers
		return nil
	}
	all := f.sortByPartition(f.changes)
	clear(f.changes)
	for i := range all {
		f.prefetcher.load(&f.parts[all[i].Partition])
	}
	return all
}

// renewScratch prepares f.scratch for the messages of a Tick. It reuses the memory of earlier messages if nothing can
// refer to them.
func (f *changeFeed) renewScratch() {
	if f.config.Encodes && f.replicating == 0 {
		f.scratch.reset()
		return
	}
	f.scratch = scratch{}
}

// sortByPartition returns a sorted copy of changes, which messages may keep. The changes of one partition keep their order. It
// sorts numbers instead of changes, because a Change is large and expensive to move.
func (f *changeFeed) sortByPartition(changes []bucket.Change) []bucket.Change {
	f.sorting = f.sorting[:0]
	for i := range changes {
		f.sorting = append(f.sorting, uint64(changes[i].Partition)<<32|uint64(i))
	}
	slices.Sort(f.sorting)
	sorted := f.scratch.changes.take(len(changes))
	for i, from := range f.sorting {
		sorted[i] = changes[uint32(from)]
	}
	return sorted
}

// retry makes the store report the given changes again later.
func (f *changeFeed) retry(changes []bucket.Change) {
	for i := range changes {
		f.config.Store.Retell(&changes[i])
	}
}

// confirm reports to the store that the changes are replicated, or that there is no heir.
func (f *changeFeed) confirm(changes []bucket.Change) {
	for i := range changes {
		f.config.Store.Arrived(&changes[i])
	}
}

// countUnconfirmed records that msg, which this node sends as a holder, has changes that the heir has not confirmed yet.
func (f *changeFeed) countUnconfirmed(msg *Message) {
	for i := range msg.Parts {
		q := &f.parts[msg.Parts[i].Partition]
		q.changeSeq = msg.Round
		if len(msg.Parts[i].Changes) > 0 {
			q.unconfirmed++
		}
	}
}

// onDone undoes countUnconfirmed for msg. r is the reply, nil if there was none.
func (f *changeFeed) onDone(msg *Message, r *Reply) {
	isKept := r != nil && r.Known && len(r.Over) == 0
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		if q := &f.parts[pl.Partition]; len(pl.Changes) > 0 && pl.Term == q.ownTerm {
			q.unconfirmed--
			q.heirHadAll = q.heirHadAll && isKept // a holder sends lost changes again, but a former holder does not
		}
	}
}
