package store

import (
	"math/bits"
	"slices"
	"sync/atomic"
)

// A changeTracker lists the records that Store.Changes has yet to return.
type changeTracker struct {
	table *table

	enabled        atomic.Bool
	mayHaveChanges atomic.Bool  // lets an idle node skip locking the shards
	changedShards  shardSet     // may have changes; each bit is written under its shard's lock
	changed        []logOffsets // per shard; guarded by the shard's mu
	wake           func()       // see Store.OnChange; may be nil

	deferred []map[shardKey]bool // see Store.DeferChanges; guarded by the shard's mu
}

// logOffsets lists a shard's changed records in marking order. Each, live or dead, appears at most
// once, so the log bounds its length.
type logOffsets []uint32

// A shardSet has a bit for each shard. It is safe for concurrent use.
type shardSet []atomic.Uint64

func (b shardSet) has(i int) bool { return b[i/64].Load()&(1<<(i%64)) != 0 }

// gapAt returns how many consecutive shards from i on are not in b. It counts only to the end of i's word.
func (b shardSet) gapAt(i int) int {
	return min(bits.TrailingZeros64(b[i/64].Load()>>(i%64)), 64-i%64)
}

func (b shardSet) remove(i int) { b[i/64].And(^(uint64(1) << (i % 64))) }

func (b shardSet) add(i int) {
	if !b.has(i) {
		b[i/64].Or(1 << (i % 64))
	}
}

func (ct *changeTracker) isOn() bool { return ct.enabled.Load() }

func (ct *changeTracker) switchTo(on bool) (wasOn bool) { return ct.enabled.Swap(on) }

// beginPass reports whether a shard may have changes. If so, the caller drains all announced
// shards, or calls interruptPass.
func (ct *changeTracker) beginPass() bool { return ct.isOn() && ct.mayHaveChanges.Swap(false) }

func (ct *changeTracker) interruptPass() { ct.requestPass() }

func (ct *changeTracker) requestPass() {
	// The load avoids cache line contention.
	if !ct.mayHaveChanges.Load() && !ct.mayHaveChanges.Swap(true) && ct.wake != nil {
		ct.wake()
	}
}

// announce makes the next Changes visit shard i. The caller holds the shard lock, so a running
// Changes that passed the shard has already cleared the flag.
func (ct *changeTracker) announce(i int) {
	ct.changedShards.add(i)
	ct.requestPass()
}

// The methods below require the shard lock.

func (ct *changeTracker) isTracking(part int) bool { return ct.isOn() && !ct.table.isFrozen(part) }

func (ct *changeTracker) isDeferred(i int, key shardKey) bool { return ct.deferred[i][key] }

func (ct *changeTracker) markChanged(part int, r *record, marks uint32) {
	if !ct.isTracking(part) {
		return
	}
	r.bits |= marks
	if r.bits&changed == 0 {
		ct.listChanged(ct.table.shardIndex(part), r)
	}
}

func (ct *changeTracker) listChanged(i int, r *record) {
	r.bits |= changed
	ct.changed[i] = append(ct.changed[i], ct.table.shards[i].offsetOf(r))
	ct.announce(i)
}

func (ct *changeTracker) unlistRecord(i int, r *record) {
	if at := slices.Index(ct.changed[i], ct.table.shards[i].offsetOf(r)); at >= 0 {
		ct.changed[i] = slices.Delete(ct.changed[i], at, at+1)
		r.clearMarks()
	}
}

// relistChanged rebuilds the list after records moved.
func (ct *changeTracker) relistChanged(i int) {
	sh := &ct.table.shards[i]
	if ct.changed[i] == nil {
		return
	}
	listed := ct.changed[i][:0] // this has enough room, because no record was marked meanwhile
	sh.each(func(r *record) {
		if r.bits&changed != 0 {
			listed = append(listed, sh.offsetOf(r))
		}
	})
	ct.changed[i] = listed
	if len(listed) == 0 {
		ct.changed[i] = nil
	}
}

// unlistPartition clears the marks of partition part's records, and reports whether the list became shorter.
func (ct *changeTracker) unlistPartition(part int) bool {
	i := ct.table.shardIndex(part)
	listed := len(ct.changed[i])
	sh, number := ct.table.shardOf(part), ct.table.numberOf(part)
	ct.changed[i] = slices.DeleteFunc(ct.changed[i], func(at uint32) bool {
		r := sh.record(at)
		if r.tag != 0 && tagPartition(r.tag, ct.table.width) != number {
			return false
		}
		r.clearMarks()
		return true
	})
	return len(ct.changed[i]) < listed
}

// clearShard clears the marks of all records of shard i.
func (ct *changeTracker) clearShard(i int) {
	for _, at := range ct.changed[i] {
		ct.table.shards[i].record(at).clearMarks()
	}
	ct.changed[i] = nil
}

// drain unlists the records of shard i, the oldest change first, until the function visit returns
// false. That function clears the marks of its record. Deferred records stay listed.
func (ct *changeTracker) drain(i int, visit func(r *record) bool) {
	ct.changedShards.remove(i)
	listed, seen, kept := ct.changed[i], 0, 0
	for hasRoom := true; hasRoom && seen < len(listed); seen++ {
		switch r := ct.table.shards[i].record(listed[seen]); {
		case r.tag == 0:
			r.clearMarks()
		case len(ct.deferred[i]) > 0 && ct.isDeferred(i, ct.table.shardKey(r)):
			listed[kept] = listed[seen]
			kept++
		default:
			hasRoom = visit(r)
		}
	}
	if ct.changed[i] = slices.Delete(listed, kept, seen); len(ct.changed[i]) > 0 {
		ct.announce(i)
	}
}
