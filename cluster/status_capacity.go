package cluster

import (
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/advice"
)

// capacityStats counts the quotas dropped or rejected because a store was full.
type capacityStats struct {
	dropped, rejected quotaCount
	nextLog           bucket.Instant // only sweeps use it
}

type quotaCount struct {
	count  atomic.Uint64
	last   atomic.Pointer[bucket.Limit]
	logged uint64 // the count at the last log line; only sweeps use it
}

func (q *quotaCount) add(l bucket.Limit) {
	q.last.Store(&l)
	q.count.Add(1)
}

func (q *quotaCount) takeUnlogged() uint64 {
	before := q.logged
	q.logged = q.count.Load()
	return q.logged - before
}

// report logs new events, at most once per undecidedLogInterval.
func (f *capacityStats) report(now bucket.Instant, node *localNode, store *store.Store) {
	if now < f.nextLog {
		return
	}
	maxKeys, _ := store.Capacity()
	dropped, rejected := f.dropped.takeUnlogged(), f.rejected.takeUnlogged()
	if dropped > 0 {
		node.log.Error("key capacity reached; quota spend dropped", "help", node.advise(advice.StoreFull),
			"key_count", dropped, "limit", f.dropped.last.Load().String(), "max_keys", maxKeys)
	}
	if rejected > 0 {
		node.log.Error("key capacity reached; new quota keys rejected", "help", node.advise(advice.StoreFull),
			"request_count", rejected, "limit", f.rejected.last.Load().String(), "max_keys", maxKeys)
	}
	if dropped+rejected > 0 {
		f.nextLog = now + bucket.Instant(undecidedLogInterval)
	}
}
