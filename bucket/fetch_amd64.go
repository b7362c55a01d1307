//go:build !purego

package bucket

import "unsafe"

// fetch prefetches the cache line of tag's bucket for writing. It reads only the two index entries with which the search
// for tag begins, and does nothing if they have other tags. It does not wait and changes nothing.
//
// The shard's lock and the bucket are in two cache lines, and usually another core was the last to write to both.
// Without fetch, the processor loads them one after the other, and the second one twice: first for reading, then for
// writing. If two distant cores take turns on 10,000 keys, a check takes 138 ns with fetch and 168 ns without it.
// With two cores that are close to each other, these times are 58 and 62 ns. With a single core, fetch makes a check
// 4 ns slower. BenchmarkTake with keys=10000 measures this, with -cpu=2 or -cpu=1, and with the call of fetch or
// without it.
//
// The index may change meanwhile. In Go that would be a data race, so fetch is written in assembly.
//
//go:noescape
func fetch(from *guide, tag uint32)

// fetchEntry prefetches the index entry at which the search for tag begins. The guide must not be nil.
//
//go:noescape
func fetchEntry(from *guide, tag uint32)

// fetchRecord prefetches r and the start of its key.
//
//go:noescape
func fetchRecord(r *record)

// fetchList prefetches the start of l for writing. Another goroutine may change l meanwhile.
//
//go:noescape
func fetchList(l *places)

// fetchLine prefetches the cache line at an address for writing.
//
//go:noescape
func fetchLine(at unsafe.Pointer)
