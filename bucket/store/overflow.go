package store

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
)

// overflowBuckets has one shared bucket per limit, for new keys beyond Config.LimitKeys. These
// buckets are node-local, belong to no partition, and are lost on exit.
type overflowBuckets struct {
	mu      sync.Mutex
	buckets map[limitID]*bucket.Bucket // each references its plan; guarded by mu

	shared atomic.Uint64 // counts decisions by these buckets
}

// maxOverflowBuckets is reached only if callers invent limit names.
const maxOverflowBuckets = 1 << 13

// overflows reports whether item i's new key must share a bucket. It counts earlier items of tx, but
// not concurrent calls.
func (tx *txn) overflows(i int) bool {
	most := tx.s.capacity.limitKeys
	if most == 0 || tx.checked == 0 {
		return false
	}
	item := &tx.items[i]
	if tx.s.plans.at(item.plan).HasSlots() || kindOf(item.Request.Key).rules().count != countPerLimit {
		return false
	}
	id := tx.limitIDOf(i)
	keys := tx.s.capacity.keysOf(id)
	if keys+int64(len(tx.work)) < most {
		return false
	}
	for w := range tx.work {
		if o := &tx.work[w]; o.record == nil && !o.shared && tx.limitIDOf(o.item) == id {
			keys++
		}
	}
	return keys >= most
}

func (tx *txn) limitIDOf(i int) limitID {
	return tx.s.capacity.limitIDOf(tx.items[i].plan, tx.items[i].Request.Key)
}

// shareBucket finds or adds item i's overflow bucket in tx.work, and returns its index.
func (tx *txn) shareBucket(i int) (int, error) {
	item := &tx.items[i]
	if item.Request.Reserve > 0 {
		return 0, fmt.Errorf("%w: limit %q has %d keys; additional keys share a bucket and cannot reserve",
			bucket.ErrFull, item.Request.Limit, tx.s.capacity.limitKeys)
	}
	id := tx.limitIDOf(i)
	for w := range tx.work {
		if tx.work[w].shared && tx.limitIDOf(tx.work[w].item) == id {
			return w, nil
		}
	}
	tx.lockOverflow()
	w := workingCopy{item: i, shared: true}
	if b := tx.s.overflow.buckets[id]; b != nil {
		w.before = *b
	} else if len(tx.s.overflow.buckets) >= maxOverflowBuckets {
		return 0, fmt.Errorf("%w: %d limits have more than %d keys", bucket.ErrFull, maxOverflowBuckets, tx.s.capacity.limitKeys)
	}
	w.bucket = w.before
	tx.work = append(tx.work, w)
	return len(tx.work) - 1, nil
}

// lockOverflow must follow lockShards. unlockShards releases the lock.
func (tx *txn) lockOverflow() {
	if !tx.overflowLocked {
		tx.s.overflow.mu.Lock()
		tx.overflowLocked = true
	}
}

func (tx *txn) writeShared(w *workingCopy) {
	cs, id := &tx.s.overflow, tx.limitIDOf(w.item)
	cs.shared.Add(1)
	b := cs.buckets[id]
	if b == nil {
		if w.bucket == (bucket.Bucket{}) {
			return
		}
		if cs.buckets == nil {
			cs.buckets = map[limitID]*bucket.Bucket{}
		}
		b = new(bucket.Bucket)
		cs.buckets[id] = b
		tx.s.plans.retain(id.plan)
	}
	*b = w.bucket
}

func (cs *overflowBuckets) sweep(now bucket.Instant, ps *plans) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for id, b := range cs.buckets {
		if b.Full(now, ps.at(id.plan)) {
			delete(cs.buckets, id)
			ps.release(id.plan)
		}
	}
}
