package billing

import (
	"maps"
	"sync"
	"time"
)

const (
	quirkLifetime = 10 * time.Minute
	maxQuirks     = 1000 // per route; calls to further models are amended each time
	maxQuirkModel = 512  // bytes in a model's name
)

// A quirk is a gateway-added field that a model rejects.
type quirk struct{ model, field string }

// quirks caches a route's recent quirks. The zero value is ready for concurrent use.
type quirks struct {
	mu      sync.RWMutex
	expires map[quirk]time.Time // guarded by mu
}

func (qs *quirks) has(q quirk, now time.Time) bool {
	qs.mu.RLock()
	defer qs.mu.RUnlock()
	return now.Before(qs.expires[q])
}

// add returns false if q is already recorded or does not fit.
func (qs *quirks) add(q quirk, now time.Time) bool {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	maps.DeleteFunc(qs.expires, func(_ quirk, end time.Time) bool { return !now.Before(end) })
	if _, ok := qs.expires[q]; ok || len(qs.expires) >= maxQuirks || len(q.model) > maxQuirkModel {
		return false
	}
	if qs.expires == nil {
		qs.expires = map[quirk]time.Time{}
	}
	qs.expires[q] = now.Add(quirkLifetime)
	return true
}

func (qs *quirks) remove(q quirk) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	delete(qs.expires, q)
}
