package core

import (
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

// A changeFeed takes changes from Config.Store for replication, and tracks them until confirmed or requeued.
type changeFeed struct {
	config *Config
	parts  []partition

	changes     []store.Change // buffer for take; empty if it found none
	sorting     []uint64       // buffer for sortByPartition
	scratch     scratch        // reusable message memory
	replicating int            // in-flight Replicate messages from Outbox, including to former members
	prefetcher  prefetcher     // warms the CPU cache
}

// take returns one Tick's changes, sorted by partition.
func (f *changeFeed) take(now bucket.Instant, limit int) []store.Change {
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

// renewScratch reuses message memory if nothing can refer to it.
func (f *changeFeed) renewScratch() {
	if f.config.Encodes && f.replicating == 0 { // Encodes: the caller keeps no message after its reply
		f.scratch.reset()
		return
	}
	f.scratch = scratch{}
}

// sortByPartition returns a stably sorted copy, which messages may retain. It sorts indexes because
// a Change is large.
func (f *changeFeed) sortByPartition(changes []store.Change) []store.Change {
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

// retry requeues changes in the store.
func (f *changeFeed) retry(changes []store.Change) {
	for i := range changes {
		f.config.Store.Requeue(&changes[i])
	}
}

// confirm marks changes as replicated, or as needing no replica.
func (f *changeFeed) confirm(changes []store.Change) {
	for i := range changes {
		f.config.Store.Acknowledge(&changes[i])
	}
}

// countUnconfirmed records msg's changes as in flight, and its sequence number, Round.
func (f *changeFeed) countUnconfirmed(msg *Message) {
	for i := range msg.Parts {
		q := &f.parts[msg.Parts[i].Partition]
		q.replication.edit().advanceTo(msg.Round)
		if len(msg.Parts[i].Changes) > 0 {
			q.replication.edit().onChangesSent()
		}
	}
}

// onDone undoes countUnconfirmed. r may be nil.
func (f *changeFeed) onDone(msg *Message, r *Reply) {
	isKept := r.confirmsAll()
	for i := range msg.Parts {
		f.prefetcher.load(&f.parts[msg.Parts[i].Partition])
	}
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		if q := &f.parts[pl.Partition]; len(pl.Changes) > 0 && pl.Term == q.ownTerm {
			q.replication.update((*replication).onChangesDone)
			if !isKept { // a former holder does not resend lost changes
				q.frozen().update((*frozenCopy).divergeFromHeir)
			}
		}
	}
}
