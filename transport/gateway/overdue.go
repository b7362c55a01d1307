package gateway

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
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

// find returns up to batchMost settlements for the keys of the given requests.
func (o *overdue) find(requests []limitRequest) (all []bucket.Settlement) {
	if o.keys.Load() == 0 {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range requests {
		for _, s := range o.byKey[requests[i].req.Key] {
			if len(all) == batchMost {
				return all
			}
			all = append(all, s)
		}
	}
	return all
}

// askAfterOverdue is askLimits. If a holder denies the request while settlements of its keys are overdue, askAfterOverdue sends
// them and asks once more.
func (x *exchange) askAfterOverdue(ctx context.Context, firm []limitRequest) (bucket.Decisions, error) {
	late := x.gateway.keeper.overdue.find(firm)
	ds, err := x.askLimits(ctx, firm)
	if err != nil || len(late) == 0 || ds.Allowed() || ds[ds.DeniedBy()].Degraded {
		return ds, err
	}
	settling, cancel := context.WithTimeout(ctx, settleWait)
	defer cancel()
	if _, failed := x.gateway.config.Limiter.Settle(settling, late...); failed != nil {
		return ds, err
	}
	x.id, x.reqs = "", x.reqs[:0] // with the same ID, a holder could repeat its answer
	for i := range x.limitRequests {
		if a := &x.limitRequests[i]; a.req.Reserve > 0 {
			x.reserve(a, a.req.Reserve)
		}
	}
	return x.askLimits(ctx, firm)
}
