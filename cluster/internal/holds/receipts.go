package holds

import (
	"sync"

	"github.com/noriahq/noria/bucket"
)

// receipts remembers the tokens that other nodes took here for all-or-nothing checks, so that they can be given back. Its entries
// are bounded in number and in age. It drops the oldest entry first, whose tokens then stay taken.
type receipts struct {
	mu      sync.Mutex
	entries map[ID]receipt // guarded by mu
	queue   []ID           // queue[head:] has the keys of the entries, the oldest first; guarded by mu
	head    int            // guarded by mu
	holds   int            // the number of holds in all entries; guarded by mu
}

type receipt struct {
	holds      []bucket.Hold
	at         bucket.Instant
	isRefunded bool // the refund has come, perhaps before the take
}

const (
	maxReceipts = 1 << 17 // entries
	maxHolds    = 1 << 18 // the most holds in all entries together: some 50 MB

	receiptAge = bucket.HoldFor
)

// isRefunded reports whether the refund for id has come already, so that its tokens must not be taken any more.
func (t *receipts) isRefunded(id ID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.entries[id].isRefunded
}

// add records the given holds under id. If id was refunded in the meantime, it returns false, and the caller has to give them
// back at once.
func (t *receipts) add(now bucket.Instant, id ID, holds []bucket.Hold) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, ok := t.entries[id]; ok {
		return false
	}
	t.insert(now, id, receipt{holds: holds, at: now})
	return true
}

// refund records that id is refunded, and returns its holds, which the caller gives up. It keeps them for further refunds of id,
// because a hold cannot be given up while its partition is frozen. Giving it up twice has no effect.
func (t *receipts) refund(now bucket.Instant, id ID) []bucket.Hold {
	t.mu.Lock()
	defer t.mu.Unlock()
	entry, ok := t.entries[id]
	if !ok {
		t.insert(now, id, receipt{at: now, isRefunded: true})
		return nil
	}
	entry.isRefunded = true
	t.entries[id] = entry
	return entry.holds
}

// insert adds an entry for id, which has none, and drops old ones. The caller holds mu.
func (t *receipts) insert(now bucket.Instant, id ID, e receipt) {
	t.holds += len(e.holds)
	t.dropOld(now)
	t.entries[id] = e
	t.queue = append(t.queue, id)
}

// dropOld drops entries that are too old, or beyond the bounds. The caller holds mu.
func (t *receipts) dropOld(now bucket.Instant) {
	for len(t.queue) > t.head {
		oldest := t.queue[t.head]
		entry := t.entries[oldest]
		if len(t.entries) < maxReceipts && t.holds <= maxHolds && now.Sub(entry.at) <= receiptAge {
			break
		}
		t.holds -= len(entry.holds)
		delete(t.entries, oldest)
		t.queue[t.head] = ID{}
		t.head++
	}
	if t.head > len(t.queue)/2 {
		t.queue = append(t.queue[:0], t.queue[t.head:]...)
		t.head = 0
	}
}

// sweep drops entries that are too old. If none is left, it frees the memory that a peak of entries has left behind.
func (t *receipts) sweep(now bucket.Instant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropOld(now)
	if len(t.queue) == 0 && cap(t.queue) > 1<<10 {
		t.queue = nil
		t.entries = make(map[ID]receipt)
	}
}
