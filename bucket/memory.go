package bucket

import (
	"strings"
	"sync"
	"time"
)

// An idMemory remembers the decisions on requests with an ID, so that a repeated request is charged
// only once. It remembers only requests that were charged: a denied request may be sent again with
// its ID, and then be allowed. The number and the age of IDs are limited, and the oldest are
// dropped first. The IDs of NewCostID have a limit of their own, so they do not displace others.
type idMemory struct {
	mu      sync.Mutex
	age     time.Duration
	seqs    map[memoKey]uint64 // sequence number of each memo in its roll; guarded by mu, like the fields below
	plain   roll
	costs   roll      // for the IDs of NewCostID
	changes idChanges // guarded by mu
}

// A roll has memos in order of age. Each memo has a sequence number.
type roll struct {
	most int
	last map[int]uint64 // the last sequence number of each partition with memos
	ring []memo         // the memos from head to tail, each at its sequence number modulo the length
	head uint64
	tail uint64
}

type memoKey struct {
	part    int
	id, key string
}

// A memo is the remembered decision for one ID and key. A removed memo keeps its place, and its
// link to the previous memo of the partition.
type memo struct {
	k        memoKey
	decision Decision
	at       Instant
	before   uint64 // sequence number of the partition's previous memo; none if it is below roll.head, or not below this memo's
	gone     bool
}

func (m *idMemory) init(most int, age time.Duration) {
	m.age, m.seqs = age, make(map[memoKey]uint64)
	m.plain = roll{most: most, last: make(map[int]uint64)}
	m.costs = roll{most: max(most/CostIDShare, 1), last: make(map[int]uint64)}
	m.changes.init()
}

// rollOf returns the roll for id.
func (m *idMemory) rollOf(id string) *roll {
	if isCostID(id) {
		return &m.costs
	}
	return &m.plain
}

// findMemo returns the memo of k, or nil. The caller has locked m.
func (m *idMemory) findMemo(now Instant, k memoKey) *memo {
	seq, ok := m.seqs[k]
	if !ok {
		return nil
	}
	c := m.rollOf(k.id).memo(seq)
	if now.Sub(c.at) > m.age {
		return nil
	}
	return c
}

// recall returns the decision on a request with the ID and key of r, if m remembers one.
func (m *idMemory) recall(now Instant, part int, r *Request) (Decision, bool) {
	if r.ID == "" {
		return Decision{}, false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.findMemo(now, memoKey{part, r.ID, r.Key})
	if c == nil {
		return Decision{}, false
	}
	return c.decision, true
}

// remember records the decision d on r, if r has an ID and asked for tokens.
func (m *idMemory) remember(now Instant, part int, r *Request, d *Decision) {
	if r.ID == "" || r.Cost == 0 {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.rememberAt(now, now, memoKey{part, r.ID, r.Key}, d)
}

// rememberAt records the decision d on k with the time when it was made, unless m already has a
// decision on k. This method and all methods below, except forget, require that the caller has
// locked m.
func (m *idMemory) rememberAt(now, at Instant, k memoKey, d *Decision) {
	if m.findMemo(now, k) != nil {
		return
	}
	m.remove(k)
	m.dropOld(now, m.rollOf(k.id))
	k.id, k.key = strings.Clone(k.id), strings.Clone(k.key)
	m.seqs[k] = m.rollOf(k.id).push(memo{k: k, decision: *d, at: at})
}

// count returns how many IDs of a partition are remembered.
func (m *idMemory) count(now Instant, part int) (n int) {
	for _, r := range []*roll{&m.plain, &m.costs} {
		r.each(part, func(c *memo) {
			if now.Sub(c.at) <= m.age {
				n++
			}
		})
	}
	return n
}

// dropOld removes the memos of r that are too old, and the oldest one if r is full.
func (m *idMemory) dropOld(now Instant, r *roll) {
	for r.head < r.tail {
		first := r.memo(r.head)
		if !first.gone && int(r.tail-r.head) < r.most && now.Sub(first.at) <= m.age {
			return
		}
		if !first.gone {
			delete(m.seqs, first.k)
		}
		if r.last[first.k.part] == r.head {
			delete(r.last, first.k.part)
		}
		*first = memo{}
		r.head++
	}
}

// forget makes id usable again for key.
func (m *idMemory) forget(part int, id, key string) {
	if id == "" {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.remove(memoKey{part, id, key})
}

// remove removes the memo of k.
func (m *idMemory) remove(k memoKey) {
	seq, ok := m.seqs[k]
	if !ok {
		return
	}
	delete(m.seqs, k)
	c := m.rollOf(k.id).memo(seq)
	*c = memo{k: memoKey{part: k.part}, before: c.before, gone: true}
}

// memo returns the memo with the given sequence number, which must be between r.head and r.tail.
func (r *roll) memo(seq uint64) *memo { return &r.ring[seq%uint64(len(r.ring))] }

// push appends c to the ring, and returns c's sequence number. r.most is the maximum size of the ring.
func (r *roll) push(c memo) uint64 {
	if int(r.tail-r.head) == len(r.ring) {
		grown := make([]memo, min(r.most, max(64, 2*len(r.ring))))
		for seq := r.head; seq < r.tail; seq++ {
			grown[seq%uint64(len(grown))] = *r.memo(seq)
		}
		r.ring = grown
	}
	before, ok := r.last[c.k.part]
	if !ok {
		before = r.tail
	}
	c.before = before
	r.last[c.k.part] = r.tail
	*r.memo(r.tail) = c
	r.tail++
	return r.tail - 1
}

// each calls the function do with the memos of a partition, the newest first.
func (r *roll) each(part int, do func(c *memo)) {
	seq, ok := r.last[part]
	for ok && seq >= r.head {
		c := r.memo(seq)
		seq, ok = c.before, c.before < seq
		if !c.gone {
			do(c)
		}
	}
}
