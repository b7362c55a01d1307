package store

import (
	"math/bits"
	"slices"
	"sync"
	"unsafe"

	"github.com/noriahq/noria/bucket"
)

// This file is the memory layout of buckets.

// A shard stores the buckets of adjacent partitions under one lock. A linear-probing index points
// into a log of records. Neither has pointers, so the garbage collector skips them. A decision
// reads one cache line for the shard, one of the index, and one or two of the record. Inlining
// records would save none and quadruple the index. A shard has 1/1,024 of a node's keys, so even a
// full scan is brief.
type shard struct {
	mu     sync.Mutex
	index  []entry  // its length comes from indexSize; guarded by mu, like the fields below
	log    []uint64 // all records, some of them dead
	used   uint32   // entries in use
	takes  uint16   // counts takes, to sample the top keys; wraps
	frozen uint16   // bit set of partitions not held here
}

// maxWidth is the maximum number of bits for a partition's number in its shard.
const maxWidth = 4

// An entry is a record's offset in the log. Tag 0 means free.
type entry struct {
	tag uint32 // see tagOf
	at  uint32
}

// A record is a bucket, followed by its key's bytes.
type record struct {
	bucket bucket.Bucket
	tag    uint32 // 0 if dead; waiver.go uses the lowest waiverBits
	bits   uint32 // from the lowest bit: plan number, marks, key length
}

// The marks of a record.
const (
	changed   uint32 = maxPlans      // listed in changeTracker.changed
	lowered   uint32 = maxPlans << 1 // gained tokens other than by refill since its last Change: see Change.Replaces
	hasExtras uint32 = maxPlans << 2 // it is in Store.extras
)

// lengthUnit is the lowest bit of the key length in record.bits. The field fits MaxKey.
const lengthUnit = maxPlans << 3

const (
	wordSize   = 8 // bytes
	recordSize = int(unsafe.Sizeof(record{})) / wordSize
)

func recordWords(length int) int { return recordSize + (length+wordSize-1)/wordSize }

// record returns a pointer that is valid until the log grows or the shard is unlocked.
func (sh *shard) record(at uint32) *record { return (*record)(unsafe.Pointer(&sh.log[at])) }

func (r *record) size() int { return recordWords(int(r.bits / lengthUnit)) }

func (sh *shard) offsetOf(r *record) uint32 {
	return uint32((uintptr(unsafe.Pointer(r)) - uintptr(unsafe.Pointer(&sh.log[0]))) / wordSize)
}

func (r *record) plan() planNumber { return r.bits & (maxPlans - 1) }

func (r *record) clearMarks() { r.bits &^= changed | lowered }

func (r *record) entryTag() uint32 { return r.tag &^ waiverMask }

// key returns r's key as a view into the log. It is valid as long as r.
func (r *record) key() string {
	return unsafe.String((*byte)(unsafe.Add(unsafe.Pointer(r), unsafe.Sizeof(*r))), int(r.bits/lengthUnit))
}

func (sh *shard) find(tag uint32, key string) *record {
	n := len(sh.index)
	if n == 0 {
		return nil
	}
	for i := probeStart(tag, n); ; {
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

// add adds a new key, taking over the caller's plan reference. Other records may move.
func (sh *shard) add(tag uint32, key string, plan planNumber) *record {
	size := recordWords(len(key))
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
	i := probeStart(r.entryTag(), len(sh.index))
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

// each visits records in log order. do must not add any.
func (sh *shard) each(do func(r *record)) {
	for at := 0; at < len(sh.log); {
		r := sh.record(uint32(at))
		at += r.size()
		if r.tag != 0 {
			do(r)
		}
	}
}

func (sh *shard) liveWords() int {
	live := 0
	sh.each(func(r *record) { live += r.size() })
	return live
}

// makeRoom makes room for size words, compacting the log if a third is dead and growing it otherwise.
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

// rebuild recreates the log and index from the kept records, with capacity for at least size words.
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

// count scans the whole index.
func (sh *shard) count(partition uint32, width int) (records int) {
	for _, e := range sh.index {
		if tagPartition(e.tag, width) == partition && e.tag != 0 {
			records++
		}
	}
	return records
}

// recordsOf scans the whole index.
func (sh *shard) recordsOf(partition uint32, width int) []*record {
	var records []*record
	for _, e := range sh.index {
		if tagPartition(e.tag, width) == partition && e.tag != 0 {
			records = append(records, sh.record(e.at))
		}
	}
	return records
}

// minIndexSize is the initial index size. The load factor is at most 1/2, so most lookups take one
// probe. 7/8 would save 5 bytes per key, but slow decisions by 10%.
const minIndexSize = 8

// tagOf returns a tag, by which the index finds a record. It packs bits of the key's hash, the
// partition number in width bits, and waiverBits zeros.
//
// The hash comes first, because the upper bits select the entry. A node holds only some of a
// shard's partitions, so per-partition index ranges would overflow and cost hundreds of probes.
func tagOf(partition uint32, width int, hash uint64) uint32 {
	return (max(uint32(hash>>(32+waiverBits))>>width, 1)<<width | partition) << waiverBits
}

func tagPartition(tag uint32, width int) uint32 { return tag >> waiverBits & (1<<width - 1) }

func (sh *shard) isFrozen(partition uint32) bool {
	return sh.frozen&(1<<(partition%(1<<maxWidth))) != 0
}

// probeStart maps tag to one of n entries (multiply-shift, Lemire, arXiv:1805.10941).
func probeStart(tag uint32, n int) int { return int(uint64(tag) * uint64(n) >> 32) }

func (sh *shard) addEntry(tag, at uint32) {
	n := len(sh.index)
	for i := probeStart(tag, n); ; {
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

// removeEntry uses backward-shift deletion.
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
		if from := probeStart(e.tag, n); (i-from+n)%n >= (i-hole+n)%n {
			sh.index[hole] = e
			hole = i
		}
	}
	sh.index[hole] = entry{}
}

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
	if need <= minIndexSize {
		return minIndexSize
	}
	n := 1 << bits.Len(uint(need-1))
	if three := n / 4 * 3; need <= three {
		return three
	}
	return n
}
