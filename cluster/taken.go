package cluster

import (
	"sync"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// taken remembers the tokens that other nodes took here for all-or-nothing checks, so that they can be given back. Its entries
// are bounded in number and in age. It drops the oldest entry first, whose tokens then stay taken.
type taken struct {
	mu      sync.Mutex
	entries map[takenID]takenEntry // guarded by mu
	queue   []takenID              // queue[head:] has the keys of the entries, the oldest first; guarded by mu
	head    int                    // guarded by mu
	holds   int                    // the number of holds in all entries; guarded by mu
}

// A takenID identifies one take by another node. It is the node's name and the Ask.Hold number that the node chose.
type takenID struct {
	from ring.Member
	hold uint64
}

type takenEntry struct {
	holds      []bucket.Hold
	at         bucket.Instant
	isRefunded bool // the refund has come, perhaps before the take
}

const (
	maxTaken = 1 << 17 // entries
	maxHolds = 1 << 18 // the most holds in all entries together: some 50 MB

	takenAge = bucket.HoldFor
)

func (t *taken) init() { t.entries = make(map[takenID]takenEntry) }

// isRefunded reports whether the refund for id has come already, so that its tokens must not be taken any more.
func (t *taken) isRefunded(id takenID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.entries[id].isRefunded
}

// add records the given holds under id. If id was refunded in the meantime, it returns false, and the caller has to give them
// back at once.
func (t *taken) add(now bucket.Instant, id takenID, holds []bucket.Hold) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, ok := t.entries[id]; ok {
		return false
	}
	t.insert(now, id, takenEntry{holds: holds, at: now})
	return true
}

// refund records that id is refunded, and returns its holds, which the caller gives up. It keeps them for further refunds of id,
// because a hold cannot be given up while its partition is frozen. Giving it up twice has no effect.
func (t *taken) refund(now bucket.Instant, id takenID) []bucket.Hold {
	t.mu.Lock()
	defer t.mu.Unlock()
	entry, ok := t.entries[id]
	if !ok {
		t.insert(now, id, takenEntry{at: now, isRefunded: true})
		return nil
	}
	entry.isRefunded = true
	t.entries[id] = entry
	return entry.holds
}

// insert adds an entry for id, which has none, and drops old ones. The caller holds mu.
func (t *taken) insert(now bucket.Instant, id takenID, e takenEntry) {
	t.holds += len(e.holds)
	t.dropOld(now)
	t.entries[id] = e
	t.queue = append(t.queue, id)
}

// dropOld drops entries that are too old, or beyond the bounds. The caller holds mu.
func (t *taken) dropOld(now bucket.Instant) {
	for len(t.queue) > t.head {
		oldest := t.queue[t.head]
		entry := t.entries[oldest]
		if len(t.entries) < maxTaken && t.holds <= maxHolds && now.Sub(entry.at) <= takenAge {
			break
		}
		t.holds -= len(entry.holds)
		delete(t.entries, oldest)
		t.queue[t.head] = takenID{}
		t.head++
	}
	if t.head > len(t.queue)/2 {
		t.queue = append(t.queue[:0], t.queue[t.head:]...)
		t.head = 0
	}
}

// sweep drops entries that are too old. If none is left, it frees the memory that a peak of entries has left behind.
func (t *taken) sweep(now bucket.Instant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropOld(now)
	if len(t.queue) == 0 && cap(t.queue) > 1<<10 {
		t.queue = nil
		t.entries = make(map[takenID]takenEntry)
	}
}
