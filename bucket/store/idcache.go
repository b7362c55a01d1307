package store

import (
	"strings"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
)

// An idCache deduplicates requests by ID. It caches only charged requests, so denied ones can be
// retried. It is bounded by size and age, and drops the oldest first. The IDs of NewCostID, which
// report incurred costs, have their own bound, so they cannot displace others.
type idCache struct {
	mu      sync.Mutex
	age     time.Duration
	seqs    map[idKey]uint64 // position in the idRing; guarded by mu, like the fields below
	plain   idRing
	costs   idRing // for the IDs of NewCostID
	changes idChanges

	syncKeys map[int]map[string]string // by unserved partition, the result of findSyncKeys
}

// An idRing is a ring buffer of entries, addressed by sequence number.
type idRing struct {
	maxLen int
	last   map[int]uint64 // newest entry of each partition
	ring   []idEntry
	head   uint64
	tail   uint64
}

type idKey struct {
	part    int
	id, key string
}

// An idEntry is a cached decision. A removed entry keeps its position and link.
type idEntry struct {
	k        idKey
	decision bucket.Decision
	at       bucket.Instant
	prev     uint64 // the partition's previous entry; none if below head, or not below this entry
	removed  bool
	isSync   bool // its request had needsConfirmation, here or at a former holder
}

func (m *idCache) init(most int, age time.Duration) {
	m.age, m.seqs, m.syncKeys = age, make(map[idKey]uint64), make(map[int]map[string]string)
	m.plain = idRing{maxLen: most, last: make(map[int]uint64)}
	m.costs = idRing{maxLen: max(most/costIDShare, 1), last: make(map[int]uint64)}
	m.changes.init()
}

func (m *idCache) ringFor(id string) *idRing {
	if isCostID(id) {
		return &m.costs
	}
	return &m.plain
}

// findEntry requires m.mu.
func (m *idCache) findEntry(now bucket.Instant, k idKey) *idEntry {
	seq, ok := m.seqs[k]
	if !ok {
		return nil
	}
	c := m.ringFor(k.id).entryAt(seq)
	if now.Sub(c.at) > m.age {
		return nil
	}
	return c
}

func (m *idCache) lookup(now bucket.Instant, part int, r *bucket.Request) (bucket.Decision, bool) {
	if r.ID == "" {
		return bucket.Decision{}, false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.findEntry(now, idKey{part, r.ID, r.Key})
	if c == nil {
		return bucket.Decision{}, false
	}
	return c.decision, true
}

func (m *idCache) remember(now bucket.Instant, part int, r *bucket.Request, d *bucket.Decision) {
	if r.ID == "" || r.Cost == 0 {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.rememberAt(now, now, idKey{part, r.ID, r.Key}, d, needsConfirmation(r))
}

// rememberAt caches d, made at the given time, unless k is cached. It and the methods below, except
// forget, require m.mu.
func (m *idCache) rememberAt(now, at bucket.Instant, k idKey, d *bucket.Decision, isSync bool) {
	if m.findEntry(now, k) != nil {
		return
	}
	m.remove(k)
	m.dropOld(now, m.ringFor(k.id))
	k.id, k.key = strings.Clone(k.id), strings.Clone(k.key)
	m.seqs[k] = m.ringFor(k.id).push(idEntry{k: k, decision: *d, at: at, isSync: isSync})
}

func (m *idCache) count(now bucket.Instant, part int) (n int) {
	for _, r := range []*idRing{&m.plain, &m.costs} {
		r.each(part, func(c *idEntry) {
			if now.Sub(c.at) <= m.age {
				n++
			}
		})
	}
	return n
}

// dropOld removes expired entries, and the oldest if r is full.
func (m *idCache) dropOld(now bucket.Instant, r *idRing) {
	for r.head < r.tail {
		first := r.entryAt(r.head)
		if !first.removed && int(r.tail-r.head) < r.maxLen && now.Sub(first.at) <= m.age {
			return
		}
		if !first.removed {
			delete(m.seqs, first.k)
		}
		if r.last[first.k.part] == r.head {
			delete(r.last, first.k.part)
		}
		*first = idEntry{}
		r.head++
	}
}

func (m *idCache) forget(part int, id, key string) {
	if id == "" {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.remove(idKey{part, id, key})
}

func (m *idCache) remove(k idKey) {
	seq, ok := m.seqs[k]
	if !ok {
		return
	}
	delete(m.seqs, k)
	c := m.ringFor(k.id).entryAt(seq)
	*c = idEntry{k: idKey{part: k.part}, prev: c.prev, removed: true}
}

// entryAt requires seq to be between r.head and r.tail.
func (r *idRing) entryAt(seq uint64) *idEntry { return &r.ring[seq%uint64(len(r.ring))] }

// push returns c's sequence number.
func (r *idRing) push(c idEntry) uint64 {
	if int(r.tail-r.head) == len(r.ring) {
		grown := make([]idEntry, min(r.maxLen, max(64, 2*len(r.ring))))
		for seq := r.head; seq < r.tail; seq++ {
			grown[seq%uint64(len(grown))] = *r.entryAt(seq)
		}
		r.ring = grown
	}
	before, ok := r.last[c.k.part]
	if !ok {
		before = r.tail
	}
	c.prev = before
	r.last[c.k.part] = r.tail
	*r.entryAt(r.tail) = c
	r.tail++
	return r.tail - 1
}

// each visits a partition's entries, newest first.
func (r *idRing) each(part int, do func(c *idEntry)) {
	seq, ok := r.last[part]
	for ok && seq >= r.head {
		c := r.entryAt(seq)
		seq, ok = c.prev, c.prev < seq
		if !c.removed {
			do(c)
		}
	}
}
