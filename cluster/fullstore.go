package cluster

import (
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/advice"
)

// A fullStore counts what has happened to quotas because one of the node's stores had no room for them.
type fullStore struct {
	dropped, refused quotaCount
	nextLog          bucket.Instant // only sweeps use it
}

// A quotaCount counts events, and keeps the limit of the last one for the log.
type quotaCount struct {
	count  atomic.Uint64
	last   atomic.Pointer[bucket.Limit]
	logged uint64 // the count at the last log line; only sweeps use it
}

func (q *quotaCount) add(l bucket.Limit) {
	q.last.Store(&l)
	q.count.Add(1)
}

// takeUnlogged returns the number of events since its last call.
func (q *quotaCount) takeUnlogged() uint64 {
	before := q.logged
	q.logged = q.count.Load()
	return q.logged - before
}

// report logs the quotas that were dropped or rejected since its last lines, once in
// undecidedRepeat at most.
func (f *fullStore) report(now bucket.Instant, node *self, store *bucket.Store) {
	if now < f.nextLog {
		return
	}
	maxKeys, _ := store.Most()
	dropped, refused := f.dropped.takeUnlogged(), f.refused.takeUnlogged()
	if dropped > 0 {
		node.log.Error("key capacity reached; quota spend dropped", "help", node.advise(advice.StoreFull),
			"key_count", dropped, "limit", f.dropped.last.Load().String(), "max_keys", maxKeys)
	}
	if refused > 0 {
		node.log.Error("key capacity reached; new quota keys rejected", "help", node.advise(advice.StoreFull),
			"request_count", refused, "limit", f.refused.last.Load().String(), "max_keys", maxKeys)
	}
	if dropped+refused > 0 {
		f.nextLog = now + bucket.Instant(undecidedRepeat)
	}
}
