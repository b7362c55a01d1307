package holds

import (
	"slices"
	"sync"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

// receipts keeps the holds (refundable charges) that peers' requests took here, so that a refund can
// find them by ID. It is bounded by count and age. The oldest is evicted first, and stays charged.
type receipts struct {
	mu    sync.Mutex
	queue []receipt // queue[head:] has the entries, oldest first; guarded by mu
	head  int       // guarded by mu
	added int       // entries ever added; guarded by mu
	holds int       // total over all entries; guarded by mu

	// numbers has each entry's sequence number: the value of added at its insertion. It has no
	// pointers, so that the garbage collector skips it.
	numbers map[store.Attempt]int // guarded by mu
}

type receipt struct {
	attempt    store.Attempt
	holds      []store.Hold
	at         bucket.Instant
	isRefunded bool // the refund has come, perhaps before the take
}

const (
	maxReceipts = 1 << 17 // entries
	maxHolds    = 1 << 18 // about 50 MB

	receiptAge = store.HoldFor
)

func (t *receipts) isRefunded(id ID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	entry := t.find(id)
	return entry != nil && entry.isRefunded
}

// add returns false if id was already refunded. The caller must then refund the holds.
func (t *receipts) add(now bucket.Instant, id ID, holds []store.Hold) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.find(id) != nil {
		return false
	}
	t.insert(receipt{attempt: id.Attempt(), holds: holds, at: now})
	return true
}

// refund marks id as refunded, and returns its holds. It keeps them for retries, because a
// partition accepts no refund while it is being handed off. Refunding a hold is idempotent.
func (t *receipts) refund(now bucket.Instant, id ID) []store.Hold {
	t.mu.Lock()
	defer t.mu.Unlock()
	entry := t.find(id)
	if entry == nil {
		t.insert(receipt{attempt: id.Attempt(), at: now, isRefunded: true})
		return nil
	}
	entry.isRefunded = true
	return entry.holds
}

// find returns nil for an unknown ID. The caller holds mu while it uses the result.
func (t *receipts) find(id ID) *receipt {
	number, ok := t.numbers[id.Attempt()]
	if !ok {
		return nil
	}
	return &t.queue[len(t.queue)-(t.added-number)]
}

// The caller holds mu.
func (t *receipts) insert(e receipt) {
	t.holds += len(e.holds)
	t.dropOld(0) // only for room, because a Clock decides on the age
	if t.numbers == nil {
		t.numbers = make(map[store.Attempt]int)
	}
	t.numbers[e.attempt] = t.added
	t.added++
	t.queue = append(t.queue, e)
}

// The caller holds mu.
func (t *receipts) dropOld(now bucket.Instant) {
	for len(t.queue) > t.head {
		oldest := &t.queue[t.head]
		if len(t.numbers) < maxReceipts && t.holds <= maxHolds && now.Sub(oldest.at) <= receiptAge {
			break
		}
		t.holds -= len(oldest.holds)
		delete(t.numbers, oldest.attempt)
		*oldest = receipt{}
		t.head++
	}
	if t.head > len(t.queue)/2 {
		t.queue, t.head = slices.Delete(t.queue, 0, t.head), 0
	}
}

// sweep drops expired entries, and frees the memory once empty.
func (t *receipts) sweep(now bucket.Instant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropOld(now)
	if len(t.queue) == 0 && cap(t.queue) > 1<<10 {
		t.queue, t.numbers = nil, nil
	}
}
