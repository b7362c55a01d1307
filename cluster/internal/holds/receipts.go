package holds

import (
	"sync"

	"github.com/noriahq/noria/bucket"
)

// receipts keeps peers' holds (refundable charges), bounded by count and age. The oldest is evicted
// first, and stays charged.
type receipts struct {
	mu      sync.Mutex
	entries map[ID]receipt // guarded by mu
	queue   []ID           // queue[head:] has the IDs, oldest first; guarded by mu
	head    int            // guarded by mu
	holds   int            // total over all entries; guarded by mu
}

type receipt struct {
	holds      []bucket.Hold
	at         bucket.Instant
	isRefunded bool // the refund has come, perhaps before the take
}

const (
	maxReceipts = 1 << 17 // entries
	maxHolds    = 1 << 18 // about 50 MB

	receiptAge = bucket.HoldFor
)

func (t *receipts) isRefunded(id ID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.entries[id].isRefunded
}

// add returns false if id was already refunded. The caller must then refund the holds.
func (t *receipts) add(now bucket.Instant, id ID, holds []bucket.Hold) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, ok := t.entries[id]; ok {
		return false
	}
	t.insert(id, receipt{holds: holds, at: now})
	return true
}

// refund marks id as refunded, and returns its holds. It keeps them for retries, because a
// partition accepts no refund while it is being handed off. Refunding a hold is idempotent.
func (t *receipts) refund(now bucket.Instant, id ID) []bucket.Hold {
	t.mu.Lock()
	defer t.mu.Unlock()
	entry, ok := t.entries[id]
	if !ok {
		t.insert(id, receipt{at: now, isRefunded: true})
		return nil
	}
	entry.isRefunded = true
	t.entries[id] = entry
	return entry.holds
}

// The caller holds mu.
func (t *receipts) insert(id ID, e receipt) {
	t.holds += len(e.holds)
	t.dropOld(0) // only for room, because a Clock decides on the age
	t.entries[id] = e
	t.queue = append(t.queue, id)
}

// The caller holds mu.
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

// sweep drops expired entries, and frees the memory once empty.
func (t *receipts) sweep(now bucket.Instant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropOld(now)
	if len(t.queue) == 0 && cap(t.queue) > 1<<10 {
		t.queue = nil
		t.entries = make(map[ID]receipt)
	}
}
