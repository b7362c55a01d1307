package bucket

import (
	"math/bits"
	"slices"
	"sync"
	"unsafe"

	"github.com/noriahq/noria/bucket/limit"
)

// A shard has the buckets of some neighbouring partitions under one lock. An index finds them: an open-addressing table
// with linear probing, whose entries point into a log of records. Neither contains pointers, so the garbage collector
// never scans them. A decision reads the shard, one cache line of the index, and one or two cache lines of the record.
// Storing the records in the table itself would not save a cache line, and would make the table four times as large. A
// shard has 1/1,024 of a node's keys, so even work on all its keys takes little time, and does not block checks on
// other shards.
//
// It fits into one cache line.
type shard struct {
	mu     sync.Mutex
	index  []entry  // its length comes from indexSize; guarded by mu, like the fields below
	log    []uint64 // all records, some of them dead
	used   uint32   // entries in use
	takes  uint16   // counts takes, to sample the top keys; wraps
	frozen uint16   // a bit for each partition that is not held here, by its number
}

// maxWidth is the maximum number of bits for a partition's number in its shard.
const maxWidth = 4

// An entry of the index has the place of a key's record in the log. It is free if its tag is 0.
type entry struct {
	tag uint32 // bits of the key's hash, the number of the partition in the shard, and waiverBits zeros
	at  uint32
}

// A record has the bucket of one key. The bytes of the key follow it.
type record struct {
	bucket limit.Bucket
	tag    uint32 // that of its entry, with a rough waiver in the lowest waiverBits; 0 if it is dead
	bits   uint32 // from the lowest bit: the number of its plan in Store.plans, marks, and the length of the key
}

// The marks of a record.
const (
	changed   uint32 = maxPlans      // its place is in changeTracker.changed
	lowered   uint32 = maxPlans << 1 // its debt was lowered other than by refill, after it was last marked as changed
	hasExtras uint32 = maxPlans << 2 // it is in Store.extras
)

// lengthUnit is the value of the lowest bit of the key's length in record.bits. The bits from there on hold MaxKey.
const lengthUnit = maxPlans << 3

const (
	wordSize   = 8 // bytes
	recordSize = int(unsafe.Sizeof(record{})) / wordSize
)

// words returns the size, in words, of a record whose key has the given length in bytes.
func words(length int) int { return recordSize + (length+wordSize-1)/wordSize }

// record returns the record at a place in the log. It is valid until the log grows, or until the shard is unlocked.
func (sh *shard) record(at uint32) *record { return (*record)(unsafe.Pointer(&sh.log[at])) }

// size returns the size of r in words.
func (r *record) size() int { return words(int(r.bits / lengthUnit)) }

// placeOf returns the place of r in the log.
func (sh *shard) placeOf(r *record) uint32 {
	return uint32((uintptr(unsafe.Pointer(r)) - uintptr(unsafe.Pointer(&sh.log[0]))) / wordSize)
}

// plan returns the number of r's plan in Store.plans.
func (r *record) plan() planNumber { return r.bits & (maxPlans - 1) }

// clearMarks clears the marks of r for Changes.
func (r *record) clearMarks() { r.bits &^= changed | lowered }

// entryTag returns the tag of r's entry in the index.
func (r *record) entryTag() uint32 { return r.tag &^ waiverMask }

// key returns r's key as a view into the log. It is valid as long as r.
func (r *record) key() string {
	return unsafe.String((*byte)(unsafe.Add(unsafe.Pointer(r), unsafe.Sizeof(*r))), int(r.bits/lengthUnit))
}

// find returns the record of key, or nil.
func (sh *shard) find(tag uint32, key string) *record {
	n := len(sh.index)
	if n == 0 {
		return nil
	}
	for i := startOf(tag, n); ; {
		e := &sh.index[i]
		if e.tag == tag {
			if r := sh.record(e.at); r.key() == key {
				return r
			}
		}
		if e.tag == 0 {
			return nil
		}
		i++
		if i == n {
			i = 0
		}
	}
}

// add adds a record for key, which must have none. All other records may move. The record takes over the caller's
// reference to the plan.
func (sh *shard) add(tag uint32, key string, plan planNumber) *record {
	size := words(len(key))
	sh.makeRoom(size)
	if (int(sh.used)+1)*2 > len(sh.index) {
		sh.reindex(int(sh.used) + 1)
	}
	at := uint32(len(sh.log))
	sh.log = sh.log[:len(sh.log)+size]
	r := sh.record(at)
	*r = record{tag: tag, bits: plan | uint32(len(key))*lengthUnit}
	copy(unsafe.Slice(unsafe.StringData(r.key()), len(key)), key)
	sh.addEntry(tag, at)
	sh.used++
	return r
}

// remove marks r as dead. It stays in the log until the next rebuild.
func (sh *shard) remove(r *record) {
	i := startOf(r.entryTag(), len(sh.index))
	for sh.index[i].tag != r.entryTag() || sh.record(sh.index[i].at) != r {
		i++
		if i == len(sh.index) {
			i = 0
		}
	}
	sh.removeEntry(i)
	sh.used--
	r.tag = 0
}

