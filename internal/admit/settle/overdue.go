package settle

import (
	"sync"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/verdict"
)

// overdue indexes the settlements that an unresponsive holder has delayed, because a client's next
// request may overtake them. The Settler's queue bounds its size.
type overdue struct {
	keys atomic.Int64 // len(byKey)

	mu    sync.Mutex
	byKey map[string]map[string]bucket.Settlement // by key and ID; guarded by mu
}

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

func (o *overdue) remove(s bucket.Settlement) {
	if o.keys.Load() == 0 {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.byKey[s.Key], s.ID)
	if len(o.byKey[s.Key]) == 0 {
		delete(o.byKey, s.Key)
	}
	o.keys.Store(int64(len(o.byKey)))
}

func (o *overdue) find(limits []verdict.Limit, most int) (all []bucket.Settlement) {
	if o.keys.Load() == 0 {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range limits {
		for _, s := range o.byKey[limits[i].Request.Key] {
			if len(all) == most {
				return all
			}
			all = append(all, s)
		}
	}
	return all
}
