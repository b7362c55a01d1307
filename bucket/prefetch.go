package bucket

import "unsafe"

// A Prefetcher loads the buckets of many keys into the processor's cache. A caller adds all keys and calls Flush before
// it uses the first, so that it waits for their memory once and not once for each key. A Prefetcher changes nothing,
// takes no lock, and accepts any arguments. It is for one goroutine.
type Prefetcher struct {
	store *Store
	count int
	keys  [prefetchKeys]struct{ shard, tag uint32 }
}

// prefetchKeys is the number of keys whose index entries are loaded before the first of their records is.
const prefetchKeys = 64

// Prefetcher returns an empty Prefetcher for s.
func (s *Store) Prefetcher() Prefetcher { return Prefetcher{store: s} }

// Add starts to load the index entry of key, which is in partition part, and the lock of its shard.
func (p *Prefetcher) Add(part int, key string) {
	s := p.store
	if !s.hasPartition(part) {
		return
	}
	i, tag := part>>s.width, s.tagFor(part, key)
	g := s.guides[i].Load()
	if g == nil {
		return
	}
	fetchEntry(g, tag)
	fetchLine(unsafe.Pointer(&s.shards[i]))
	p.keys[p.count].shard, p.keys[p.count].tag = uint32(i), tag
	if p.count++; p.count == len(p.keys) {
		p.Flush()
	}
}

// Flush starts to load the buckets of the keys that were added, and empties p.
func (p *Prefetcher) Flush() {
	s := p.store
	for _, k := range p.keys[:p.count] {
		fetch(s.guides[k.shard].Load(), k.tag)
		fetchList(&s.changed[k.shard])
	}
	p.count = 0
}

// prefetchChanged starts to load the changed records of shard i, for a call of shardChanges that follows soon.
func (s *Store) prefetchChanged(i int) {
	sh := &s.shards[i]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	listed := s.changed[i]
	for _, at := range listed[:min(len(listed), prefetchKeys)] {
		fetchRecord(sh.record(at))
	}
}