// each calls the function do with every record, in the order of the log. That function must not add records.
func (sh *shard) each(do func(r *record)) {
	for at := 0; at < len(sh.log); {
		r := sh.record(uint32(at))
		at += r.size()
		if r.tag != 0 {
			do(r)
		}
	}
}

// liveWords returns how many words of the log are in use.
func (sh *shard) liveWords() int {
	live := 0
	sh.each(func(r *record) { live += r.size() })
	return live
}

// makeRoom makes room for the given number of additional words in the log. If a third of the log consists of dead
// records, it removes them, and otherwise it extends the log. It reports whether records have moved.
func (sh *shard) makeRoom(size int) (moved bool) {
	if len(sh.log)+size <= cap(sh.log) {
		return false
	}
	live := sh.liveWords()
	if live <= len(sh.log)/3*2 {
		sh.rebuild(live+live/4+size, func(*record) bool { return true })
		return true
	}
	sh.log = slices.Grow(sh.log, size)
	return false
}

// rebuild creates a new log with the records for which the function keep returns true, and with room for at least the
// given number of words. It also creates an index of the right size.
func (sh *shard) rebuild(size int, keep func(*record) bool) {
	old := shard{log: sh.log}
	sh.index, sh.log, sh.used = nil, nil, 0
	if size > 0 {
		sh.log = make([]uint64, 0, size)
	}
	old.each(func(r *record) {
		if keep(r) {
			sh.log = append(sh.log, unsafe.Slice((*uint64)(unsafe.Pointer(r)), r.size())...)
			sh.used++
		}
	})
	if sh.used == 0 {
		return
	}
	sh.index = make([]entry, indexSize(int(sh.used)))
	for at := 0; at < len(sh.log); {
		r := sh.record(uint32(at))
		sh.addEntry(r.entryTag(), uint32(at))
		at += r.size()
	}
}

// count returns how many records the partition with that number has. It reads the whole index.
func (sh *shard) count(partition uint32, width int) (records int) {
	for _, e := range sh.index {
		if numberIn(e.tag, width) == partition && e.tag != 0 {
			records++
		}
	}
	return records
}

// recordsOf returns the records of the partition with that number. It reads the whole index.
func (sh *shard) recordsOf(partition uint32, width int) []*record {
	var records []*record
	for _, e := range sh.index {
		if numberIn(e.tag, width) == partition && e.tag != 0 {
			records = append(records, sh.record(e.at))
		}
	}
	return records
}

// firstIndex is the size of a shard's first index. At most half of the entries are used, so most keys are found with
// one probe. If 7 of 8 were used, a decision would take 10% longer, and each key would need 5 bytes less.
const firstIndex = 8

// tagOf returns the tag of a key's entry. It consists of bits of the key's hash, and of the partition's number in the
// shard, in width bits. The lowest waiverBits are 0.
//
// The hash comes first, because the upper bits choose the entry. A node of a fleet has only some partitions of a shard.
// If each partition had its own range of the index, these ranges would overflow, and a search would take hundreds of probes.
func tagOf(partition uint32, width int, hash uint64) uint32 {
	return (max(uint32(hash>>(32+waiverBits))>>width, 1)<<width | partition) << waiverBits
}

// numberIn returns the number of the partition in a tag.
func numberIn(tag uint32, width int) uint32 { return tag >> waiverBits & (1<<width - 1) }

// isFrozen reports whether the partition with that number is not held here.
func (sh *shard) isFrozen(partition uint32) bool {
	return sh.frozen&(1<<(partition%(1<<maxWidth))) != 0
}

// startOf returns the index at which the search for tag begins, among n entries (multiply-shift, Lemire,
// arXiv:1805.10941).
func startOf(tag uint32, n int) int { return int(uint64(tag) * uint64(n) >> 32) }

// addEntry stores the place of a record in the first free entry for its tag.
func (sh *shard) addEntry(tag, at uint32) {
	n := len(sh.index)
	for i := startOf(tag, n); ; {
		if sh.index[i].tag == 0 {
			sh.index[i] = entry{tag, at}
			return
		}
		i++
		if i == n {
			i = 0
		}
	}
}

// removeEntry frees the entry at the index hole. It moves entries after the hole back if a search would otherwise miss
// them.
func (sh *shard) removeEntry(hole int) {
	n := len(sh.index)
	for i := hole; ; {
		i++
		if i == n {
			i = 0
		}
		e := sh.index[i]
		if e.tag == 0 {
			break
		}
		if from := startOf(e.tag, n); (i-from+n)%n >= (i-hole+n)%n {
			sh.index[hole] = e
			hole = i
		}
	}
	sh.index[hole] = entry{}
}

// reindex creates an index with room for the given number of keys, and moves all entries to it.
func (sh *shard) reindex(keys int) {
	old := sh.index
	sh.index = make([]entry, indexSize(keys))
	for _, e := range old {
		if e.tag != 0 {
			sh.addEntry(e.tag, e.at)
		}
	}
}

// indexSize returns the smallest of 8, 12, 16, 24, 32, 48, ... that is at least twice the number of keys. These sizes
// fit the allocator's size classes.
func indexSize(keys int) int {
	need := 2 * keys
	if need <= firstIndex {
		return firstIndex
	}
	n := 1 << bits.Len(uint(need-1))
	if three := n / 4 * 3; need <= three {
		return three
	}
	return n
}
