package gateway

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/internal/describe"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// overdue has the queued settlements of answers that ended while their holder was silent. A client's next request may reach
// that holder, or its successor, before such a settlement does. The queue of the keeper bounds its size.
type overdue struct {
	keys atomic.Int64 // len(byKey)

	mu    sync.Mutex
	byKey map[string]map[string]bucket.Settlement // by key and ID; guarded by mu
}

// add records s.
func (o *overdue) add(s bucket.Settlement) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byKey == nil {
		o.byKey = map[string]map[string]bucket.Settlement{}
	}
	if o.byKey[s.Key] == nil {
		o.byKey[s.Key] = map[string]bucket.Settlement{}
	}
	o.byKey[s.Key][s.ID] = s
	o.keys.Store(int64(len(o.byKey)))
}

// remove removes s, if it was recorded.
func (o *overdue) remove(s bucket.Settlement) {
	if o.keys.Load() == 0 {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if delete(o.byKey[s.Key], s.ID); len(o.byKey[s.Key]) == 0 {
		delete(o.byKey, s.Key)
	}
	o.keys.Store(int64(len(o.byKey)))
}

// find returns up to batchMost settlements for the keys of the given limits.
func (o *overdue) find(limits []verdict.Limit) (all []bucket.Settlement) {
	if o.keys.Load() == 0 {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range limits {
		for _, s := range o.byKey[limits[i].Request.Key] {
			if len(all) == batchMost {
				return all
			}
			all = append(all, s)
		}
	}
	return all
}

// settleOverdue sends late, the overdue settlements of the request's keys, if a holder has denied the request. It reports whether it
// did, in which case the request should be checked once more.
func (x *exchange) settleOverdue(ctx context.Context, late []bucket.Settlement) bool {
	applied := x.verdict().Applied
	i := slices.IndexFunc(applied, func(a describe.Applied) bool { return !a.Decision.Allowed })
	if len(late) == 0 || i < 0 || applied[i].Decision.Degraded {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, settleWait)
	defer cancel()
	_, err := x.gateway.config.Limiter.Settle(ctx, late...)
	return err == nil
}
